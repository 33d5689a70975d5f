//! Automatic image updates from Debian's registry, with real backups and an alert receiver.

use minipod_tests::alert_receiver::AlertReceiver;
use minipod_tests::app_registry::{push_version, start_with_registry};
use minipod_tests::cluster::{Cluster, example, text};
use minipod_tests::registry::Registry;

use super::output_of;

const APP: &str = "deployment/notes";
const READ_DATA: [&str; 5] = ["exec", APP, "--", "cat", "/data/versions"];
const BUDGET: &str = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: notes}, \
    spec: {minAvailable: 1, selector: {}}}";
const MOVE: &str = "{apiVersion: minipod.dev/v1, kind: VolumeMove, metadata: {name: notes}, spec: {claim: notes}}";

/// The example with short times. Each start appends its version to a file, and a bad one then exits.
fn manifest(registry: &Registry) -> String {
    let mut manifest = example("image-updates.yaml");
    for (original, replacement) in [
        ("docker.io/library/busybox", format!("{}/app", registry.host).as_str()),
        ("0 4 * * 0", "* * * * *"),
        ("min-age: 3d", "min-age: 0s"),
        ("trap exit", "echo $VERSION >>/data/versions; case $VERSION in bad*) exit 1;; esac; trap exit"),
    ] {
        assert!(manifest.contains(original), "the example lacks {original}");
        manifest = manifest.replace(original, replacement);
    }
    manifest
}

async fn assert_trial_cannot_be_disturbed(cluster: &Cluster) {
    let refusal = text(&cluster.minictl(&["scale", APP, "--replicas=0"]).stderr);
    assert!(refusal.contains("cannot change during the automatic update"), "{refusal}");

    cluster.create_all(MOVE).await;
    cluster.until_output_has(&["describe", "volumemove/notes"], "waits for the end of an automatic update").await;
    output_of(cluster, &["delete", "volumemove/notes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_waits_for_its_backup_reports_its_result_and_undoes_its_failure() {
    let (cluster, registry) = start_with_registry(Registry::at).await;
    let receiver = AlertReceiver::start().await;
    let url = receiver.url();
    output_of(&cluster, &["alerts", "add", "ops", &url, "--format=alertmanager", "--group-wait=1s", "--no-test"]);

    push_version(&registry, "app:stable", "one");
    cluster.create_all(&manifest(&registry)).await;
    cluster.until_output_has(&["why", APP], "blocked: the volumes of its app need a backup").await;

    let digest = push_version(&registry, "app:stable", "two");
    let directory = tempfile::tempdir().expect("a directory");
    output_of(&cluster, &["backup", "destination", "nas", &format!("--directory=a:{}", directory.path().display())]);
    cluster.until_output_has(&["events"], "ImageUpdateStarted").await;
    let alerts = receiver.until_transition("ImageUpdated", false).await;
    assert!(alerts.iter().any(|alert| alert.object == APP && alert.cause.contains(&digest[..19])), "{alerts:?}");
    assert_eq!(output_of(&cluster, &READ_DATA), "one\ntwo\n");

    // The node has pulled the image only by its digest.
    let tag = format!("{}/app:stable", registry.host);
    let archive = directory.path().join("app.tar");
    output_of(&cluster, &["image", "save", &tag, &format!("--output={}", archive.display())]);
    let saved = std::fs::read(&archive).expect("an archive");
    let saved = String::from_utf8_lossy(&saved);
    assert!(saved.contains(&format!("\"{tag}\"")) && saved.contains("VERSION=two"));
    std::fs::remove_file(archive).expect("removed");

    // The taint keeps the trial from going on.
    output_of(&cluster, &["taint", "node", "a", "b", "wait=yes:NoSchedule"]);
    push_version(&registry, "app:stable", "bad");
    cluster.until_output_has(&["why", APP], "clients wait until the new version is healthy").await;
    assert_trial_cannot_be_disturbed(&cluster).await;
    output_of(&cluster, &["taint", "node", "a", "b", "wait-"]);

    let alerts = receiver.until_transition("ImageUpdateFailed", false).await;
    assert!(alerts.iter().any(|alert| alert.cause.contains("back on its old version and data")), "{alerts:?}");
    assert_eq!(output_of(&cluster, &READ_DATA), "one\ntwo\ntwo\n");

    // The budget keeps the app open, so the next failure is held.
    cluster.create_all(BUDGET).await;
    push_version(&registry, "app:stable", "bad-again");
    cluster.until_output_has(&["why", APP], "to restore the earlier data").await;
    let why = output_of(&cluster, &["why", APP]);
    let advice = why.lines().find_map(|line| line.trim().strip_prefix("to restore the earlier data: minictl "));
    let restore: Vec<&str> = advice.expect(&why).split(' ').collect();
    assert!(why.contains("poddisruptionbudget/notes"), "{why}");
    cluster.until_output_has(&["problems"], restore[2]).await;

    output_of(&cluster, &["rollout", "pause", APP]);
    let refusal = text(&cluster.minictl(&restore).stderr);
    assert!(refusal.contains("would change the restored data, and it is paused"), "{refusal}");
    output_of(&cluster, &["rollout", "resume", APP]);

    output_of(&cluster, &["delete", "pdb", "notes"]);
    output_of(&cluster, &restore);
    cluster.until_output_has(&READ_DATA, "one\ntwo\ntwo\ntwo\n").await;
    cluster.until_output_has(&["describe", APP], "which was tried or skipped before").await;

    // The old version has not written to the data that was replaced.
    output_of(&cluster, &["volume", "undo", "notes"]);
    cluster.until_output_has(&READ_DATA, "bad-again\ntwo\n").await;
    assert!(output_of(&cluster, &READ_DATA).ends_with("bad-again\ntwo\n"));
    cluster.local.stop().expect("taken down");
}
