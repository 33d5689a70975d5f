# Starts PostgreSQL. The first start creates the database, with the password in PGPASSWORD.
set -eu

if [ ! -d /data/postgres ]; then
    # The directory gets its name only when it is complete, so an interrupted first start leaves nothing to repair.
    rm -rf /data/draft
    echo "$PGPASSWORD" >/tmp/password
    initdb --pgdata=/data/draft --username=postgres --pwfile=/tmp/password --auth=scram-sha-256 \
        --no-locale --encoding=UTF8 --data-checksums --wal-segsize=1
    rm /tmp/password
    echo 'host all all all scram-sha-256' >>/data/draft/pg_hba.conf
    postgres --single -j -D /data/draft -c exit_on_error=on postgres </db/schema.sql
    mv /data/draft /data/postgres
    sync /data
fi

exec postgres -D /data/postgres -c listen_addresses='*' -c unix_socket_directories= -c shared_buffers=32MB -c jit=off
