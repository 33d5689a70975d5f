//! Tests damage in the btrfs images (*disks*) of a volume and of its standby copy, the replica on a second node.

use std::fs;
use std::path::{Path, PathBuf};

use minipod_tests::cluster::Cluster;
use minipod_tests::databases::now_ms;
use minipod_tests::standby_disks::{damage, disk_file, live_disk_file};

use super::claims::{
    VolumePod, claim, claim_manifest, node_of, other_node, standby_class, two_nodes, until_claim, until_standby_has,
};
use super::user::{User, assert_has, both};

/// A pod with the volume `files`, whose standby copy is complete.
struct App {
    admin: User,
    pod: VolumePod,
    checksum: String,
}

impl App {
    async fn start(cluster: &Cluster, failover: &str) -> App {
        let admin = User::admin(cluster);
        admin.apply(&standby_class(failover));
        admin.apply(&claim_manifest("files", "standby"));

        let pod = VolumePod::pod(cluster, &admin, "files").await;
        let checksum = pod.shell(cluster, "yes PRECIOUS | head -c 200000 >/data/table; md5sum /data/table").await;
        until_standby_has(cluster, "files", now_ms()).await;

        App { admin, pod, checksum }
    }

    async fn assert_intact(&self, cluster: &Cluster) {
        assert_eq!(self.pod.shell(cluster, "md5sum /data/table").await, self.checksum);
    }
}

/// A node's disk for the present epoch of the volume.
async fn disk_on(cluster: &Cluster, node: &str) -> PathBuf {
    disk_file(&cluster.local.names().node_data_dir((node == "node-b").into()), &claim(cluster, "files").await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_repairs_the_copy_from_the_volume_and_a_promotion_the_volume_from_the_copy() {
    let cluster = two_nodes(&["--node-grace=1h"]).await;
    let app = App::start(&cluster, "Manual").await;
    let source = node_of(&cluster, "files").await;
    let standby = other_node(&source);

    let copy = disk_on(&cluster, standby).await;
    damage(&copy, "PRECIOUS");
    app.admin.run("scrub");
    app.admin.until_says("scrub --status", &[&copy.to_string_lossy(), "from the volume"]).await;
    app.admin.until_says("describe pvc files", &["Copy verified"]).await;

    let original = live_disk_file(&claim(&cluster, "files").await);
    damage(&original, "PRECIOUS");
    let remedy = "minictl volume promote files -n default";
    let scrubbed = app.admin.run("scrub");
    assert!(!scrubbed.status.success());
    assert_has(&both(&scrubbed), &[&original.to_string_lossy(), "PVC default/files", "\"table\"", remedy]);

    // The command must work at once, and keep a write that no round has sent yet.
    app.pod.write(&cluster, "latest").await;
    assert_has(&app.admin.ok("volume promote files"), &["no write is missing"]);
    assert_eq!(node_of(&cluster, "files").await, standby);
    assert_eq!(app.pod.read(&cluster).await, "latest");
    app.assert_intact(&cluster).await;

    cluster.local.stop().expect("taken down");
}

/// Only `cargo xtask test --all` runs these.
mod long {
    use super::*;

    fn truncate(file: &Path, bytes: u64) {
        fs::File::options().write(true).open(file).and_then(|file| file.set_len(bytes)).expect("truncated");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_destroyed_copy_is_sent_again_without_a_scrub() {
        let mut cluster = two_nodes(&["--node-grace=1h"]).await;
        let app = App::start(&cluster, "Manual").await;
        let standby = other_node(&node_of(&cluster, "files").await);
        let copy = disk_on(&cluster, standby).await;

        for is_running in [true, false] {
            for remaining_bytes in [Some(0), Some(1 << 20), None] {
                until_claim(&cluster, "files", "the idle mark", |claim| {
                    claim.data().expect("a readable record").standby_idle.then_some(())
                })
                .await;
                let destroyed =
                    claim(&cluster, "files").await.data().expect("a readable record").standby.expect("a copy").snapshot;

                if !is_running {
                    cluster.local.power_off(standby).expect("switched off");
                }
                match remaining_bytes {
                    Some(bytes) => truncate(&copy, bytes),
                    None => fs::remove_file(&copy).expect("deleted"),
                }
                if !is_running {
                    cluster.local.restart(standby).expect("switched on");
                }

                let what = format!("a new copy after {remaining_bytes:?} bytes were left (running: {is_running})");
                until_claim(&cluster, "files", &what, |claim| {
                    let data = claim.data().expect("a readable record");
                    let is_new = data.standby.as_ref().is_some_and(|copy| copy.snapshot > destroyed);
                    (is_new && data.standby_idle && !data.is_standby_damaged()).then_some(())
                })
                .await;
                app.admin.ok(&format!("scrub --node {standby}"));
            }
        }

        app.admin.ok("volume move files");
        app.assert_intact(&cluster).await;

        cluster.local.stop().expect("taken down");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_destroyed_volume_is_reported_without_a_scrub_and_leaves_its_copy_intact() {
        let cluster = two_nodes(&["--node-grace=1h"]).await;
        let app = App::start(&cluster, "Manual").await;

        for is_deleted in [false, true] {
            let source = node_of(&cluster, "files").await;
            let original = live_disk_file(&claim(&cluster, "files").await);
            if is_deleted {
                fs::remove_file(&original).expect("deleted");
            } else {
                truncate(&original, 0);
            }

            cluster.until_output_has(&["problems", "-o", "json"], "minictl volume promote files").await;
            app.admin.until_says("problems", &["DiskDamaged", "1 pod of default"]).await;
            app.admin.ok("volume promote files");
            assert_eq!(node_of(&cluster, "files").await, other_node(&source));
            app.assert_intact(&cluster).await;

            app.admin.ok("volume discard files");
            until_claim(&cluster, "files", "no old copy", |claim| {
                claim.data().expect("a readable record").spares.is_empty().then_some(())
            })
            .await;
            until_standby_has(&cluster, "files", now_ms()).await;
            app.admin.ok("scrub");
            assert!(!original.with_extension("").exists(), "the damaged disk is still mounted");
        }

        cluster.local.stop().expect("taken down");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_damaged_copy_is_promoted_only_by_hand_and_with_a_warning() {
        let mut cluster = two_nodes(&["--node-grace=5s"]).await;
        let app = App::start(&cluster, "Automatic").await;
        let source = node_of(&cluster, "files").await;

        cluster.local.power_off(&source).expect("switched off");
        damage(&disk_on(&cluster, other_node(&source)).await, "PRECIOUS");
        app.admin.until_says("events --for pvc/files", &["FailoverHeld", "PVC files is damaged"]).await;
        assert_eq!(node_of(&cluster, "files").await, source);
        assert_has(&app.admin.ok("volume list"), &["(damaged)"]);

        assert_has(&both(&app.admin.run("volume promote files")), &["promoted on node", "no intact copy"]);
        app.admin.until_says("events --for pvc/files", &["Promoted", "the copy is damaged"]).await;
        app.admin.until_says("describe pvc files", &["\"table\""]).await;

        cluster.local.stop().expect("taken down");
    }
}
