#!/bin/bash
# Records the sample of a format version with that release's binaries. See README.md.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
source "$here/machine.sh"

if [[ $# != 2 || ! $1 =~ ^[1-9][0-9]*(-inactive)?$ || ! -x $2/minictl ]]; then
    echo "usage: $0 FORMAT_VERSION[-inactive] DIRECTORY_WITH_BINARIES" >&2
    exit 2
fi
sample=$1
format=${sample%-inactive}

if [ $$ != 1 ]; then
    archive=$here/$sample.tar.xz
    if [ -e "$archive" ]; then
        echo "$archive exists, and a sample never changes" >&2
        exit 1
    fi

    disk=$(mktemp -d)
    trap 'rm -rf "$disk"' EXIT
    run_in_machine "$disk" "$@"

    # The datastore fills its log segments with zeros in advance.
    rm -f "$disk"/*.log "$disk"/store/wal/spare.tmp
    find "$disk/store/wal" -name '*.wal' -exec fallocate --dig-holes {} \;
    tar -C "$disk" --sparse --xattrs --numeric-owner --sort=name -cJf "$archive" .
    exit
fi

# Adds a command whose output must be the same in every later release. So it should print data, and no wording.
expect_same() {
    echo "$*" >>commands.txt
}

# Loads the image minipod.local/app. Arguments: its tag, the name in its file /version if that differs, and the flags
# of `image load`.
load_image() {
    mkdir -p /run/image/bin
    for name in sh cat sleep true; do ln -sf busybox /run/image/bin/$name; done
    echo "image ${2:-$1}" >/run/image/version
    tar -C /run/image -cf /run/image.tar .
    minictl image load /run/image.tar --name "minipod.local/app:$1" "${@:3}"
}

await_reason() {
    eventually prints "$3" minictl get deployment "$2" -n "$1" -o 'jsonpath={.status.conditions[*].reason}'
}

add_format_1() {
    load_image stable
    minictl apply -f /run/recipe/1.yaml
    eventually minictl exec -n shop single -- sh -c 'echo written by the pod >/data/file'
    expect_same minictl exec -n shop single -- cat /version /data/file /secret/password /settings/colour
}

add_format_2() {
    eventually minictl apply -f /run/recipe/2.yaml
    for workload in deployment/web statefulset/db daemonset/agent; do minictl rollout status -n shop $workload; done
    eventually prints 1 minictl get job -n shop once -o 'jsonpath={.status.succeeded}'
    minictl exec -n shop db-0 -- sh -c 'echo written by the database >/data/file'
    expect_same minictl exec -n shop db-0 -- cat /data/file

    # The key of the Secrets is then no longer the cluster's first one.
    minictl secrets rotate-key
}

add_format_3() {
    minictl apply -f /run/recipe/3.yaml
    minictl rollout status -n shop sidecar/proxy
    await_reason shop sleeper Stopped
    eventually prints '^$' minictl get pods -n shop -l app=sleeper -o name
    expect_same minictl exec -n shop deployment/web -c proxy -- cat /proxy.conf

    mkdir backups
    minictl backup destination default --directory sample:/mnt/backups
    minictl backup create first -n shop
    minictl backup create seldom -n shop --schedule '@every 1000h'
    expect_same "minictl backup list -n shop | grep -o '^first[^ ]*'"
    expect_same minictl backup password -n shop
}

add_format_4() {
    minictl network encrypt
    expect_same wg show all public-key

    # The node has this image only as the cluster's copy, and must unpack that to save it.
    load_image spare
    expect_same 'minictl image save minipod.local/app:spare -o /run/spare.tar >&2 && tar -xf /run/spare.tar -C /run'
    expect_same "zcat -f /run/blobs/sha256/* | grep -ao 'image spare'"
    expect_same 'minictl image rm minipod.local/app:spare --node sample >&2'

    minictl alarms add webhook http://127.0.0.1:9/hook --format=alertmanager --no-test

    # Later releases would mount the directory itself, and /run is not part of the sample.
    if ((format == 4)); then start_blog 'from the directory'; else start_blog 'from the directory' --upload; fi
    await_reason blog app Released
    minictl exec -n blog deployment/app -- sh -c 'echo written by the app >/data/file'
    expect_same minictl exec -n blog deployment/app -- cat /version /data/file /uploads/file
}

add_format_5() {
    add_wiki
    add_pinned_revisions
    add_publishing
    add_alerts
    load_image expiring expiring --expire-after 72h

    # This includes the project's directory.
    minictl backup create paths -n wiki
    expect_same "minictl backup list -n wiki | grep -o '^paths[^ ]*'"

    # The daemons write these by themselves, as they do the copies of their keys and the checksums of layers.
    eventually compgen -G 'store/snapshots/auto-*.db'
    eventually grep -qr /minipod/history/timelines store/snapshots
}

add_wiki() {
    mkdir -p /mnt/wiki/pages
    cp /run/recipe/wiki.yaml /mnt/wiki/compose.yaml
    local wiki='minictl compose -f /mnt/wiki/compose.yaml'

    $wiki up
    await_reason wiki app Released
    $wiki exec -T app sh -c 'echo written in place >/pages/file'
    $wiki stop idle

    # The service "seed" has exited, and adds a line to its file if it runs again.
    expect_same minictl exec -n wiki deployment/app -- cat /pages/file /pages/runs
    expect_same "$wiki data | grep -oE 'Local|/mnt/wiki/pages'"
    expect_same "$wiki ps --services --status exited"
    expect_same 'minictl compose -p wiki down --dry-run | grep -o "deployment/[a-z]*"'
}

add_pinned_revisions() {
    load_image moving pinned
    minictl apply -f /run/recipe/5.yaml
    minictl rollout status -n shop deployment/pinned
    minictl patch configmap page -n shop -p '{"data": {"index.html": "second revision\n"}}'
    eventually prints second minictl exec -n shop deployment/pinned -- cat /page/index.html
    minictl rollout status -n shop deployment/pinned

    load_image moving moved
    expect_same minictl exec -n shop deployment/pinned -- cat /version /page/index.html
}

add_publishing() {
    minictl label node sample minipod.dev/site=home minipod.dev/publish=requested
    eventually prints '^$' fetch 192.0.2.10:8084
    for address in 127.0.0.1:8082 192.0.2.10:8083; do
        eventually prints revision fetch $address
        expect_same "prints revision fetch $address"
    done

    expect_same fetch 192.0.2.10:8082
    expect_same fetch 192.0.2.10:8084
}

# Nothing listens at the receivers' addresses.
add_alerts() {
    echo only-for-this-sample >/run/token
    minictl alerts add mail 'smtp://me@example.org@127.0.0.1:9?to=me@example.org' --token-file /run/token --no-test
    minictl alerts add telegram 'https://127.0.0.1:9/bot1:sample/sendMessage?chat_id=1' --format telegram --no-test
    minictl alerts add discord https://127.0.0.1:9/api/webhooks/1/sample --format discord --no-test
    minictl alerts add gotify https://127.0.0.1:9/message --format gotify --token-file /run/token --no-test

    minictl silence add deployment/web -n shop --kind PodNotReady --comment known-problem
    minictl silence add --cluster --for 2h --comment planned-work
    expect_same "minictl silence list -A | grep -oE 'known-problem|planned-work' | sort"
}

add_inactive_objects() {
    minictl apply -f /run/recipe/inactive.yaml
    curl -fsS --noproxy '*' -X PATCH -H 'Content-Type: application/merge-patch+json' -o /dev/null \
        -d '{"status": {"conditions": [{"type": "Approved", "status": "True"}]}}' \
        http://127.0.0.1:7650/apis/certificates.k8s.io/v1/certificatesigningrequests/approved/approval
    minictl annotate deployment web -n shop minipod.dev/sleep-after=1s minipod.dev/release=Guarded

    # The garbage collector deletes this ConfigMap if its owner is merely removed.
    local owner='"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy", "name": "no-jobs"'
    local uid
    uid=$(minictl get validatingadmissionpolicy no-jobs -o 'jsonpath={.metadata.uid}')
    minictl create configmap owned -n inactive --from-literal=kept=yes
    minictl patch configmap owned -n inactive -p "{\"metadata\": {\"ownerReferences\": [{$owner, \"uid\": \"$uid\"}]}}"
}

# Prints the kinds that have objects, as arguments for `minictl get`.
list_kinds() {
    if ((format == 1)); then
        echo configmaps,namespaces,nodes,persistentvolumeclaims,poddisruptionbudgets,pods,priorityclasses,secrets
        return
    fi

    # Events expire, a custom resource needs a command of its own, and the others are not stored.
    local excluded='^(events|teas|bindings|componentstatuses)|metrics|reviews'
    for kind in $(minictl api-resources -o name | grep -Ev "$excluded"); do
        names=$(minictl get "$kind" --all-namespaces -o name)
        if [ -n "$names" ]; then echo "$kind"; fi
    done | paste -sd,
    echo teas.example.com
}

is_settled() {
    report_objects >objects.json && sleep 3 && report_objects | diff objects.json -
}

boot "$2"
start_apiserver
minipod-scheduler 2>>scheduler.log &
if ((format == 1)); then start_agent; else start_agent --join="$(minictl token create)"; fi
eventually prints ' Ready' minictl get node sample

for version in $(seq "$format"); do "add_format_$version"; done
if [ "$sample" != "$format" ]; then add_inactive_objects; fi

list_kinds >kinds.txt
report_node node.txt
report_objects >objects.json
eventually is_settled
date +%s >time.txt
# The end of this script kills the daemons and the pods, as a crash would.
