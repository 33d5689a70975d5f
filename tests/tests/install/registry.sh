#!/bin/bash
# Starts a registry on port 5000 of a machine of the test, as a mirror of Docker Hub. Its image `nginx` is busybox's web
# server.
set -euo pipefail

mkdir -p /var/lib/registry/image/root/{bin,www}
cd /var/lib/registry
cat >config.yml <<END
version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: /var/lib/registry/data}}
http: {addr: ":5000"}
END
systemd-run --quiet --unit=registry docker-registry serve "$PWD/config.yml"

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
until busybox wget -qO- http://127.0.0.1:5000/v2/ 2>/dev/null; do sleep 0.1; done
skopeo --insecure-policy copy --quiet --dest-tls-verify=false docker-archive:../image.tar \
    docker://127.0.0.1:5000/library/nginx:latest
