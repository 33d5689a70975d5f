//! Tests idle volumes with a standby copy (an asynchronous replica): they cause no disk writes, and the copy stays
//! trustworthy.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use minipod_client::Query;
use minipod_proto::claims::Directory;
use minipod_proto::data_kinds::VolumeMove;
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::Cluster;
use minipod_tests::databases::now_ms;
use minipod_tests::standby_disks::{damage, device_writes, disk_file};
use minipod_tests::wait;

use super::claims::{
    VolumePod, claim, claim_manifest, node_of, other_node, standby_class, two_nodes, until_claim, until_standby_has,
};
use super::user::{User, assert_has};

/// Longer than two sync intervals of the `standby` StorageClass, and than the renewal interval of the leader election
/// key.
const QUIET_TIME: Duration = Duration::from_secs(5);
const MAX_LOSS: Duration = Duration::from_secs(20);

/// A pod with two volumes, which keeps reading one of them.
const READER: &str = "{apiVersion: v1, kind: Pod, metadata: {name: app, labels: {app: app}}, spec: {
  containers: [{name: app, image: minipod.local/busybox, imagePullPolicy: Never,
    command: [sh, -c, 'trap exit TERM; while :; do cat /data/* >/dev/null 2>&1; sleep 1 & wait; done'],
    volumeMounts: [{name: files, mountPath: /data}, {name: busy, mountPath: /busy}]}],
  volumes: [{name: files, persistentVolumeClaim: {claimName: files}},
    {name: busy, persistentVolumeClaim: {claimName: busy}}]}}";

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_volume_writes_nothing_and_its_lost_or_damaged_copy_is_sent_again() {
    let cluster = two_nodes(&["--node-grace=1h"]).await;
    let admin = User::admin(&cluster);
    admin.apply(&standby_class("Manual"));
    admin.apply(&[&claim_manifest("files", "standby"), &claim_manifest("busy", "standby"), READER].join("\n---\n"));
    let app = VolumePod::of(&cluster, &admin, "app").await;
    let checksum = app.shell(&cluster, "yes PRECIOUS | head -c 200000 >/data/file; md5sum /data/file").await;
    until_idle(&cluster, "files").await;

    let source = node_of(&cluster, "files").await;
    let standby = other_node(&source);
    let original = disk_on(&cluster, &source).await;
    let copy = disk_on(&cluster, standby).await;
    assert_has(&admin.ok("volume list"), &[&format!("{standby} (current)")]);

    // btrfs first frees the blocks of earlier snapshots.
    let writes = wait::until("both disks and the datastore to come to rest", || async {
        let before = (device_writes(&original), device_writes(&copy), store_revision(&cluster).await);
        tokio::time::sleep(QUIET_TIME).await;
        let after = (device_writes(&original), device_writes(&copy), store_revision(&cluster).await);

        if before == after { Ok((after.0, after.1)) } else { Err(format!("{before:?}, then {after:?}")) }
    })
    .await;

    // The pod's other volume is replicated independently.
    app.shell(&cluster, "echo changed >/busy/note").await;
    until_standby_has(&cluster, "busy", now_ms()).await;
    assert_eq!((device_writes(&original), device_writes(&copy)), writes);

    // The copy vanishes.
    let vanished = claim(&cluster, "files").await.data().expect("a readable record").standby.expect("a copy").snapshot;
    fs::remove_file(&copy).expect("deleted");
    until_claim(&cluster, "files", "a new copy", |claim| {
        claim.data().expect("a readable record").standby.filter(|new| new.snapshot > vanished)
    })
    .await;

    damage(&copy, "PRECIOUS");
    admin.ok("volume move files");
    admin.until_says("events --for pvc/files", &["StandbyDamaged", standby]).await;
    assert_eq!(node_of(&cluster, "files").await, standby);
    assert_eq!(app.shell(&cluster, "md5sum /data/file; cat /busy/note").await, format!("{checksum}\nchanged"));

    // Failing over (promoting the copy of) the lost volume also moves the one whose data is still intact.
    until_idle(&cluster, "busy").await;
    damage(&disk_on(&cluster, &source).await, "PRECIOUS");
    fs::remove_file(directory_of(&cluster, "busy").await).expect("deleted");
    admin.ok("volume promote busy");
    admin.until_says("events --for pvc/files", &[&format!("on node {source} is damaged")]).await;
    assert_eq!(app.shell(&cluster, "md5sum /data/file; cat /busy/note").await, format!("{checksum}\nchanged"));

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_copy_stays_if_the_original_is_damaged_too() {
    let cluster = two_nodes(&["--node-grace=1h"]).await;
    let admin = User::admin(&cluster);
    admin.apply(&standby_class("Manual"));
    admin.apply(&claim_manifest("files", "standby"));
    let app = VolumePod::pod(&cluster, &admin, "files").await;
    app.shell(&cluster, "for name in FIRST SECOND; do yes $name-DATA | head -c 200000 >/data/$name; done").await;
    until_standby_has(&cluster, "files", now_ms()).await;

    let pod = app.running(&cluster).await;
    let source = node_of(&cluster, "files").await;
    let copy = disk_on(&cluster, other_node(&source)).await;
    damage(&disk_on(&cluster, &source).await, "FIRST-DATA");
    damage(&copy, "SECOND-DATA");

    admin.refused("volume move files", "the damaged standby copy of PVC files is kept");
    assert_eq!(app.running(&cluster).await.uid(), pod.uid());

    let snapshot = claim(&cluster, "files").await.data().expect("a readable record").standby.expect("a copy").snapshot;
    let saved = fs::read(copy.with_extension("").join(format!("snap-{snapshot}/FIRST"))).expect("the good file");
    assert_eq!(saved.len(), 200_000);

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_idle_volume_fails_over_although_a_daemon_forgets_the_last_check() {
    let mut cluster = two_nodes(&["--node-grace=5s"]).await;
    let admin = User::admin(&cluster);
    admin.apply(&standby_class(&format!("Automatic, maxLossSeconds: '{}'", MAX_LOSS.as_secs())));
    admin.apply(&claim_manifest("files", "standby"));
    let app = VolumePod::pod(&cluster, &admin, "files").await;
    app.write(&cluster, "saved").await;

    for server_restarts in [true, false] {
        until_idle(&cluster, "files").await;
        let idle_since_ms = now_ms() as i64;
        tokio::time::sleep(MAX_LOSS + QUIET_TIME).await;

        let pod = app.running(&cluster).await;
        let lost = node_of(&cluster, "files").await;
        cluster.local.power_off(&lost).expect("switched off");
        let lost_at_ms = now_ms() as i64;
        cluster.local.restart(if server_restarts { "apiserver" } else { other_node(&lost) }).expect("restarted");

        admin.until_says("get volumemoves", &["Succeeded"]).await;
        cluster.until_moved(&pod).await;
        assert_eq!(app.read(&cluster).await, "saved");

        let moves = cluster.client().list_objects(Kind::VolumeMove, &Query::all()).await.expect("the moves");
        let failover = moves.items.iter().find_map(VolumeMove::read).expect("the failover");
        let stated_ms = failover.status.data_time.expect("a time").unix_ms();
        assert!((idle_since_ms..=lost_at_ms).contains(&stated_ms), "{idle_since_ms} {stated_ms} {lost_at_ms}");

        admin.ok(&format!("delete volumemove {}", failover.metadata.name));
        cluster.local.restart(&lost).expect("switched on");
        cluster.until_reachable(&lost).await;
    }

    cluster.local.stop().expect("taken down");
}

/// Waits until the copy has all writes so far, and the volume counts as idle.
async fn until_idle(cluster: &Cluster, name: &str) {
    until_standby_has(cluster, name, now_ms()).await;
    until_claim(cluster, name, "the idle mark", |claim| {
        claim.data().expect("a readable record").standby_idle.then_some(())
    })
    .await;
}

/// A node's disk image for the PVC `files`.
async fn disk_on(cluster: &Cluster, node: &str) -> PathBuf {
    disk_file(&cluster.local.names().node_data_dir((node == "node-b").into()), &claim(cluster, "files").await)
}

async fn directory_of(cluster: &Cluster, name: &str) -> PathBuf {
    match claim(cluster, name).await.directory() {
        Directory::At(dir) => dir.into(),
        _ => panic!("claim {name} has no directory"),
    }
}

async fn store_revision(cluster: &Cluster) -> i64 {
    cluster.client().list::<PersistentVolumeClaim>(&Query::all()).await.expect("the claims").revision
}
