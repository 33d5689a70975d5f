//! Tests local PersistentVolumes on user-provided directories and disks, and ephemeral PVCs.

use minipod_proto::Kind;
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_tests::cluster::Cluster;
use minipod_tests::storage::{pod_with_claim, pod_with_volume, shell, volume_reader, volume_with_claim};
use minipod_tests::wait;

use super::{LoopDevice, with_device, with_group};

const ONE_NODE: &str = "accessModes: [ReadWriteOnce]";

fn local(path: &str) -> String {
    format!(
        "local: {{path: {path}}}, persistentVolumeReclaimPolicy: Delete, nodeAffinity: {{required: {{\
         nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [a]}}]}}]}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_use_the_directories_and_disks_of_a_node_and_the_data_stays() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let top = tempfile::tempdir().expect("tempdir");
    let [dir, made] = ["dir", "made"].map(|name| top.path().join(name).display().to_string());
    let [disk, raw] = [LoopDevice::new(), LoopDevice::new()];
    let host_path = format!("hostPath: {{path: {made}, type: DirectoryOrCreate}}");
    for (name, source) in [("dir", local(&dir)), ("disk", local(&disk.path)), ("made", host_path)] {
        cluster.create_all(&volume_with_claim(name, &source, ONE_NODE)).await;
        cluster.create(with_group(pod_with_claim(name, "a", name))).await;
    }
    // A mounted ext4 grows only with CAP_SYS_RESOURCE, which many containers lack.
    let growing = LoopDevice::new();
    growing.enlarge(128);
    let btrfs = local(&format!("{}, fsType: btrfs", growing.path));
    cluster.create_all(&volume_with_claim("growing", &btrfs, ONE_NODE)).await;
    cluster.create(pod_with_claim("growing", "a", "growing")).await;
    cluster.until_output_has(&["why", "dir"], "does not exist on this node").await;
    std::fs::create_dir(&dir).expect("the agent has not made it");
    cluster.create(volume_reader("a")).await;
    shell(&cluster, "growing", "true").await;
    growing.enlarge(256);
    for name in ["dir", "growing"] {
        cluster.until_output_has(&["patch", "pv", name, "-p", "{spec: {capacity: {storage: 2Gi}}}"], "patched").await;
        let pending = r#"{"status": {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}}"#;
        cluster.client().patch_status(Kind::PersistentVolumeClaim, "default", name, pending).await.expect("patched");
        cluster.until_output_has(&["get", "pvc", name, "-o", "jsonpath={.status.capacity.storage}"], "2Gi").await;
    }
    assert_eq!(shell(&cluster, "growing", "echo $(($(stat -fc '%b * %S' /data) >> 20))").await, "256");
    for (name, group) in [("dir", "4321"), ("disk", "4321"), ("made", "0")] {
        assert_eq!(shell(&cluster, name, "echo kept > /data/file; stat -c %g /data/file").await, group, "{name}");
        assert_eq!(shell(&cluster, "reader-a", &format!("cat /data/*/volumes/*/{name}/file")).await, "kept");
        shell(&cluster, name, "chmod 600 /data/file").await;
        cluster.create(with_group(pod_with_claim("second", "a", name))).await;
        assert_eq!(shell(&cluster, "second", "stat -c %a /data/file").await, "600", "{name} is in use");

        cluster.delete_completely("second").await;
        cluster.delete_completely(name).await;
        cluster.create(pod_with_claim(name, "a", name)).await;
        assert_eq!(shell(&cluster, name, "cat /data/file").await, "kept", "{name}");
        cluster.delete_completely(name).await;
    }
    cluster.until_output_has(&["delete", "pvc", "dir"], "deleted").await;
    cluster.until_output_has(&["get", "pv", "dir"], "Failed").await;
    assert_eq!(std::fs::read_to_string(format!("{dir}/file")).expect("kept"), "kept\n");

    cluster.create_all(&volume_with_claim("raw", &local(&raw.path), &format!("{ONE_NODE}, volumeMode: Block"))).await;
    cluster.create(pod_with_claim("wrong", "a", "raw")).await;
    cluster.until_output_has(&["why", "wrong"], "has volumeMode Block, but is specified in volumeMounts").await;
    cluster.create(with_device(pod_with_claim("raw", "a", "raw"))).await;
    shell(&cluster, "raw", "test -b /dev/data && echo written > /dev/data").await;
    assert!(std::fs::read(&raw.path).expect("read").starts_with(b"written"));

    // A volume that no container uses blocks nothing. A debug container can still get one.
    let mut unused = pod_with_claim("unused", "a", "raw");
    unused.spec_mut().containers[0].volume_mounts.clear();
    let mut absent = pod_with_volume("unused", "a", "csi: {driver: absent}").spec().volumes[0].clone();
    absent.name = "absent".into();
    unused.spec_mut().volumes.push(absent);
    cluster.create(unused).await;
    let mut unused = cluster.until_phase("unused", "Running").await;
    let debug = serde_json::json!({"name": "debug", "image": "minipod.local/busybox", "imagePullPolicy": "Never",
        "command": ["head", "-1", "/dev/data"], "volumeDevices": [{"name": "data", "devicePath": "/dev/data"}]});
    unused.spec_mut().ephemeral_containers.push(serde_json::from_value(debug).expect("a container"));
    unused.metadata.get_or_insert_default().resource_version.clear();
    cluster.client().update_ephemeral_containers(unused).await.expect("added");
    cluster.until_output_has(&["logs", "unused", "-c", "debug"], "written").await;

    let template = format!("{{spec: {{{ONE_NODE}, resources: {{requests: {{storage: 1Gi}}}}}}}}");
    cluster.create(pod_with_volume("brief", "a", &format!("ephemeral: {{volumeClaimTemplate: {template}}}"))).await;
    shell(&cluster, "brief", "touch /data/file").await;
    cluster.until_output_has(&["get", "pvc", "brief-data"], "Bound").await;
    cluster.delete_completely("brief").await;
    wait::until("the claim to go with its pod", || async {
        match cluster.client().get::<PersistentVolumeClaim>("default", "brief-data").await {
            Err(error) if error.is_not_found() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    cluster.local.stop().expect("taken down");
}
