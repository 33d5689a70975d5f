# The beginning of each script in the Debian machine.
export HOME=/root PATH="$PATH:$BINARIES" MINIPOD_IN_VM=1 MINIPOD_HAS_APPARMOR=1
# Without this heartbeat, xtask considers the machine frozen.
while echo "minipod-vm: alive"; do sleep 10; done &

hostname debian
printf '127.0.0.1 localhost debian\n' >/etc/hosts
printf 'nameserver 192.0.2.1\n' >/etc/resolv.conf
# The machine has no network card. This link gives it an address, and drops all packets.
ip link add eth0 type dummy
ip address add 192.0.2.10/24 dev eth0
ip link set eth0 up
ip route add default via 192.0.2.1

echo "==> the machine: $(uname -sr), $(grep cgroup /proc/mounts)"
docker info --format '==> Docker {{.ServerVersion}}, cgroup v{{.CgroupVersion}}, {{.CgroupDriver}}, {{.Driver}}' || exit 1

# The cgroups at the top of the hierarchy that do not belong to systemd.
foreign_cgroups() {
    find /sys/fs/cgroup -mindepth 1 -maxdepth 1 -type d ! -name '*.slice' ! -name '*.scope' ! -name '*.mount'
}

results=
status=0
# check NAME COMMAND...: the command must succeed, and leave no cgroup behind.
check() {
    name=$1
    shift
    echo "==> in the machine: $name"
    before=$(foreign_cgroups)
    start=$(date +%s)

    if "$@"; then result=ok; else result=FAILED; fi
    left=$(foreign_cgroups | grep -vxF "$before")
    [ -z "$left" ] || result="FAILED (it has left $left)"

    [ "$result" = ok ] || status=1
    results="$results$result: $name, $(($(date +%s) - start)) s
"
}

finish() {
    printf '%s' "$results"
    exit $status
}

