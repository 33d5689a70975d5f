#!/bin/bash
# Writes /etc of a new machine into the directory ROOT. NAME is its host name. The machine gets no service and no secret
# of the host.
set -euo pipefail

mkdir -p "$ROOT/etc/systemd/system" "$ROOT/var/log/journal"
cd "$ROOT/etc"
cp -a /etc/{alternatives,ld.so.cache,protocols,dpkg} .
mkdir ssl
cp -a /etc/ssl/certs ssl/
cp /usr/lib/os-release .
echo root:x:0:0::/root:/bin/bash >passwd
echo root:x:0: >group
echo "$NAME" >hostname
echo "127.0.0.1 localhost $NAME" >hosts
: >resolv.conf
tr -d - </proc/sys/kernel/random/uuid >machine-id
: >minipod-test-machine

# These units would change the kernel, which belongs to the host, or need a console.
for unit in systemd-{binfmt,modules-load,sysctl,udevd,udev-trigger,pstore,firstboot,timesyncd}.service \
    proc-sys-fs-binfmt_misc.automount sys-{fs-fuse-connections,kernel-config,kernel-debug,kernel-tracing}.mount \
    dev-hugepages.mount systemd-journald-audit.socket getty.target timers.target; do
    ln -s /dev/null "systemd/system/$unit"
done
