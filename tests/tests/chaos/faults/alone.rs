//! A node loses its power and its unsynced writes, and boots without an API server.

use std::fs;

use minipod_proto::{Resource, node_loss};
use minipod_tests::boot_alone::{local_status, record_dir};
use minipod_tests::{kernel, wait};

use crate::claims::failing_disks::give_failing_disks;
use crate::disruptions::Disruption;
use crate::pods::{self, Template};
use crate::run::Run;

/// While the node is off, one of its pods is deleted, one is changed, and one file of its record is damaged. It then boots
/// behind a cut link, and later with only one of three servers.
pub async fn boot_without_a_server(run: &mut Run) {
    let node = run.any_node();
    let index = run.machine(&node);
    run.allow_lost_leases();
    give_failing_disks(run, std::slice::from_ref(&node));
    run.settle().await;
    run.allow_lost_leases();

    let mut launched = Vec::new();
    for name in ["deleted", "changed", "damaged"] {
        launched.push(run.launch(&Template::new(name).bound_to(&node)).await);
    }
    let pinned_pod = run.pod(&pods::pinned_pod_of(&node)).await;
    let file_of = |run: &Run, uid: &str| record_dir(&run.cluster, index).join(format!("pod_{uid}"));
    wait::until_true("the boot record", || {
        let has =
            |uid| fs::read(file_of(run, uid)).is_ok_and(|file| String::from_utf8_lossy(&file).contains("Running"));
        launched.iter().chain([&pinned_pod]).all(|pod| has(pod.uid()))
    })
    .await;
    // The record's directory is synced after its files.
    fs::File::open(record_dir(&run.cluster, index)).and_then(|dir| dir.sync_all()).expect("synced");

    let all = run.pods().await;
    let movers = Vec::from_iter(all.iter().filter(|pod| pod.node_name() == Some(&node) && node_loss::is_movable(pod)));
    run.inject(&Disruption::PowerCut(node.clone()));
    run.delete("deleted", Some(0)).await;
    run.minictl(&["label", "pod", "changed", "state=changed"]).await;

    run.repair_disks();
    fs::write(file_of(run, launched[2].uid()), "damaged").expect("written");
    run.inject(&Disruption::Cut(node.clone()));
    run.restart(&node);

    let app_of = |uid: &str| kernel::containers(uid).get("app").map(|app| app.pid);
    let started = [&pinned_pod, &launched[0], &launched[1]];
    wait::until_true("the pods to start alone", || started.iter().all(|pod| app_of(pod.uid()).is_some())).await;
    let status = wait::blocking("the node's status", || local_status(&run.cluster, index));
    assert!(status.notes.iter().any(|note| note.contains(launched[2].uid())), "{status:?}");
    assert!(movers.iter().copied().chain([&launched[2]]).all(|pod| app_of(pod.uid()).is_none()), "{status:?}");

    let alone = app_of(launched[1].uid());
    run.settle().await;
    assert_eq!([0, 1].map(|position| app_of(launched[position].uid())), [None, alone]);

    run.allow_lost_leases();
    for server in run.servers.clone().into_iter().skip(1) {
        run.inject(&Disruption::Kill(server));
    }
    run.inject(&Disruption::PowerCut(node.clone()));
    run.repair_disks();
    run.restart(&node);
    wait::until_true("a pod to start without a quorum", || app_of(launched[1].uid()).is_some()).await;
}
