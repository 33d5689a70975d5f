#!/bin/sh
# The first program on the disk. At the first boot it installs Debian's packages, and at later boots it starts systemd.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
[ -d /debootstrap ] || exec /lib/systemd/systemd --unit=arm-test.service --show-status=no
# xtask takes a machine without this heartbeat for frozen.
while echo "minipod-vm: alive"; do sleep 10; done &
/debootstrap/debootstrap --second-stage
status=$?
[ $status = 0 ] || tail -n 30 /debootstrap/debootstrap.log
sync
echo "minipod-vm: exit $status"
sleep 60
