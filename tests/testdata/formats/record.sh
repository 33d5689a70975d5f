#!/bin/bash
# Records the sample of a format version with that release's binaries. See README.md.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
source "$here/machine.sh"

if [[ $# != 2 || ! $1 =~ ^[1-9][0-9]*$ || ! -x $2/minictl ]]; then
    echo "usage: $0 FORMAT_VERSION DIRECTORY_WITH_BINARIES" >&2
    exit 2
fi
format=$1

if [ $$ != 1 ]; then
    archive=$here/$format.tar.xz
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

# Adds a command whose output must be the same in every later release.
expect_same() {
    echo "$*" >>commands.txt
}

# Loads the image minipod.local/app. The argument is its tag, which is also in its file /version.
load_image() {
    mkdir -p /run/image/bin
    for name in sh cat sleep true; do ln -sf busybox /run/image/bin/$name; done
    echo "image $1" >/run/image/version
    tar -C /run/image -cf /run/image.tar .
    minictl image load /run/image.tar --name "minipod.local/app:$1"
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
    mkdir -p /mnt/wiki/pages
    cp /run/recipe/wiki.yaml /mnt/wiki/compose.yaml
    local wiki='minictl compose -f /mnt/wiki/compose.yaml'

    $wiki up
    await_reason wiki app Released
    $wiki exec -T app sh -c 'echo written in place >/pages/file'
    $wiki stop idle

    # The service "seed" has exited, and adds a line to its file if it runs again.
    expect_same minictl exec -n wiki deployment/app -- cat /pages/file /pages/runs
    expect_same "$wiki data"
    expect_same "$wiki ps --services --status exited"
    expect_same 'minictl compose -p wiki down --dry-run | grep deployment/'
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

list_kinds >kinds.txt
report_node node.txt
report_objects >objects.json
eventually is_settled
date +%s >time.txt
# The end of this script kills the daemons and the pods, as a crash would.
