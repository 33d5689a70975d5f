//! Tests volumes with a standby copy (an asynchronous replica on a second node): size limits, status and automatic
//! failover. A *promotion* makes the standby copy the primary.

use std::path::Path;

use minipod_proto::Resource;
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_proto::volume_data::Role;
use minipod_tests::databases::{Databases, Engine, Options, now_ms};
use minipod_tests::faults::StalledDisk;
use minipod_tests::rest::RestClient;
use minipod_tests::target::Target;
use minipod_tests::{standby_disks, wait};

use super::claims::{
    VolumePod, claim, claim_manifest, node_of, other_node, standby_class, two_nodes, until_claim, until_standby_has,
};
use super::repository::Destination;
use super::user::{User, assert_has};

/// Writes 24 MiB, which is more than the PVC's initial size.
const FILL: &str = "exec files -- dd if=/dev/urandom of=/data/large bs=1M count=24 conv=fsync";

fn resize(size: &str) -> String {
    format!("patch pvc files -p '{{spec: {{resources: {{requests: {{storage: {size}}}}}}}}}'")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_pvc_has_a_size_limit_and_reports_its_state() {
    let mut cluster = two_nodes(&[]).await;
    let admin = User::admin(&cluster);
    admin.apply(&standby_class("Manual"));
    admin.apply(&claim_manifest("files", "standby"));
    let files = VolumePod::pod(&cluster, &admin, "files").await;
    let pod = files.running(&cluster).await;

    admin.refused(FILL, "quota exceeded");
    admin.until_says("events --for pvc/files", &["NearlyFull"]).await;
    admin.ok(&resize("128Ti"));
    admin.until_says("events --for pvc/files", &["VolumeResizeFailed"]).await;
    until_standby_has(&cluster, "files", now_ms()).await;
    admin.until_says("describe pvc files", &["cannot grow to 128Ti", "writes beyond 16Mi fail"]).await;
    assert_has(&admin.ok("get pvc files"), &["16Mi"]);
    admin.refused(&resize("8Mi"), "want at least 16Mi");
    admin.ok(&resize("128Mi"));
    wait::blocking("the claim to grow", || {
        let filled = admin.run(FILL);
        if filled.status.success() { Ok(()) } else { Err(format!("{filled:?}")) }
    });
    assert_eq!(files.running(&cluster).await.uid(), pod.uid());

    files.write(&cluster, "saved").await;
    let _destination = Destination::create(&admin, "node-a");
    let backup = admin.ok("backup create -o name").trim().to_owned();
    until_standby_has(&cluster, "files", now_ms()).await;
    let node = node_of(&cluster, "files").await;
    let standby = format!("on node {}, current", other_node(&node));
    let saved = format!("{backup} in destination default, ");
    for line in ["describe pvc files", "why files"] {
        let output = admin.until_says(line, &[&node, "24", " in 2 files", &standby, &saved]).await;
        assert!(output.lines().any(|line| line.contains(&saved) && line.ends_with("s old")), "{output}");
    }
    admin.until_says("volume list", &[&node, other_node(&node), "24", "128Mi"]).await;
    let target = Target::read(&cluster.local.admin_kubeconfig()).expect("a server");
    let api = RestClient::to(&target).expect("a connection");
    let page = format!("/api/v1/nodes/{node}/proxy/metrics");
    wait::until("the claim's size in the node's metrics", || async {
        let (_, body) = api.send("GET", &page, "*/*", String::new()).await.expect("an answer");
        let text = String::from_utf8_lossy(&body).into_owned();
        let sample = text.lines().find(|line| line.starts_with("kubelet_volume_stats_capacity_bytes"));
        if sample.is_some_and(|line| line.ends_with(" 134217728")) { Ok(()) } else { Err(text) }
    })
    .await;

    // Simulate a datastore restore: a node without volumes has a data directory that the PVC does not record.
    let other_dir = cluster.local.names().node_data_dir((node == "node-a").into());
    let newer = format!("claims/default_files_3.{}", claim(&cluster, "files").await.uid());
    cluster.local.daemon(other_node(&node)).expect("it runs").kill();
    std::fs::create_dir(other_dir.join(&newer)).expect("made");
    cluster.local.restart(other_node(&node)).expect("started again");
    for line in ["events --for pvc/files", "describe pvc files"] {
        admin.until_says(line, &["newer data", other_node(&node), &newer, "volume discard files"]).await;
    }
    admin.ok("volume discard files");
    wait::until_true("the newer copy to go", || !other_dir.join(&newer).exists()).await;
    until_standby_has(&cluster, "files", now_ms()).await;
    assert_eq!(files.running(&cluster).await.uid(), pod.uid());

    files.write(&cluster, "later").await;
    admin.ok(&format!("backup restore {backup} --overwrite"));
    assert_eq!(files.read(&cluster).await, "saved");
    until_standby_has(&cluster, "files", now_ms()).await;

    admin.ok("delete pod/files pvc/files");
    cluster.assert_no_pod_leftovers(&pod).await;
    minipod_tests::cluster::erase_deleted_volumes(cluster.client()).await.expect("erased");
    let names = cluster.local.names();
    for index in 0..2 {
        let disks = names.node_data_dir(index).join("claims/.disks");
        wait::blocking("the deleted claim's disks to go", || {
            let left: Vec<_> = std::fs::read_dir(&disks).into_iter().flatten().flatten().collect();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_for_the_agent_that_has_the_copy() {
    let mut cluster = two_nodes(&["--node-grace=1h"]).await;
    let admin = User::admin(&cluster);
    admin.apply(&standby_class("Manual"));
    admin.apply(&claim_manifest("files", "standby"));
    VolumePod::pod(&cluster, &admin, "files").await.write(&cluster, "saved").await;
    until_standby_has(&cluster, "files", now_ms()).await;
    admin.ok(&resize("128Ti"));
    admin.until_says("events --for pvc/files", &["VolumeResizeFailed"]).await;
    cluster.delete_completely("files").await;
    let lost = node_of(&cluster, "files").await;
    let standby_dir = cluster.local.names().node_data_dir((lost == "node-a").into());
    until_standby_has(&cluster, "files", now_ms()).await;
    let stalled = StalledDisk::at(standby_dir.join("claims/.disks").join(claim(&cluster, "files").await.uid()));
    standby_disks::trigger_replication_round(&claim(&cluster, "files").await);
    admin.until_says("events --for pvc/files", &["StandbyOld", "much older"]).await;
    drop(stalled);
    until_standby_has(&cluster, "files", now_ms()).await;
    for node in [&lost, other_node(&lost)] {
        cluster.local.daemon(node).expect("it runs").kill();
    }
    admin.ok(&format!("delete node {lost}"));

    let promotion = admin.begin("volume promote files");
    admin.until_says("get volumemoves -o wide", &["has no session"]).await;
    assert_eq!(
        claim(&cluster, "files").await.data().expect("a readable record").last_epoch,
        0,
        "an attempt is used up"
    );
    // Simulate a datastore restore: the node already has the epoch (directory generation number) that the promotion
    // would use.
    let newer = standby_dir.join(format!("claims/default_files_1.{}", claim(&cluster, "files").await.uid()));
    std::fs::create_dir(&newer).expect("made");
    cluster.local.restart(other_node(&lost)).expect("started again");
    promotion.succeeds();
    assert!(newer.is_dir() && !newer.is_symlink(), "the promotion has replaced the newer copy");
    assert_eq!(VolumePod::pod(&cluster, &admin, "files").await.read(&cluster).await, "saved");
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_fails_over_when_its_node_is_cut_off() {
    let cluster = two_nodes(&["--node-grace=5s"]).await;
    let admin = User::admin(&cluster);
    admin.apply(&standby_class("Automatic"));
    let options = Options { engines: vec![Engine::Sqlite], ..Options::new("db", "standby") };
    let databases = Databases::start(&cluster, options).await;
    let old = cluster.until_phase("db", "Running").await;
    let lost = node_of(&cluster, "db-sqlite").await;
    until_standby_has(&cluster, "db-sqlite", now_ms()).await;
    let stated_ms =
        claim(&cluster, "db-sqlite").await.data().expect("a readable record").standby.expect("a copy").time_ms() as u64;

    cluster.cut_link(&lost, true);
    cluster.until_moved(&old).await;
    databases.until_running(&cluster).await;
    databases.check_integrity(&cluster).await.expect("the database is sound");
    let missing = databases.missing(&cluster, &databases.acknowledged()).await.expect("the database answers");
    // The old pod kept writing until its lease, the time it may run while cut off, expired.
    assert!(!missing.is_empty() && missing.iter().all(|one| one.time_ms >= stated_ms), "{stated_ms}: {missing:?}");
    admin.until_says("events", &["Promoted", "missing"]).await;
    admin.until_says("get volumemoves -l minipod.dev/cause=failover", &["Succeeded"]).await;

    cluster.cut_link(&lost, false);
    cluster.until_reachable(&lost).await;
    let set_aside = |claim: &PersistentVolumeClaim| {
        claim
            .data()
            .expect("a readable record")
            .spares
            .into_iter()
            .find(|spare| spare.role == Role::SetAside && !spare.path.is_empty())
    };
    let spare = until_claim(&cluster, "db-sqlite", "the old data", set_aside).await;
    assert_eq!((&spare.node, spare.until), (&lost, None));
    let old_file = Path::new(&spare.path).join("db");
    assert!(old_file.exists(), "{spare:?}");
    until_standby_has(&cluster, "db-sqlite", now_ms()).await;
    assert!(old_file.exists(), "the new standby copy has replaced the old data");
    let still_missing = databases.missing(&cluster, &databases.acknowledged()).await.expect("the database answers");
    assert_eq!(still_missing, missing, "the old data is never merged");

    admin.ok("volume discard db-sqlite");
    wait::until_true("the old data to go", || !old_file.exists()).await;
    assert_eq!(node_of(&cluster, "db-sqlite").await, other_node(&lost));
    cluster.local.stop().expect("taken down");
}
