#!/bin/bash
# Boots Debian's systemd in the caller's network namespace. All other namespaces are new, so it has its own files,
# processes and D-Bus. host.rs sets the variables:
#
#   DEBIAN    the root file system, which stays unchanged
#   WORK      an empty directory
#   CGROUP    an empty cgroup (version 2)
set -euo pipefail

if [ $$ != 1 ]; then
    echo $$ >"$CGROUP/cgroup.procs"
    exec unshare --mount --propagation=private --uts --ipc --cgroup --pid --fork --kill-child bash "$0"
fi

mount -t tmpfs -o mode=755 tmpfs "$WORK"
cd "$WORK"
mkdir changes work root
mount -t overlay -o "lowerdir=$DEBIAN,upperdir=changes,workdir=work" overlay root
cd root

# The kernel is shared. So the system may change only the settings of its network namespace.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount --bind "$CGROUP" sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/net
cp -a /dev/{null,zero,full,random,urandom,tty} dev/
cp -a /dev/net/tun dev/net/

tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
: >etc/resolv.conf
: >etc/test-machine
# Each test starts its own firewall.
rm etc/systemd/system/{multi-user.target.wants/firewalld.service,dbus-org.fedoraproject.FirewallD1.service}
# These units would change the kernel, or need a console.
for unit in systemd-{binfmt,modules-load,sysctl,udevd,udev-trigger,pstore,firstboot,timesyncd}.service \
    proc-sys-fs-binfmt_misc.automount sys-{fs-fuse-connections,kernel-config,kernel-debug,kernel-tracing}.mount \
    dev-hugepages.mount systemd-journald-audit.socket getty.target timers.target e2scrub_reap.service; do
    ln -sf /dev/null "etc/systemd/system/$unit"
done

mkdir old
pivot_root . old
umount --lazy /old
exec setpriv --bounding-set=-sys_boot,-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read,-wake_alarm \
    env --ignore-environment container=minipod-test /lib/systemd/systemd --unit=multi-user.target
