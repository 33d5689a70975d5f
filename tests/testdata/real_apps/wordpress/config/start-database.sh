set -eu

options='--no-defaults --datadir=/data/mysql --skip-name-resolve --innodb-log-file-size=8M --innodb-buffer-pool-size=32M'
[ -d /data/mysql ] || mariadb-install-db $options --skip-test-db --force

cat >/tmp/init.sql <<END
CREATE DATABASE IF NOT EXISTS wordpress;
CREATE USER IF NOT EXISTS wordpress IDENTIFIED BY '$MYSQL_PWD';
GRANT ALL ON wordpress.* TO wordpress;
END
exec mariadbd $options --socket=/tmp/socket --init-file=/tmp/init.sql
