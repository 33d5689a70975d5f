//! Tests that a PVC whose data directory is gone becomes `Lost`, and that its pod does not get an empty directory
//! instead. A retained directory outlives its PVC.

use minipod_proto::claims::Directory;
use minipod_proto::manifest;
use minipod_proto::v1::{Object, PersistentVolumeClaim, Pod};
use minipod_tests::cluster::{Cluster, example, text};
use minipod_tests::wait;

async fn until_claim(
    cluster: &Cluster,
    what: &str,
    holds: fn(&PersistentVolumeClaim) -> bool,
) -> PersistentVolumeClaim {
    wait::until(what, || async {
        let claim = cluster.client().get::<PersistentVolumeClaim>("default", "visits").await;
        let claim = claim.map_err(|error| error.to_string())?;
        if holds(&claim) { Ok(claim) } else { Err(format!("{claim:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_waits_for_a_lost_directory_and_resumes_with_its_data() {
    let mut cluster = Cluster::start(&[("node-a", "1Gi")]).await;
    let objects = manifest::parse(&example("persistent-data.yaml")).expect("a good manifest");
    let [claim, visits]: [Object; 2] = objects.try_into().expect("claim and pod");
    let visits = Pod::try_from(visits).expect("a pod");
    cluster.client().create_object(claim, false).await.expect("the claim is created");
    cluster.create(visits.clone()).await;
    cluster.until_output_has(&["logs", "visits"], "start 1").await;
    let bound = until_claim(&cluster, "the path", |claim| matches!(claim.directory(), Directory::At(_))).await;
    let Directory::At(path) = bound.directory() else { unreachable!() };
    cluster.until_output_has(&["describe", "pvc", "visits"], &format!("Directory:         {path}\n")).await;
    cluster.delete_completely("visits").await;

    // The directory disappears, and the Node object stays. The pod is usually bound before the cluster notices.
    let aside = std::path::Path::new(path).with_file_name(".aside");
    std::fs::rename(path, &aside).expect("moved away");
    cluster.create(visits).await;
    wait::until("the pod to wait for its data", || async {
        let said = text(&cluster.minictl(&["why", "visits"]).stdout);
        if said.to_lowercase().contains("is lost") { Ok(()) } else { Err(said) }
    })
    .await;
    cluster.local.restart("node-a").expect("restarted");
    until_claim(&cluster, "the loss", PersistentVolumeClaim::is_lost).await;
    let why = cluster.until_output_has(&["why", "visits"], "can the disk of node-a come back?").await;
    assert!(why.contains(path) && !why.contains("affinity"), "{why}");
    cluster.until_output_has(&["describe", "pvc", "visits"], "ClaimLost").await;
    assert!(!std::path::Path::new(path).exists(), "the agent has made an empty directory");

    std::fs::rename(&aside, path).expect("moved back");
    until_claim(&cluster, "the return", |claim| !claim.is_lost()).await;
    cluster.until_output_has(&["logs", "visits"], "start 2").await;
    cluster.delete_completely("visits").await;

    let volume = bound.own_volume_name();
    let retain = "{spec: {persistentVolumeReclaimPolicy: Retain}}";
    cluster.until_output_has(&["patch", "pv", &volume, "-p", retain], "patched").await;
    cluster.until_output_has(&["delete", "pvc", "visits"], "deleted").await;
    cluster.until_output_has(&["get", "pv", &volume], "Released").await;
    assert_ne!(std::fs::read_dir(path).expect("the retained directory").count(), 0);
    cluster.local.stop().expect("taken down");
}
