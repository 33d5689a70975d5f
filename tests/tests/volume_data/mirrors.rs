//! Tests the mirror mounts below `/var/lib/kubelet/pods`, where third-party backup tools look for volumes. They must
//! neither damage data nor block any operation.

use minipod_proto::Resource;
use minipod_tests::cluster::Cluster;
use minipod_tests::storage::{pod_with_volume, shell, volume_reader};
use minipod_tests::{kernel, wait};

use super::claims::{VolumePod, claim, claim_manifest, node_of, other_node, standby_class, two_nodes};
use super::repository::Destination;
use super::user::User;

/// Reads the file `note` in a volume through the reader pod on its node, which stands in for a backup tool.
async fn note_for_reader(cluster: &Cluster, volume_pod: &VolumePod, name: &str) -> String {
    let pod = volume_pod.running(cluster).await;
    let file = format!("/data/{}/volumes/*/{}/note", pod.uid(), claim(cluster, name).await.own_volume_name());
    shell(cluster, &format!("reader-{}", pod.node_name().expect("a node")), &format!("cat {file}")).await
}

fn has_mirror(process: &str, uid: &str) -> bool {
    let mounts = std::fs::read_to_string(format!("/proc/{process}/mountinfo")).expect("the mounts");
    mounts.contains(&format!("{uid}/volumes/kubernetes.io"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_reader_sees_all_volumes_and_blocks_no_move_or_restore() {
    let mut cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster);
    user.apply(&format!("{}---\n{}", standby_class("Manual"), claim_manifest("db", "standby")));
    let db = VolumePod::pod(&cluster, &user, "db").await;
    let web = VolumePod::deployment(&cluster, &user, "web").await;
    let first = db.running(&cluster).await;
    let node = node_of(&cluster, "db").await;
    assert!(!has_mirror("self", first.uid()), "the node has no reader yet");

    cluster.create(volume_reader(other_node(&node))).await;
    let reader = cluster.create(volume_reader(&node)).await;
    shell(&cluster, reader.name(), &format!("test -d /data/{}", reader.uid())).await;
    // This pod has private copies of the mounts, to which unmounts on the node do not propagate.
    let private = cluster.create(pod_with_volume("private", &node, "hostPath: {path: /var/lib/kubelet}")).await;
    cluster.until_phase("private", "Running").await;
    let private = kernel::containers(private.uid())["app"].pid.to_string();
    assert!(has_mirror(&private, first.uid()));

    cluster.local.daemon(&node).expect("an agent").kill();
    cluster.local.restart(&node).expect("started");
    let mut job = pod_with_volume("job", &node, "emptyDir: {medium: Memory}");
    job.spec_mut().restart_policy = "Never".into();
    job.spec_mut().containers[0].command[2] = "until test -e /data/restored; do sleep 0.1; done".into();
    let job = format!("/data/{}", cluster.create(job).await.uid());
    cluster.until_phase("job", "Running").await;
    shell(&cluster, reader.name(), &format!("touch {job}/volumes/kubernetes.io~empty-dir/data/restored")).await;
    cluster.until_phase("job", "Succeeded").await;
    shell(&cluster, reader.name(), &format!("test ! -e {job}")).await;

    let _destination = Destination::create(&user, &node);
    for (name, volume_pod) in [("web", &web), ("db", &db)] {
        volume_pod.write(&cluster, "saved").await;
        assert_eq!(note_for_reader(&cluster, volume_pod, name).await, "saved");
        user.ok(&format!("backup create {name} --claim {name}"));
        volume_pod.write(&cluster, "moved").await;
        user.ok(&format!("volume move {name}"));
        assert_eq!(note_for_reader(&cluster, volume_pod, name).await, "moved");
        user.ok(&format!("backup restore latest --claim {name} --overwrite"));
        assert_eq!(note_for_reader(&cluster, volume_pod, name).await, "saved");
    }
    wait::until_true("the mirror to go", || !has_mirror("self", first.uid()) && !has_mirror(&private, first.uid()))
        .await;

    cluster.delete_completely("db").await;
    assert_eq!(VolumePod::pod(&cluster, &user, "db").await.read(&cluster).await, "saved");
    cluster.local.stop().expect("taken down");
}
