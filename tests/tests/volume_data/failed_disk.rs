//! Tests a node that is alive, but whose disk has turned read-only: it says so, and its pods and data can leave.

use std::process::Command;

use minipod_proto::v1::Pod;
use minipod_proto::volume_data::Role;
use minipod_proto::{Resource, node_loss};
use minipod_tests::cluster::Cluster;
use minipod_tests::databases::now_ms;
use minipod_tests::failing_disk::FailingDisk;
use minipod_tests::{standby_disks, wait};

use super::claims::{
    VolumePod, claim, claim_manifest, node_of, standby_class, two_nodes, until_claim, until_standby_has,
};
use super::repository::Destination;
use super::user::{User, assert_has, both};

/// A cluster whose `node-b` has a disk of its own, and two PVCs: `plain`, and `files` with a standby copy.
struct Setup {
    cluster: Cluster,
    admin: User,
    disk: FailingDisk,
    plain: VolumePod,
    files: VolumePod,
}

impl Setup {
    async fn start(failover: &str, apiserver_flags: &[&str]) -> Setup {
        let mut cluster = two_nodes(apiserver_flags).await;
        cluster.local.power_off("node-b").expect("turned off");
        let disk = FailingDisk::adopt(&cluster.local.names().node_data_dir(1));
        cluster.local.restart("node-b").expect("started again");

        let admin = User::admin(&cluster);
        admin.ok("cordon node-a");
        admin.apply(&standby_class(failover));
        admin.apply(&claim_manifest("files", "standby"));
        let files = VolumePod::pod(&cluster, &admin, "files").await;
        let plain = VolumePod::deployment(&cluster, &admin, "plain").await;
        admin.ok("uncordon node-a");

        plain.write(&cluster, "plain data").await;
        files.write(&cluster, "copied data").await;
        until_standby_has(&cluster, "files", now_ms()).await;

        Setup { cluster, admin, disk, plain, files }
    }

    /// A synced write that cannot be stored makes btrfs refuse all others, and even some reads.
    fn abort_image(&self) {
        self.admin.refused("exec files -- sh -c 'touch /data/lost && sync /data/lost'", "/data/lost");
    }

    async fn break_disk(&self) {
        self.disk.make_read_only();
        self.admin.until_says("why node/node-b", &["is not ready", "Read-only file system", "drain node-b"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_leaves_a_read_only_disk() {
    let mut setup = Setup::start("Manual", &[]).await;
    let destination = Destination::create(&setup.admin, "node-a");

    setup.break_disk().await;
    setup.abort_image();
    let Setup { cluster, admin, plain, .. } = &mut setup;
    cluster.until_output_has(&["problems"], "CRITICAL DiskUnwritable: node node-b").await;

    let backup = admin.ok("backup create -o name").trim().to_owned();
    let exported = destination.beside("exported");
    admin.ok(&format!("volume export files --live --to {}", exported.display()));
    assert_eq!(std::fs::read_to_string(exported.join("note")).expect("exported"), "copied data\n");

    cluster.local.restart("node-b").expect("started again");
    admin.ok("delete pod files");
    assert_has(&both(&admin.run("volume move files")), &["moved from node-b", "may be missing"]);
    admin.ok("drain node-b");
    let files = VolumePod::pod(cluster, admin, "files").await;
    assert_eq!([node_of(cluster, "plain").await, node_of(cluster, "files").await], ["node-a", "node-a"]);
    assert_eq!([plain.read(cluster).await, files.read(cluster).await], ["plain data", "copied data"]);

    files.write(cluster, "later").await;
    admin.ok(&format!("backup restore {backup} --claim files --overwrite"));
    assert_eq!(files.read(cluster).await, "copied data");

    setup.cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_pods_with_a_lease_leave_a_read_only_disk_and_the_node_recovers() {
    let mut setup = Setup::start("Automatic", &["--node-grace=5s"]).await;
    setup.admin.ok("cordon node-a");
    setup.admin.apply(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: mover, annotations: {{{}: Move}}}}, spec: {{containers: \
         [{{name: app, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity]}}]}}}}",
        node_loss::ANNOTATION
    ));
    let mover = setup.cluster.until_phase("mover", "Running").await;
    setup.admin.ok("uncordon node-a");

    setup.break_disk().await;
    let Setup { cluster, admin, disk, plain, files } = &mut setup;
    until_claim(cluster, "files", "the failover", |claim| (claim.node() == Some("node-a")).then_some(())).await;
    assert_eq!(files.read(cluster).await, "copied data");
    wait::until("the pod to move", || async {
        let pod: Pod = cluster.pod("mover").await?;
        if pod.node_name() == Some("node-a") { Ok(()) } else { Err(format!("{:?}", pod.status())) }
    })
    .await;
    assert_eq!(plain.running(cluster).await.node_name(), Some("node-b"), "a pod without a lease keeps running");

    cluster.local.power_off("node-b").expect("turned off");
    disk.reboot();
    cluster.local.restart("node-b").expect("started again");
    admin.until_says("why node/node-b", &["node node-b is ready"]).await;
    until_claim(cluster, "files", "the retirement of the old copy", |claim| {
        claim
            .data()
            .expect("a readable record")
            .spares
            .into_iter()
            .find(|spare| spare.role == Role::SetAside && !spare.path.is_empty())
    })
    .await;
    assert_eq!(claim(cluster, "files").await.node(), Some("node-a"));

    let leftover = cluster.local.names().node_data_dir(1).join("pods").join(mover.uid());
    wait::until_true("the files of the moved pod to go", || !leftover.exists()).await;
    setup.cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_one_failed_image_costs_only_its_own_pods() {
    let setup = Setup::start("Manual", &[]).await;
    let Setup { cluster, admin, files, .. } = &setup;
    files.shell(cluster, "echo synced data >/data/note; sync /data/note").await;

    let image = standby_disks::disk_file(&cluster.local.names().node_data_dir(1), &claim(cluster, "files").await);
    let chattr = |change| assert!(Command::new("chattr").arg(change).arg(&image).status().expect("started").success());
    chattr("+i");
    setup.abort_image();
    chattr("-i");
    admin.until_says("why node/node-b", &["node node-b is ready", "DiskUnwritable", "default_files_"]).await;

    admin.ok("delete pod files");
    let files = VolumePod::pod(cluster, admin, "files").await;
    assert_eq!(files.shell(cluster, "touch /data/new; cat /data/note").await, "synced data");
    assert_eq!(node_of(cluster, "files").await, "node-b");

    setup.cluster.local.stop().expect("taken down");
}
