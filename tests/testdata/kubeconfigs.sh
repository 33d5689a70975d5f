# The checks of tests/logins.rs for kubeconfig files. The script runs in its own namespaces for the network, mounts and
# processes, so it sees no API server of the machine and leaves no process behind.
set -euo pipefail
trap 'echo "line $LINENO failed"; tail -n 5 ./*.log' ERR
ip link set lo up
mount -t tmpfs tmpfs /var/lib

# says TEXT COMMAND...: the command succeeds, and its output has the text.
says() {
    local output
    output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || { echo "${*:2}: no success with '$1': $output"; return 1; }
}

# fails TEXT COMMAND...: the command fails, and its output has the text.
fails() {
    local output
    ! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || { echo "${*:2}: no error '$1': $output"; return 1; }
}

eventually() {
    local end=$((SECONDS + 100))
    until "$@" >last.log 2>&1; do
        ((SECONDS < end)) || return 1
        sleep 0.1
    done
}

# login USER_FIELDS [CLUSTER_FIELDS]: prints a kubeconfig without apiVersion and kind.
login() {
    local usual="server: 'https://127.0.0.2:6443', certificate-authority: far/pki/ca.pem"
    echo "{users: [{name: u, user: {$1}}], contexts: [{name: x, context: {cluster: c, user: u}}], current-context: x,
        clusters: [{name: c, cluster: {${2:-$usual}}}]}"
}

minipod-apiserver --store=embedded --data-dir=far --store-listen=127.0.0.1:2379 --listen=127.0.0.2:7650 \
    --secure-listen=127.0.0.2:6443 2>far.log &
far=$!
admin() { minictl --kubeconfig far/pki/admin.conf "$@"; }
eventually admin get clusterrole edit
admin create namespace shop
admin create serviceaccount anna -n shop
admin create rolebinding anna -n shop --clusterrole=edit --serviceaccount=shop:anna
admin create kubeconfig anna -n shop >anna.conf

echo "A file that acts as another user never gives the permissions of its own login."
grep -E 'client-(certificate|key)-data' far/pki/admin.conf | paste -sd, >certificate
login "$(<certificate), as: viewer, as-groups: [staff]" >viewer.conf
says staff minictl --kubeconfig viewer.conf auth whoami
fails '"viewer" cannot' minictl --kubeconfig viewer.conf delete namespace shop
fails '"viewer" cannot' minictl --kubeconfig viewer.conf --server http://127.0.0.2:7650 delete namespace shop
minictl --config viewer.yaml config set-context viewer --kubeconfig viewer.conf
fails '"viewer" cannot' minictl --config viewer.yaml --server https://127.0.0.2:6443 delete namespace shop
minictl --kubeconfig viewer.conf kubeconfig copy.conf
says viewer minictl --kubeconfig copy.conf auth whoami
login "$(<certificate), as: viewer, as-uid: '7'" >viewer.conf
fails as-uid minictl --kubeconfig viewer.conf get pods
fails as-uid minictl --config viewer.yaml --server https://127.0.0.2:6443 get pods
fails 'does not speak TLS' minictl --kubeconfig anna.conf --server http://127.0.0.2:7650 get nodes

echo "A token replaces the program of a user, and the proxy of a cluster is used."
login 'exec: {command: touch, args: [was-run]}' >program.conf
says shop:anna minictl --kubeconfig program.conf --token "$(admin create token anna -n shop)" auth whoami
login "$(<certificate)" "server: 'https://127.0.0.2:6443', proxy-url: 'http://127.0.0.1:1'" >proxy.conf
fails 'the proxy at 127.0.0.1:1' minictl --kubeconfig proxy.conf get pods

echo "The role edit is enough to look at a pod."
admin create -f - <<END
{apiVersion: v1, kind: Node, metadata: {name: m2}, status: {allocatable: {pods: "1"}}}
END
admin create -n shop -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: db}, spec: {nodeName: m2, containers: [{name: c, image: x}]}}
END
says 'the state of node m2 is left out' minictl --kubeconfig anna.conf why db
for command in 'describe pod db' 'timeline db' 'wait pod/db --for=create' 'get all' 'events'; do
    minictl --kubeconfig anna.conf $command
done

echo "KUBECONFIG is the last source, and only for minipod."
admin kubeconfig mine.conf
says pod/db env KUBECONFIG=missing:anna.conf:mine.conf minictl get pods -o name
says system:masters env KUBECONFIG=mine.conf:anna.conf minictl auth whoami
fails 'KUBECONFIG counts only' env KUBECONFIG=anna.conf MINIPOD_SERVER=http://127.0.0.1:1 minictl get pods
fails '"viewer" cannot' env KUBECONFIG=copy.conf minictl get pods
python3 "$DATA/other-server.py" far/pki/ca.pem far/pki/ca-key.pem >other.log 2>other-errors.log &
eventually grep listening other.log
other="server: 'https://127.0.0.3:6443', insecure-skip-tls-verify: true"
login "$(<certificate), token: $(printf '%04000d' 0)x, exec: {command: touch, args: [was-run]}" "$other" >other.conf
fails 'is not minipod' env KUBECONFIG=other.conf minictl delete pods --all
says 'name: x' env KUBECONFIG=other.conf minictl create configmap x --dry-run=client -o yaml
[[ $(sort -u other.log | paste -sd,) == 'listening,request without certificate and token' && ! -e was-run ]]
# Check that the other server does detect credentials.
fails '' minictl --kubeconfig other.conf auth whoami
eventually grep 'request with credentials' other.log

echo "Logins name all API servers."
mkdir -p /var/lib/minipod/store
cp -r far/pki /var/lib/minipod/store/
rm /var/lib/minipod/store/pki/*.conf
minipod-apiserver --store=etcd://127.0.0.1:2379 --data-dir=/var/lib/minipod/store --listen=off \
    --secure-listen=127.0.0.1:6443 2>near.log &
near=$!
eventually grep 127.0.0.2:6443 /var/lib/minipod/store/pki/admin.conf
eventually grep 127.0.0.1:6443 far/pki/admin.conf
says system:masters env KUBECONFIG=anna.conf minictl auth whoami
minictl --server https://127.0.0.1:6443 create kubeconfig anna -n shop >anna.conf
minictl --server https://127.0.0.1:6443 kubeconfig mine.conf --force
kill -9 $near
says pod/db minictl --kubeconfig anna.conf get pods -o name
says node/m2 minictl --kubeconfig mine.conf get nodes -o name
says node/m2 minictl get nodes -o name
kill -9 $far
fails 'no API server responds at https://127.0.0.1:6443,https://127.0.0.2:6443' minictl get nodes
