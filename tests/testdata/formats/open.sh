#!/bin/bash
# Starts the current binaries on an unpacked sample, and writes their reports beside those of the old release.
# tests/tests/upgrade/formats compares them. Arguments: the sample's directory, and the directory with the binaries.
set -euo pipefail
source "$(dirname "$0")/machine.sh"

if [ $$ != 1 ]; then
    run_in_machine "$1" "$@"
    exit
fi

# The controllers queue all stored workloads on startup. So once a newer workload has been reconciled, all of those
# have been too.
await_controllers() {
    minictl create deployment "$1" --image=none --replicas=0
    minictl rollout status "deployment/$1"
}

report_blog() {
    minictl get pods -n blog -o 'jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].containerID}'
    minictl exec -n blog deployment/app -- cat /data/file /uploads/file
}

# Uses what the daemons read only on request: checksums, automatic snapshots, and a backup of host paths.
report_recovery() {
    minictl scrub -o json >scrub.json
    minictl problems -A -o json >problems.json

    for snapshot in "${recorded_snapshots[@]}"; do
        minictl store restore "$snapshot" --data-dir "/run/${snapshot##*/}"
    done

    minipod-scheduler 2>>scheduler.log &
    echo 'written after the backup' >wiki/pages/file
    minictl backup restore latest -n wiki --claim project-paths --overwrite
}

# Applies what the migration has set aside, and waits until it has an effect.
report_set_aside() {
    minictl upgrade set-aside -o json >set-aside.json
    minictl upgrade set-aside -o yaml | minictl apply -f -

    eventually prints . minictl get secret token -n inactive -o 'jsonpath={.data.token}'
    eventually prints 'Released|Failed' minictl get persistentvolume imported -o 'jsonpath={.status.phase}'
    minictl upgrade set-aside -o json >set-aside-after-apply.json
}

boot "$2"
recorded_snapshots=(store/snapshots/auto-*.db)

# The daemons' clock continues at the time of the recording. So no certificate expires, and no schedule comes due.
export MINIPOD_CLOCK_SHIFTS=/run/clock
echo $(($(cat time.txt) + 10 - $(date +%s))) >$MINIPOD_CLOCK_SHIFTS

start_apiserver
await_controllers probe-before-agent
report_objects >objects-before-agent.json

start_agent
eventually report_node node-now.txt
await_controllers probe-after-agent
report_objects >objects-after-agent.json

if grep -q ' -n blog ' commands.txt; then
    report_blog >blog-before-up.txt
    start_blog stale
    await_controllers probe-after-up
    report_blog >blog-after-up.txt
fi

if [ -d wiki ]; then report_recovery; fi
if grep -q '"namespace": "inactive"' objects.json; then report_set_aside; fi
