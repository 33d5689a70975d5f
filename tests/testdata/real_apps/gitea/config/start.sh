set -eu

# Gitea adds its keys to its configuration, so it needs a copy of its own.
if [ ! -e /data/custom/conf/app.ini ]; then
    mkdir -p /data/custom/conf
    sed "s/DATABASE_PASSWORD/$PGPASSWORD/" /config/app.ini >/data/custom/conf/app.ini
fi

# This version's migration destroys rows and files, and then crashes.
if [ "$(cat /version)" = bad ]; then
    /usr/lib/postgresql/*/bin/psql --command='DROP TABLE attachment'
    rm -r /data/data/attachments
    touch /data/damaged-by-the-bad-version
    exit 1
fi

exec gitea web
