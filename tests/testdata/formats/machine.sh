# The single-node machine on which record.sh writes a sample and open.sh reads it. Both source this file.
#
# The machine is a set of namespaces, so its paths, addresses and ports are the same in every run, and it reaches no
# network. Its disk is /mnt. Its processes and mounts end with the script.
#
# The commands that are stored in the samples call `minictl`, `prints` and `fetch`.

# Starts the calling script again as the machine's first process. Arguments: the directory for the disk, and the
# script's arguments.
run_in_machine() {
    local status=0
    export CGROUP=minipod-sample-$$
    DISK=$1 unshare --mount --uts --ipc --net --pid --mount-proc --fork --kill-child bash "$0" "${@:2}" || status=$?

    for cgroup in /sys/fs/cgroup/{,*/}"$CGROUP"{,-gateway}; do
        if [ -d "$cgroup" ]; then find "$cgroup" -depth -type d -delete; fi
    done
    if [ $status != 0 ]; then tail -n 40 "$1"/*.log >&2; fi
    return $status
}

# With cgroup v1, a frozen process does not die until it is thawed, and would keep the machine from ending.
shut_down() {
    kill -KILL -1 2>/dev/null || true
    for state in /sys/fs/cgroup/freezer/"$CGROUP"/*/freezer.state; do
        if [ -e "$state" ]; then echo THAWED >"$state"; fi
    done
}

# Prepares the machine. Argument: the directory with minipod's binaries.
boot() {
    if [ $$ != 1 ]; then
        echo "boot needs the machine's namespaces: call run_in_machine first" >&2
        exit 1
    fi
    trap shut_down EXIT

    mount -t tmpfs tmpfs /run
    mkdir /run/bin /run/recipe
    mount --bind "$1" /run/bin
    mount --bind "$(dirname "$0")/recipe" /run/recipe
    mount --bind "$DISK" /mnt
    cd /mnt

    cat /proc/sys/kernel/random/uuid >/run/boot_id
    mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
    echo sample >/proc/sys/kernel/hostname
    touch /run/resolv.conf

    # With the ids of another host, the node would have to wait before it may register again.
    for id in /etc/machine-id /sys/class/dmi/id/product_uuid; do
        if [ -e $id ]; then mount --bind /dev/null $id; fi
    done

    ip link set lo up
    ip link add eth0 up type veth peer name cable
    ip link set cable up
    ip address add 192.0.2.10/24 dev eth0
    ip route add default via 192.0.2.1

    # Pods mount this file. So a sample's images need no binary, and stay small.
    cp "$(command -v busybox)" /run/busybox

    unset "${!MINIPOD_@}" KUBECONFIG
    export PATH=/run/bin:$PATH HOME=/run/home MINIPOD_ENGINE=none
}

minictl() {
    timeout 180 minictl --server http://127.0.0.1:7650 "$@"
}

# Retries a command until it succeeds. The deadline only guards against a hang.
eventually() {
    local deadline=$((SECONDS + 180))
    until "$@" >/run/attempt 2>&1; do
        if ((SECONDS > deadline)); then
            echo "timed out: $*: $(cat /run/attempt)" >&2
            exit 1
        fi
        sleep 0.5
    done
}

# Whether the output of a command matches a pattern, which is the first argument.
prints() {
    local output
    output=$("${@:2}") && echo "$output" && [[ $output =~ $1 ]]
}

# Prints the page at an address, or nothing if its port is closed.
fetch() {
    timeout 10 busybox wget -Y off -qO- "http://$1/" || true
}

start_apiserver() {
    minipod-apiserver --store=embedded --data-dir=/mnt/store --node-grace=1h 2>>apiserver.log &
    eventually minictl get namespace default
}

start_agent() {
    minipod-nodeagent --name=sample --node-ip=192.0.2.10 --data-dir=/mnt/node --run-dir=/run/node \
        --cgroup-root="$CGROUP" --resolv-conf=/run/resolv.conf --allocatable=cpu=2,memory=1Gi \
        --eviction-hard='memory.available<1Mi' --image-gc-high-threshold=100 "$@" 2>>agent.log &
}

# Runs `up` for the Compose project "blog". Arguments: the text of the file in its directory, and the flags of `up`.
start_blog() {
    mkdir -p /run/blog/uploads
    cp /run/recipe/compose.yaml /run/blog
    echo "$1" >/run/blog/uploads/file
    PASSWORD=only-for-this-sample minictl compose -f /run/blog/compose.yaml up "${@:2}"
}

# Prints a list of objects for each line of kinds.txt.
report_objects() {
    local kinds
    for kinds in $(cat kinds.txt); do
        minictl get "$kinds" --all-namespaces -o json || return
    done
}

# Runs the commands in commands.txt, and writes each with its output to the given file.
report_node() {
    local command
    while read -r command; do
        echo "\$ $command"
        eval "$command" </dev/null || return
    done <commands.txt >"$1"
}
