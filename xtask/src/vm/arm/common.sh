# The beginning of each script in the machine. xtask sets the variables `now` and `agent_of_tests`.
set -eu
export HOME=/root
# Without this heartbeat, xtask considers the machine frozen.
while echo "minipod-vm: alive"; do sleep 10; done &

fail() {
    echo "FAILED: $*"
    journalctl --no-pager --lines=40 --unit='minipod-*'
    exit 1
}

# has TEXT: checks that the variable `output` contains the text.
has() {
    printf '%s\n' "$output"
    case $output in *"$1"*) ;; *) fail "the output lacks \"$1\"" ;; esac
}

# prints TEXT COMMAND...: the command must succeed and print the text.
prints() {
    text=$1
    shift
    echo "\$ $*"
    output=$("$@" 2>&1) || fail "$output"
    has "$text"
}

# refuses TEXT COMMAND...: the command must fail and print the text.
refuses() {
    text=$1
    shift
    echo "\$ $*"
    if output=$("$@" 2>&1); then fail "the command has succeeded: $output"; fi
    has "$text"
}

# soon TEXT COMMAND...: as `prints`, but waits up to a minute for the text.
soon() {
    for _ in $(seq 60); do
        if (shift && "$@" 2>&1) | grep -qF "$1"; then break; fi
        sleep 1
    done
    prints "$@"
}

echo "==> the machine: $(uname -srm), cgroup2 with $(cat /sys/fs/cgroup/cgroup.controllers)"
# The machine has no network card. This link gives it an address, and drops all packets.
ip link add eth0 type dummy
ip address add 192.0.2.10/24 dev eth0
ip link set eth0 up
ip route add default via 192.0.2.1
date --set="@$now"
prints "next:" sh /mnt/release/install.sh
prints arm64 dpkg-query --show --showformat='${Architecture}' minipod

