#!/bin/bash
# The world outside of the test's machines. It runs the host's programs in a network namespace of its own, with a bridge
# for the machines and the address 10.0.0.254:
#
#   port 53     a nameserver that knows images.test
#   port 443    a registry, with a certificate for images.test. Its image `library/nginx` is busybox's web server
#   port 5000   the same registry without TLS, as a mirror
#   port 8000   the release in the directory RELEASE
#
# The working directory is empty at first. The file `ready` appears there when everything answers.
set -euo pipefail

ip link set lo up
ip link add switch up address 02:00:00:00:00:fe type bridge
ip address add 10.0.0.254/24 dev switch
busybox httpd -p 8000 -h "$RELEASE"
dnsmasq --keep-in-foreground --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --local=/test/ \
    --host-record=images.test,10.0.0.254 &

"$MINIPOD" store certs certs --members registry=https://images.test:443
registry() {
    echo "{version: 0.1, log: {level: error, accesslog: {disabled: true}}, http: {addr: ':$1', $2},
           storage: {filesystem: {rootdirectory: $PWD/data}}}" >"$1.yml"
    docker-registry serve "$1.yml" 2>"$1.log" &
}
registry 5000 ''
registry 443 'tls: {certificate: certs/registry.pem, key: certs/registry-key.pem}'

mkdir -p image/root/{bin,www}
cd image
cp "$(command -v busybox)" root/bin/
for program in sh sleep httpd; do ln -s busybox "root/bin/$program"; done
echo welcome >root/www/index.html
tar -cf layer.tar -C root .
cat >config.json <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux",
 "config": {"Env": ["PATH=/bin"], "Cmd": ["sh", "-c", "trap 'exit 0' TERM; httpd -f -h /www & wait"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -d' ' -f1)"]}}
END
echo '[{"Config": "config.json", "Layers": ["layer.tar"]}]' >manifest.json
tar -cf ../image.tar manifest.json config.json layer.tar
until busybox wget -qO- http://127.0.0.1:5000/v2/ >/dev/null 2>&1; do sleep 0.1; done
skopeo --insecure-policy copy --quiet --dest-tls-verify=false docker-archive:../image.tar \
    docker://127.0.0.1:5000/library/nginx:latest
touch ../ready
wait
