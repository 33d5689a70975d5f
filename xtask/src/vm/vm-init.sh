#!/bin/busybox sh
# The disk's init process: mounts the file systems that a node has, with only cgroup v2. xtask appends the
# commands that run the tests.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root TMPDIR=/tmp RUST_BACKTRACE=1
end() {
    sync
    echo "minipod-vm: exit $1"
    poweroff -f
    sleep 60
}
mount -t proc none /proc
# Without this heartbeat, xtask considers the machine frozen.
while echo "minipod-vm: alive"; do sleep 10; done &
mount -t sysfs none /sys
mkdir -p /dev/pts /dev/shm /dev/mqueue
mount -t devpts none /dev/pts
mount -t tmpfs none /dev/shm
mount -t mqueue none /dev/mqueue
mount -t tmpfs none /run
# As with systemd, processes cannot leave their cgroup namespace.
mount -t cgroup2 -o nsdelegate none /sys/fs/cgroup || end 90
# Programs load AppArmor profiles through this file system.
mount -t securityfs none /sys/kernel/security || end 92
export MINIPOD_HAS_APPARMOR=1
# A test may set the clock of this machine.
export MINIPOD_IN_VM=1
mount --make-rshared /
ip link set lo up
# Load these modules now. The kernel would load them at their first use, but if two tests need one at the same time, it
# can be missing for one of them.
for module in overlay veth bridge nf_tables tun wireguard; do
    modprobe $module || end 91
done
echo "==> the machine: $(uname -sr), cgroup2 with $(cat /sys/fs/cgroup/cgroup.controllers)"
