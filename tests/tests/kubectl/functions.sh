# Functions for the commands of the scenarios.

# Repeats a command until it succeeds, and prints only its last output.
eventually() {
    local output end=$((SECONDS + ${PATIENCE_S:-100}))
    until output=$("$@" 2>&1); do
        ((SECONDS < end)) || { echo "$output"; return 1; }
        sleep 0.2
    done
    echo "$output"
}

# says TEXT COMMAND...: succeeds if the command's output has the text.
says() {
    local output
    output=$("${@:2}" 2>&1)
    echo "$output"
    [[ $output == *"$1"* ]]
}

# count NUMBER KIND OPTIONS...: succeeds if there are this many objects.
count() {
    [ "$(minictl get "${@:2}" -o name 2>/dev/null | wc -l)" = "$1" ]
}

# workload KIND NAME [FIELDS [POD_FIELDS [SCRIPT]]]: applies a workload. Its pods serve their name and their caller's
# address on port 8080, or run the script. The variable IMAGE may name another image than busybox.
workload() {
    local group=apps selector="selector: {matchLabels: {app: $2}},"
    [ "$1" = Job ] && group=batch selector=
    local serve='trap exit TERM; mkdir /tmp/cgi-bin; hostname >/tmp/index.html;
        printf "#!/bin/sh\necho; env" >/tmp/cgi-bin/env; chmod +x /tmp/cgi-bin/env; httpd -f -p 8080 -h /tmp & wait'
    minictl apply -f - <<END
apiVersion: $group/v1
kind: $1
metadata: {name: $2}
spec: {$selector ${3:+$3,} template: {metadata: {labels: {app: $2}}, spec: {${4:+$4,} containers: [{name: c,
  image: minipod.local/${IMAGE:-busybox}, imagePullPolicy: Never, command: [sh, -c, '${5:-$serve}'], $([ "$5" ] || echo "$PROBE,")
  ports: [{name: http, containerPort: 8080}], resources: {requests: {cpu: 10m}}}]}}}
END
}
PROBE='readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}'

# object API_VERSION KIND NAME FIELDS: applies any object.
object() {
    printf 'apiVersion: %s\nkind: %s\nmetadata: {name: %s}\n%b\n' "$@" | minictl apply -f -
}

# inside APP SCRIPT: runs a script in a pod with this label.
inside() {
    minictl exec "$(minictl get pods -l "app=$1" -o name | head -n 1)" -- sh -c "$2"
}

address_of() {
    minictl get node "$1" -o 'jsonpath={.status.addresses[?(@.type=="InternalIP")].address}'
}

# fetch URL: sends a request from outside the cluster.
fetch() {
    timeout 3 busybox wget -Y off -qO- "$1"
}

# as_eve PATH: calls the server of api-services.txt with the token in the file `token`, and claims to be somebody else.
as_eve() {
    /usr/bin/python3 - "$(kubectl config view -o 'jsonpath={..server}')" "$1" <<'END'
import http.client, ssl, sys
server = http.client.HTTPSConnection(sys.argv[1].removeprefix("https://"), context=ssl._create_unverified_context())
headers = {"Authorization": "Bearer " + open("token").read().strip(), "X-Remote-User": "admin", "X-Remote-Group": "system:masters"}
server.request("GET", "/apis/weather.example.com/v1/namespaces/default/" + sys.argv[2], headers=headers)
print(server.getresponse().read().decode())
END
}

# at_kubelet LOGIN PATH...: queries port 10250 of node a, and prints one line per response. LOGIN is `none`, a file
# with a token, or a .pem file with a certificate and its key.
at_kubelet() {
    /usr/bin/python3 - "$(address_of a)" "${METHOD:-GET}" "$@" <<'END'
import http.client, ssl, sys
address, method, login, *paths = sys.argv[1:]
context, headers = ssl._create_unverified_context(), {}
if login.endswith(".pem"):
    context.load_cert_chain(login)
elif login != "none":
    headers["Authorization"] = "Bearer " + open(login).read().strip()
node = http.client.HTTPSConnection(address, 10250, context=context)
for path in paths:
    node.request(method, path, headers=headers)
    answer = node.getresponse()
    print(answer.status, *answer.read().decode()[:300].split())
END
}

# codes_at_kubelet LOGIN: prints the HTTP status codes of all endpoints.
codes_at_kubelet() {
    at_kubelet "$1" /metrics /metrics/{cadvisor,resource,probes,slis} /stats/summary /pods /healthz | cut -c-3 | xargs
}

# reader_may SUBRESOURCE NODE: gives the role `reader` this one permission.
reader_may() {
    object rbac.authorization.k8s.io/v1 ClusterRole reader \
        "rules: [{apiGroups: [''], resources: [nodes/$1], resourceNames: [$2], verbs: [get]}]"
}

# Prints the injected sidecars of the pod `web`, and the ids of its containers.
helpers_of_web() {
    minictl get pod web -o 'jsonpath={.spec.initContainers} {.spec.volumes} {..containerID}
        {.metadata.annotations.minipod\.dev/sidecars}'
}

# keeps_helpers COMMAND...: succeeds if the command does, and `helpers_of_web` still prints the file `helpers`.
keeps_helpers() {
    "$@" && helpers_of_web | diff helpers -
}

# sleeper KIND NAME [FIELDS [POD_FIELDS]]: applies a workload with a Service. It scales to zero after one idle second.
sleeper() {
    object v1 Service "$2" "spec: {selector: {app: $2}, ports: [{port: 80, targetPort: http}]}" && workload "$@" &&
        minictl annotate "$1" "$2" minipod.dev/sleep-after=1s minipod.dev/sleep-depth=Stop
}

# stopped KIND NAME: waits until the workload sleeps, and its pods are gone.
stopped() {
    minictl wait "$1/$2" --for=condition=Sleeping --timeout=100s && eventually count 0 pods -l "app=$2"
}
