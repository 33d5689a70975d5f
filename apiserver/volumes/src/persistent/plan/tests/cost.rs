//! Tests that the number of objects which the volume controllers read for one change does not grow with the cluster.

use super::*;

/// Each node has this many attached volumes, because its status lists them all.
const DISKS_OF_NODE: usize = 5;

/// A cluster with `count` attached volumes, and as many free volumes in each of two sizes.
fn cluster_with(count: usize) -> Cluster {
    let mut cluster = Cluster::default();
    for number in 0..count {
        let name = format!("disk-{number}");
        let node = format!("node-{}", number / DISKS_OF_NODE);
        cluster.add_node(&node);
        cluster.add_disk(&name, &name);
        cluster.add_user(&name, &name, &node);
        cluster.add(Kind::PersistentVolume, &format!("free-{number}"), "storageClassName: a");
        cluster.add(Kind::PersistentVolume, &format!("tiny-{number}"), "storageClassName: a, capacity: {storage: 1Mi}");
    }

    cluster.run();
    cluster.confirm_attachments();
    cluster.run();
    cluster
}

fn label(cluster: &mut Cluster, kind: Kind, key: &str) {
    let object = cluster.objects.get_mut(&(kind, key.to_owned())).expect("an object");
    object.meta_mut().expect("metadata").labels.insert("new".into(), "label".into());
}

#[test]
fn with_ten_times_the_volumes_a_change_reads_at_most_twice_as_many_objects() {
    type Change = fn(&mut Cluster);
    let changes: [(&str, Change); 9] = [
        ("a label on a claim", |cluster| label(cluster, Kind::PersistentVolumeClaim, "default/disk-0")),
        ("a label on a bound volume", |cluster| label(cluster, Kind::PersistentVolume, "disk-0")),
        ("a label on a free volume", |cluster| label(cluster, Kind::PersistentVolume, "free-0")),
        ("a claim takes a volume", |cluster| cluster.add(Kind::PersistentVolumeClaim, "new", "storageClassName: a")),
        ("no volume fits a claim", |cluster| {
            let spec = "storageClassName: a, resources: {requests: {storage: 9Gi}}";
            cluster.add(Kind::PersistentVolumeClaim, "large", spec);
        }),
        ("a pod goes", |cluster| cluster.remove_user("disk-1")),
        ("a pod comes", |cluster| cluster.add_user("next", "disk-1", "node-0")),
        ("a claim goes", |cluster| cluster.remove_claim("new")),
        ("a node goes", |cluster| drop(cluster.objects.remove(&(Kind::Node, "node-0".into())))),
    ];

    let mut clusters = [DISKS_OF_NODE, 10 * DISKS_OF_NODE].map(cluster_with);
    for (name, change) in changes {
        clusters.iter_mut().for_each(change);
        let [few, many] = clusters.each_mut().map(Cluster::run);
        assert!(few > 0 && many <= 2 * few, "{name}: {few} and {many} reads");
    }
}

#[test]
fn the_binding_of_a_pod_reads_only_the_volumes_of_its_claims() {
    let cluster = cluster_with(DISKS_OF_NODE);
    let claim = cluster.objects[&(Kind::PersistentVolumeClaim, "default/disk-0".into())].as_claim().expect("a claim");
    cluster.reads.set(0);
    assert_eq!(inventory_for([claim].into_iter(), &cluster.index, &cluster).volumes().count(), 1);
    assert_eq!(reserved_for(claim, &cluster.index, &cluster).as_deref(), Some("disk-0"));
    assert_eq!(cluster.reads.get(), 2);
}
