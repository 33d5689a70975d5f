#!/bin/sh
# The disk's init process. On the first boot it installs Debian's packages, and on later boots it starts systemd.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
[ -d /debootstrap ] || exec /lib/systemd/systemd --unit=arm-test.service --show-status=no
# Without this heartbeat, xtask considers the machine frozen.
while echo "minipod-vm: alive"; do sleep 10; done &
/debootstrap/debootstrap --second-stage
status=$?
[ $status = 0 ] || tail -n 30 /debootstrap/debootstrap.log
sync
echo "minipod-vm: exit $status"
sleep 60
