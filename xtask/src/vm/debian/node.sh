# Runs a pod on a node in a Docker container, started first as docs/guides/small-machines.md shows, and then as
# deploy/compose.yaml does.
set -eu
work=$(mktemp -d)

stop() {
    status=$?
    [ $status = 0 ] || { tail -n 20 "$work/apiserver.log"; docker logs --tail=40 node; minictl describe pods; } || true
    docker rm --force node >/dev/null 2>&1 || true
    kill "$apiserver"
    wait "$apiserver" || true
    exit $status
}

# soon TEXT COMMAND...: repeats the command until it prints the text, for up to two minutes.
soon() {
    text=$1
    shift
    echo "\$ $*"
    end=$(($(date +%s) + 120))
    until output=$("$@" 2>&1) && case $output in *"$text"*) ;; *) false ;; esac do
        [ "$(date +%s)" -lt $end ] || { echo "FAILED: want \"$text\" in: $output"; return 1; }
        sleep 1
    done
}

# run_pod NAME OPTION...: starts a node with these options of Docker, runs a pod there, and removes both.
run_pod() {
    name=$1
    shift
    token=$(minictl token create --for=node)
    docker run --detach --name node --hostname "$name" --memory 512m --env "MINIPOD_JOIN=$token" \
        --volume "$BINARIES:/usr/local/bin:ro" "$@" node minipod-nodeagent
    soon "" minictl wait "node/$name" --for=condition=Ready --timeout=1m
    soon 512Mi minictl get node "$name" --output 'jsonpath={.status.capacity.memory}'
    soon busybox minictl image load "$CARGO_TARGET_DIR/images/busybox.oci.tar"

    minictl apply -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: $name}
spec:
  nodeName: $name
  terminationGracePeriodSeconds: 0
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sleep, "1000"]
    resources: {limits: {cpu: 500m, memory: 32Mi}}
END
    soon 33554432 minictl exec "$name" -- cat /sys/fs/cgroup/memory.max
    soon "$name" minictl top pods
    soon "sleep 1000" docker top node
    # Docker must find a cgroup for the new process, although the container's top cgroup accepts none.
    soon minipod-nodeagent docker exec node minipod-nodeagent --version

    docker restart node
    soon "sleep 1000" docker top node
    soon "50000 100000" minictl exec "$name" -- cat /sys/fs/cgroup/cpu.max

    minictl delete pod "$name"
    docker rm --force node
    docker volume rm minipod
    minictl delete node "$name"
}

# minipod's binaries are mounted, because an emulated Docker needs a minute to import them.
mkdir -p "$work/image/tmp"
ldd /usr/sbin/nft | grep -o '/[^ ]*' | xargs cp --parents --target-directory="$work/image" /usr/sbin/nft
tar --create --directory="$work/image" . | docker import - node

bridge_address=$(docker network inspect bridge --format '{{(index .IPAM.Config 0).Subnet}}' | sed 's,0/.*,1,')
minipod-apiserver --store=embedded --data-dir="$work/store" --advertise="$bridge_address:6443" 2>"$work/apiserver.log" &
apiserver=$!
trap stop EXIT
soon default minictl get namespaces

run_pod own-hierarchy --privileged --init --tmpfs /run --volume minipod:/var/lib/minipod
run_pod machines-hierarchy --init --tmpfs /run --volume minipod:/var/lib/minipod --volume /sys/fs/cgroup:/sys/fs/cgroup \
    --cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE --sysctl net.ipv4.ip_forward=1 \
    --security-opt seccomp=unconfined --security-opt apparmor=unconfined
