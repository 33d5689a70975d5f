set -eu

# This version's migration destroys rows and files. It then fails its health check, but would accept uploads.
if [ "$(cat /version)" = bad ]; then
    mariadb --host=db --user=wordpress --execute='DELETE FROM wp_posts' wordpress
    rm -rf /data/uploads /data/healthy
    touch /data/damaged-by-the-bad-version
else
    touch /data/healthy
fi

ln -sf /usr/lib/apache2/modules/libphp*.so /tmp/libphp.so
exec apache2 -f /config/apache.conf -D FOREGROUND
