#!/bin/bash
# Creates a new machine's disk in the directory ROOT, as a copy of the clean Debian in DEBIAN. NAME is its host name.
set -euo pipefail

cp -a "$DEBIAN" "$ROOT"
# `init` needs WireGuard, which the host's kernel may lack.
cp /usr/bin/wireguard-go "$ROOT/usr/bin"
cd "$ROOT/etc"
echo "$NAME" >hostname
echo "127.0.0.1 localhost $NAME" >hosts
: >resolv.conf
tr -d - </proc/sys/kernel/random/uuid >machine-id
: >test-machine
# The disk is thrown away after the test, so dpkg need not wait for it.
echo force-unsafe-io >dpkg/dpkg.cfg.d/test

# These units would change the kernel, which belongs to the host, or need a console.
for unit in systemd-{binfmt,modules-load,sysctl,udevd,udev-trigger,pstore,firstboot,timesyncd}.service \
    proc-sys-fs-binfmt_misc.automount sys-{fs-fuse-connections,kernel-config,kernel-debug,kernel-tracing}.mount \
    dev-hugepages.mount systemd-journald-audit.socket getty.target timers.target e2scrub_reap.service; do
    ln -sf /dev/null "systemd/system/$unit"
done
