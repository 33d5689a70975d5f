#!/bin/bash
# Runs in mount and network namespaces of its own, and replaces the root with a throwaway overlay of the host's. Then it
# serves the directory /www at https://localhost, and prints a line. Its working directory must be empty.
set -euo pipefail
here=$(dirname "$0")

mkdir layers
mount -t tmpfs tmpfs layers
mkdir layers/{upper,work,root}
mount -t overlay overlay -o lowerdir=/,upperdir=layers/upper,workdir=layers/work layers/root
cd layers/root

for dir in dev run tmp opt usr/local; do mount -t tmpfs -o mode=755 tmpfs $dir; done
mount -t proc proc proc
cp -a /dev/{null,urandom} dev/
mkdir -p run/{host,test} usr/local/{bin,sbin} www
cp "$here/../../../deploy/package/install.sh" "$here/fake_release.sh" run/test
pivot_root . run/host
umount --lazy /run/host

# The host may have minipod installed.
rm -rf /etc/minipod /usr/share/minipod /usr/bin/minipod
ip link set lo up
cd /run/test
openssl req -x509 -newkey ed25519 -nodes -days 1 -subj /CN=localhost -addext subjectAltName=DNS:localhost \
    -keyout tls-key.pem -out tls.pem 2>/dev/null
for name in old new other; do
    openssl genpkey -algorithm ed25519 -out $name.key
    openssl pkey -in $name.key -pubout -out $name.pem
done

cd /www
exec python3 -c '
import http.server, ssl
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/run/test/tls.pem", "/run/test/tls-key.pem")
server = http.server.HTTPServer(("127.0.0.1", 443), http.server.SimpleHTTPRequestHandler)
server.socket = context.wrap_socket(server.socket, server_side=True)
print("ready", flush=True)
server.serve_forever()' 2>/dev/null
