//! Tests CSI volumes with the test driver. Killing the driver, the agent and the machine is left to the chaos test f37.

use minipod_client::DeleteOptions;
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::Cluster;
use minipod_tests::storage::{DRIVER, Fault, TestDriver, pod_with_claim, pod_with_volume, shell};
use minipod_tests::{kernel, wait};

use super::{LoopDevice, with_device, with_group};

const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: sesame}}";

fn assert_has(calls: &[String], parts: &[&str]) {
    assert!(parts.iter().all(|part| calls.last().is_some_and(|call| call.contains(part))), "{parts:?}: {calls:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_is_staged_once_grows_and_moves_to_another_node() {
    let device = LoopDevice::new();
    let cluster = Cluster::start(&[("a", "1Gi"), ("b", "1Gi")]).await;
    let driver = TestDriver::install(&cluster).await;
    for node in ["a", "b"] {
        driver.start_on(&cluster, node).await;
    }
    cluster.until_output_has(&["get", "csinode", "a", "-o", "yaml"], "nodeID: id-of-a").await;
    cluster.until_output_has(&["get", "node", "a", "-o", "yaml"], &format!("{DRIVER}/rack: a")).await;
    cluster.create_all(SECRET).await;
    driver.create_volume(&cluster, "db", "nodeStageSecretRef: {name: login, namespace: default}", "").await;
    for name in ["first", "second"] {
        cluster.create(with_group(pod_with_claim(name, "a", "db"))).await;
        assert_eq!(shell(&cluster, name, "stat -c %g /data/kept").await, "4321");
    }
    assert_eq!(driver.calls("a stage db").len(), 1);
    assert_has(&driver.calls("a stage db"), &["sesame", r#""lun": "7""#]);
    assert_has(&driver.calls("a publish db"), &[r#"pod.name": "second""#, "vault", "expirationTimestamp"]);

    // The external resizer makes these two writes.
    driver.set(Fault::Fail, "before-expand", "db");
    cluster.until_output_has(&["patch", "pv", "db", "-p", "{spec: {capacity: {storage: 2Gi}}}"], "patched").await;
    let pending = r#"{"status": {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}}"#;
    cluster.client().patch_status(Kind::PersistentVolumeClaim, "default", "db", pending).await.expect("patched");
    cluster.until_output_has(&["get", "pvc", "db", "-o", "yaml"], "the test fails before-expand").await;
    driver.clear("before-expand", "db");

    let inline = format!("csi: {{driver: {DRIVER}, readOnly: true, nodePublishSecretRef: {{name: login}}}}");
    cluster.create(pod_with_volume("inline", "b", &inline)).await;
    assert!(shell(&cluster, "inline", "touch /data/file 2>&1; true").await.contains("Read-only"));
    assert_has(&driver.calls("b publish csi-"), &["sesame", r#"ephemeral": "true""#, "read_only: true"]);
    let attributes = format!("volumeAttributes: {{device: {}}}", device.path);
    driver.create_volume(&cluster, "raw", &attributes, "volumeMode: Block").await;
    cluster.create(with_device(pod_with_claim("raw", "b", "raw"))).await;
    shell(&cluster, "raw", "test -b /dev/data && echo written > /dev/data").await;
    assert!(std::fs::read(&device.path).expect("read").starts_with(b"written"));

    cluster.create(with_group(pod_with_claim("third", "b", "db"))).await;
    cluster.until_output_has(&["why", "third"], "Multi-Attach").await;
    cluster.until_output_has(&["get", "pvc", "db"], "2Gi").await;
    assert_has(&driver.calls("a expand db"), &["2147483648"]);
    cluster.delete_completely("first").await;
    assert!(driver.calls("a unstage db").is_empty());
    shell(&cluster, "second", "echo last > /data/word").await;
    cluster.delete_completely("second").await;
    assert_eq!(shell(&cluster, "third", "cat /data/word").await, "last");
    a_renewal_reports_its_failure_and_gives_new_files_to_the_group(&cluster, &driver).await;
    for name in ["third", "inline", "raw"] {
        cluster.delete_completely(name).await;
    }
    driver.until_all_free(&cluster).await;
    cluster.local.stop().expect("taken down");
}

/// Updating the PVC makes the node check the volume immediately instead of after a minute.
async fn a_renewal_reports_its_failure_and_gives_new_files_to_the_group(cluster: &Cluster, driver: &TestDriver) {
    driver.set(Fault::Fail, "before-publish", "db");
    cluster
        .until_output_has(&["patch", "csidriver", DRIVER, "-p", "{spec: {requiresRepublish: true}}"], "patched")
        .await;
    shell(cluster, "third", "cd /data; touch renewed; chgrp 0 renewed; chmod 600 renewed word").await;
    cluster.until_output_has(&["label", "pvc", "db", "first=check"], "db").await;
    cluster.until_output_has(&["events", "--for", "pod/third"], "the test fails before-publish").await;
    driver.clear("before-publish", "db");
    cluster.until_output_has(&["label", "pvc", "db", "second=check"], "db").await;
    let mode = shell(cluster, "third", "cd /data; test $(stat -c %g:%a renewed) = 4321:660 && stat -c %a word").await;
    assert_eq!(mode, "600", "a file of the running pod keeps its mode");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_hung_or_misbehaving_driver_blocks_only_its_pod() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let driver = TestDriver::install(&cluster).await;
    let points = ["before-register", "before-info", "before-capabilities"];
    points.iter().for_each(|point| driver.set(Fault::Fail, point, "a"));
    driver.set(Fault::Hang, "after-stage", "hangs");
    driver.start_on(&cluster, "a").await;
    for name in ["hangs", "fails"] {
        driver.create_volume(&cluster, name, "", "").await;
    }
    cluster.create(pod_with_claim("hangs", "a", "hangs")).await;
    for point in points {
        driver.until_reached(point, "a").await;
        driver.clear(point, "a");
    }
    driver.until_reached("after-stage", "hangs").await;

    let fail_in_turn = async |points: [&str; 2]| {
        for point in points {
            cluster.until_output_has(&["why", "fails"], &format!("the test fails {point}")).await;
            driver.clear(point, "fails");
        }
    };
    let of_mount = ["before-stage", "after-publish"];
    let of_unmount = ["before-unpublish", "after-unstage"];
    of_mount.iter().chain(&of_unmount).for_each(|point| driver.set(Fault::Fail, point, "fails"));
    cluster.create(pod_with_claim("fails", "a", "fails")).await;
    fail_in_turn(of_mount).await;
    assert_eq!(shell(&cluster, "fails", "cat /data/kept").await, "fails");

    // An administrator unmounts the volume. The next container must not get the empty mount point.
    let uid = cluster.pod("fails").await.expect("the pod").uid().to_owned();
    let data_dir = cluster.local.names().node_data_dir(0);
    nix::mount::umount(&data_dir.join("pods").join(&uid).join("volumes/data")).expect("unmounted");
    shell(&cluster, "fails", "touch /first-run").await;
    kernel::kill(kernel::containers(&uid)["app"].pid);
    assert_eq!(shell(&cluster, "fails", "test ! -e /first-run && ls /data").await, "kept");
    tokio::join!(cluster.delete_completely("fails"), fail_in_turn(of_unmount));

    // A volume that the driver has refused needs no call to be released.
    driver.set(Fault::Fail, "before-stage", "fails");
    driver.set(Fault::Fail, "before-unpublish", "fails");
    cluster.create(pod_with_claim("refused", "a", "fails")).await;
    driver.until_reached("before-stage", "fails").await;
    cluster.delete_completely("refused").await;

    // The pod is deleted during a call. The driver finishes the mount, and then only pretends to undo it.
    std::fs::write(driver.path("lie-hangs"), "").expect("written");
    let pod = cluster.pod("hangs").await.expect("the pod");
    cluster.client().delete::<Pod>("default", "hangs", &DeleteOptions::default()).await.expect("deleted");
    driver.clear("after-stage", "hangs");
    cluster.until_output_has(&["why", "hangs"], "is still a mount point").await;
    std::fs::remove_file(driver.path("lie-hangs")).expect("removed");
    cluster.assert_no_pod_leftovers(&pod).await;
    driver.until_all_free(&cluster).await;

    // The agent refuses a driver whose topology contradicts the node's labels, and gives it the reason.
    cluster.until_output_has(&["label", "node", "a", "--overwrite", &format!("{DRIVER}/rack=other")], "a").await;
    driver.kill_on(&cluster, "a").await;
    wait::until_true("the refusal", || !driver.calls("topology value collision").is_empty()).await;
    cluster.local.stop().expect("taken down");
}
