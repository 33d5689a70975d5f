#!/bin/bash
# Boots a machine of the test: Debian's systemd in namespaces and cgroups of its own. machine.rs sets the variables:
#
#   ROOT      the machine's disk, a directory
#   NUMBER    the last part of its address
#   SWITCH    the file of the network namespace with the bridge between the machines
#   CGROUPS   a line for each cgroup hierarchy: its mount point, and the machine's directory in it
#   SHARED    a line for each directory that the machine may read: its path here, and its path there
set -euo pipefail

if [ $$ != 1 ]; then
    while read -r _ dir; do
        mkdir -p "$dir"
        # Under cgroup version 1, no process can join a cpuset without processors.
        if [ -e "$dir/tasks" ] && [ -e "$dir/cpuset.cpus" ]; then
            for file in cpuset.cpus cpuset.mems; do cat "$dir/../$file" >"$dir/$file"; done
        fi
        echo $$ >"$dir/cgroup.procs"
    done <<<"$CGROUPS"
    exec unshare --mount --propagation=private --uts --ipc --net --cgroup --pid --fork --kill-child bash "$0"
fi

port=m$NUMBER-$RANDOM
ip link add eth0 address "02:00:00:00:00:0$NUMBER" type veth peer name "$port" netns "$SWITCH"
nsenter --net="$SWITCH" ip link set "$port" master switch up
ip address add "10.0.0.$NUMBER/24" dev eth0
ip link set eth0 up
ip route add default via 10.0.0.254

mount --bind "$ROOT" "$ROOT"
cd "$ROOT"
mkdir -p old
while read -r from to; do
    mkdir -p ".$to"
    mount --bind -o ro "$from" ".$to"
done <<<"$SHARED"

# The kernel is the host's. So the machine may change only the settings of its own network.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 tmpfs run
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id

mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty} dev/
mkdir dev/pts dev/net
mknod dev/net/tun c 10 200
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx

grep -q '^/sys/fs/cgroup ' <<<"$CGROUPS" || mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
while read -r point dir; do
    mkdir -p ".$point"
    mount --bind "$dir" ".$point"
done <<<"$CGROUPS"

pivot_root . old
umount --lazy /old
exec setpriv --bounding-set=-sys_boot,-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read,-wake_alarm \
    env --ignore-environment container=minipod-test /lib/systemd/systemd --unit=multi-user.target
