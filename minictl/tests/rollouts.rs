//! Tests of inspecting and undoing a guarded rollout (one that rolls back on failure), against a fake API server. Its
//! *sources* are the ConfigMaps and Secrets that are versioned with the pod template.

use minipod_client::fake::Fake;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde_json::{Value as Json, json};

use crate::support::*;

fn put(fake: &Fake, kind: Kind, mut json: Json) -> i64 {
    (json["apiVersion"], json["kind"]) = (kind.api_version().into(), kind.name().into());
    json["metadata"]["namespace"] = "default".into();
    fake.put(Object::from_json(kind, json).expect("an object"))
}

fn template(image: &str) -> Json {
    json!({"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

/// Stores a Deployment whose revision 3 is in this phase. Revision 1 is the last good one.
fn put_deployment(fake: &Fake, image: &str, phase: &str, settled: (&str, i64)) {
    let record = json!({"phase": phase, "set": "a-3", "stable": "a-1"}).to_string();
    let annotations = json!({
        "minipod.dev/release": "Guarded", "minipod.dev/release-record": record,
    });

    let conditions = json!([
        {"type": "Released", "reason": phase, "message": "it exits\u{1b}"},
        {"type": "SourcesSettled", "status": settled.0, "message": format!("ConfigMap/m={}", settled.1)},
    ]);
    let status = json!({
        "observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1, "conditions": conditions,
    });

    let metadata = json!({"name": "a", "uid": "u", "generation": 1, "annotations": annotations});
    let spec = json!({"replicas": 1, "template": template(image)});
    put(fake, Kind::Deployment, json!({"metadata": metadata, "spec": spec, "status": status}));
}

fn put_set(fake: &Fake, revision: u32, image: &str, suffix: &str) {
    let annotations = json!({
        "deployment.kubernetes.io/revision": revision.to_string(),
        "minipod.dev/sources": format!("ConfigMap/m={suffix}"),
    });
    let uid = fake.stored(Kind::Deployment, "default/a").expect("the Deployment").meta().uid.clone();
    let owners = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "a", "uid": uid}]);
    let metadata = json!({"name": format!("a-{revision}"), "annotations": annotations, "ownerReferences": owners});
    put(fake, Kind::ReplicaSet, json!({"metadata": metadata, "spec": {"template": template(image)}}));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_is_about_the_present_sources() {
    let fake = fake().await;
    let older = put(&fake, Kind::ConfigMap, json!({"metadata": {"name": "m"}}));
    let present = put(&fake, Kind::ConfigMap, json!({"metadata": {"name": "m"}, "data": {"a": "b"}}));
    for (phase, settled, succeeds, part) in [
        ("Released", ("True", present), true, "successfully rolled out"),
        ("Released", ("True", older), true, "has not seen the last change"),
        ("RolledBack", ("True", older), true, "has not seen the last change"),
        ("RolledBack", ("False", present), true, "waits a moment"),
        ("Watching", ("True", present), true, "still watches"),
        ("RolledBack", ("True", present), false, "is not rolled out: it exits"),
    ] {
        put_deployment(&fake, "new", phase, settled);
        let ran = minictl(&fake, &["rollout", "status", "deployment/a", "--watch=false"]).await;
        let said = ran.stdout + &ran.stderr;
        assert!(said.contains(part) && !said.contains('\u{1b}'), "{phase} {settled:?}: {said}");
        assert_eq!(ran.code, Some(i32::from(!succeeds)), "{phase} {settled:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_names_the_last_good_revision_and_the_changed_sources() {
    let fake = fake().await;
    put_deployment(&fake, "worse", "RolledBack", ("True", 1));
    for (revision, image, suffix) in [(1, "good", "old"), (2, "bad", "old"), (3, "worse", "new")] {
        put_set(&fake, revision, image, suffix);
    }
    let history = minictl(&fake, &["rollout", "history", "deployment/a"]).await;
    let words = ok(&history).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("1 good <none> LastGood <none> 2") && words.ends_with("RolledBack ConfigMap/m"), "{words}");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_points_to_the_retained_log_of_the_pod_that_failed_a_rollout() {
    let fake = fake().await;
    fake.log(&format!("default/a-3-x/{}", minipod_proto::guarded_rollouts::LAST_LINES), "panic\n");
    let record = json!({"phase": "RolledBack", "failedPod": {"name": "a-3-x", "container": "c"}}).to_string();
    let annotations = json!({
        "minipod.dev/release": "Guarded", "minipod.dev/release-record": record,
    });

    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "a"}}, "template": template("i")});
    put(&fake, Kind::Deployment, json!({"metadata": {"name": "a", "annotations": annotations}, "spec": spec}));
    let ran = minictl(&fake, &["why", "deploy/a"]).await;
    let is_command = |line: &str| line.contains("minictl logs a-3-x -c c ") && line.ends_with(" --gone");
    assert!(ran.stdout.contains("| panic") && ran.stdout.lines().any(is_command), "{}{}", ran.stdout, ran.stderr);

    let without_lines = crate::support::fake().await;
    without_lines.put(fake.stored(Kind::Deployment, "default/a").expect("the Deployment"));
    let ran = minictl(&without_lines, &["why", "deploy/a"]).await;
    assert!(ran.stdout.lines().any(is_command), "{}{}", ran.stdout, ran.stderr);
}
