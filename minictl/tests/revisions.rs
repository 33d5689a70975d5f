//! Tests of the commands that read a guarded Deployment's revisions, against a fake API server: `rollout`, `why`,
//! `describe` and `backup restore`.

use minipod_api_types::image_pins::{ImagePin, ImagePins};
use minipod_api_types::revision_record::{DESIRED, NUMBER, PINS, RevisionRequest, SERVED};
use minipod_api_types::rollout_sources::{COPIES, COPY_OF, COPY_OF_VERSION, SourceTable};
use minipod_client::fake::Fake;
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_proto::Kind;
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::guarded_rollouts::{GUARDED, RECORD, RELEASE};
use minipod_proto::v1::{BackupObject, BackupSummary, Object};
use serde_json::{Value as Json, json};

use crate::support::*;

fn digest(number: u8) -> String {
    format!("sha256:{}", number.to_string().repeat(64))
}

fn pins(number: u8) -> ImagePins {
    ImagePins([("app:1".to_owned(), ImagePin::of_digest(&digest(number)))].into())
}

fn object(kind: Kind, name: &str, mut json: Json) -> Object {
    let namespace = if kind.namespaced() { "default" } else { "" };
    let metadata = json!({"name": name, "namespace": namespace, "uid": name});
    json_patch::merge(&mut json, &json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata}));
    Object::from_json(kind, json).expect("an object")
}

fn patch(object: &mut Object, patch: &Json) {
    let mut json = object.to_json();
    json_patch::merge(&mut json, patch);
    *object = Object::from_json(object.kind_of().expect("a kind"), json).expect("an object");
}

fn owned_by(kind: &str, name: &str) -> Json {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true}])
}

fn template(version: &str) -> Json {
    let labels = json!({"app": "a", "version": version});
    json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "app:1"}]}})
}

/// It has no replicas, so that a restore waits for no pod.
fn deployment(name: &str, version: &str, verdict: &Json) -> Object {
    let annotations = json!({RELEASE: GUARDED, RECORD: verdict.to_string(), DESIRED: "{}"});
    let spec = json!({"replicas": 0, "selector": {"matchLabels": {"app": "a"}}, "template": template(version)});
    object(Kind::Deployment, name, json!({"metadata": {"annotations": annotations}, "spec": spec}))
}

/// A revision that has served, with the digest of its number.
fn set(owner: &str, number: u8, version: &str, copies: &str) -> Object {
    let annotations =
        json!({NUMBER: number.to_string(), COPIES: copies, SERVED: "true", PINS: json!(pins(number)).to_string()});
    let metadata = json!({"annotations": annotations, "ownerReferences": owned_by("Deployment", owner)});

    let mut template = template(version);
    template["metadata"]["labels"]["pod-template-hash"] = "hash".into();
    object(
        Kind::ReplicaSet,
        &format!("{owner}-{number}"),
        json!({"metadata": metadata, "spec": {"template": template}}),
    )
}

/// The source `m`, its copy `m-new`, and the copy `m-old` of an earlier content. The values are valid base64.
fn source(kind: Kind) -> [Object; 3] {
    let annotations = json!({COPY_OF: "m", COPY_OF_VERSION: "m/7"});
    let of_copy = json!({"annotations": annotations, "ownerReferences": owned_by("ReplicaSet", "a-1")});
    [
        object(kind, "m", json!({"data": {"key": "late"}})),
        object(kind, "m-new", json!({"metadata": of_copy, "data": {"key": "late"}})),
        object(kind, "m-old", json!({"metadata": of_copy, "data": {"key": "good"}})),
    ]
}

/// Makes a ReplicaSet pin a loaded version.
fn pin_load(set: &mut Object, number: u8) {
    let pins = json!({"app:1": {"ids": {"": digest(number)}}});
    patch(set, &json!({"metadata": {"annotations": {PINS: pins.to_string()}}}));
}

/// The tag's last load is version 2, and the cluster still has version 1.
fn load_twice(fake: &Fake) {
    let mut image = ClusterImage::new("app:1");
    for number in [1, 2] {
        let nodes = vec!["node-a".to_owned()];
        image.status.versions.push(ImageVersion {
            id: digest(number),
            current: number == 2,
            nodes,
            ..Default::default()
        });
    }
    fake.put(image.to_object());
}

fn stored(fake: &Fake, kind: Kind, name: &str) -> Object {
    fake.stored(kind, &format!("default/{name}")).expect(name)
}

/// A Deployment's template and request.
fn wanted(fake: &Fake, name: &str) -> (Json, Option<RevisionRequest>) {
    let deployment = stored(fake, Kind::Deployment, name);
    (
        deployment.to_json()["spec"]["template"].take(),
        RevisionRequest::read(deployment.meta()).expect("a readable request"),
    )
}

async fn run(fake: &Fake, words: &str) -> CommandOutput {
    minictl(fake, &Vec::from_iter(words.split(' '))).await
}

/// Revision 3 has never served, and revision 4 differs from revision 2 in its Secret.
async fn with_history() -> Fake {
    let fake = fake().await;
    let mut unproved = set("a", 3, "v3", "Secret/m=old");
    patch(&mut unproved, &json!({"metadata": {"annotations": {SERVED: "false"}}}));

    fake.put(deployment("a", "v2", &json!({"phase": "Released", "set": "a-4", "stable": "a-4"})));
    let sets =
        [set("a", 1, "v1", "Secret/m=old"), set("a", 2, "v2", "Secret/m=old"), set("a", 4, "v2", "Secret/m=new")];
    for object in sets.into_iter().chain([unproved]).chain(source(Kind::Secret)) {
        fake.put(object);
    }
    fake
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_requests_the_previous_revision_that_served() {
    let fake = with_history().await;
    let history = run(&fake, "rollout history deploy/a").await;
    let words = Vec::from_iter(ok(&history).split_whitespace()).join(" ");
    assert!(
        words.contains("2 app:1@222222222222 <none> Served Image/app:1 3 app:1@333333333333 <none> <none>"),
        "{words}"
    );
    assert!(words.ends_with("Released Secret/m,Image/app:1"), "{words}");

    let undone = run(&fake, "rollout undo deploy/a").await;
    assert_eq!(ok(&undone), "deployment/a rolled back to revision 2\n");
    assert!(undone.stderr.contains("the earlier content of Secret/m"), "{}", undone.stderr);
    assert_eq!(wanted(&fake, "a"), (template("v2"), Some(RevisionRequest::Revision("a-2".into()))));
    assert!(ok(&run(&fake, "rollout status deploy/a --watch=false").await).contains("has not seen the last change"));

    // An edit that has no revision yet is the one to take back.
    fake.put(deployment("a", "v5", &json!({"phase": "Released", "set": "a-4", "stable": "a-4"})));
    assert_eq!(ok(&run(&fake, "rollout undo deploy/a").await), "deployment/a rolled back to revision 4\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_refuses_a_revision_that_cannot_return_exactly() {
    let fake = with_history().await;
    fake.remove(Kind::Secret, "default/m-old");
    let refused = run(&fake, "rollout undo deploy/a").await;
    assert!(refused.code == Some(1) && refused.stderr.contains("Secret/m was deleted"), "{}", refused.stderr);
    assert_eq!(wanted(&fake, "a").1, None);

    let forced = run(&fake, "rollout undo deploy/a --to-revision 2").await;
    assert!(forced.code == Some(0) && forced.stderr.contains("does not return exactly"), "{}", forced.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_why_and_describe_say_what_a_rollout_waits_for() {
    let fake = fake().await;
    for (verdict, part) in [
        (json!({"waitsFor": {"kind": "Pull"}}), "the nodes are pulling"),
        (json!({"waitsFor": {"kind": "Observation", "untilMs": 61_000}}), "period ends at 1970-01-01T00:01:01Z"),
        (json!({"waitsFor": {"kind": "Acknowledgement", "node": "far"}}), "node far has yet to confirm"),
        (json!({"phase": "RolledBack", "retryAtMs": 10_000}), "at 1970-01-01T00:00:10Z"),
        (json!({"noWayBack": "a copy\u{1b} is gone"}), r": a copy\u{1b} is gone"),
    ] {
        fake.put(deployment("a", "v1", &verdict));
        for command in ["rollout status deploy/a --watch=false", "why deploy/a", "describe deploy/a"] {
            let ran = run(&fake, command).await;
            let said = Vec::from_iter(ran.stdout.split_whitespace().chain(ran.stderr.split_whitespace())).join(" ");
            assert!(said.contains(part) && !said.contains('\u{1b}'), "{command}: {said}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn why_names_a_load_and_a_config_map_that_are_not_running() {
    let fake = fake().await;
    load_twice(&fake);
    fake.put(deployment("a", "v1", &json!({"phase": "Released", "set": "a-1", "stable": "a-1"})));
    for object in source(Kind::ConfigMap) {
        fake.put(object);
    }

    for (load, copies, is_outdated) in [(1, "ConfigMap/m=old", true), (2, "ConfigMap/m=new", false)] {
        let mut serving = set("a", 1, "v1", copies);
        pin_load(&mut serving, load);
        fake.put(serving);

        let why = run(&fake, "why deploy/a").await.stdout;
        for part in ["app:1 (222222222222) is not running", "ConfigMap/m is not running"] {
            assert_eq!(why.contains(part), is_outdated, "{why}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn why_points_only_to_copies_and_logs_that_exist() {
    let fake = with_history().await;
    let pod = json!({"name": "a-4-x", "container": "c"});
    let mut verdict = json!({"phase": "RolledBack", "set": "a-4", "stable": "a-2", "failedPod": pod});

    verdict["causeKind"] = "Crashed".into();
    fake.put(deployment("a", "v2", &verdict));
    let why = run(&fake, "why deploy/a").await.stdout;
    assert!(why.contains("Secret/m-old") && why.contains("--gone"), "{why}");

    verdict["causeKind"] = "Misconfigured".into();
    verdict["noWayBack"] = "its copy of Secret/m was deleted".into();
    fake.put(deployment("a", "v2", &verdict));
    fake.remove(Kind::Secret, "default/m-old");
    let why = run(&fake, "why deploy/a").await.stdout;
    assert!(!why.contains("Secret/m-old") && !why.contains("--gone"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_names_an_image_that_was_loaded_after_the_failure() {
    let fake = fake().await;
    let mut failed = set("a", 2, "v2", "");
    patch(&mut failed, &json!({"metadata": {"annotations": {PINS: null}}}));
    fake.put(failed);
    fake.put(deployment("a", "v2", &json!({"phase": "RolledBack", "set": "a-2", "causeKind": "ImageRejected"})));

    let line = "app:1 has been loaded since, but is not running";
    assert!(!run(&fake, "why deploy/a").await.stdout.contains(line));

    load_twice(&fake);
    let why = run(&fake, "why deploy/a").await.stdout;
    assert!(why.contains(line), "{why}");
}

async fn restore(saved: &[Object]) -> Fake {
    let fake = fake().await;
    fake.put_image_tag("app:1", &digest(9));
    load_twice(&fake);

    fake.put(object(Kind::BackupDestination, "nas", json!({"spec": {"directory": {"node": "node-a", "path": "/b"}}})));
    let lines = saved.iter().map(|object| BackupObject { json: object.to_json().to_string(), ..Default::default() });
    fake.put_backup(BackupSummary { name: "first".into(), ..Default::default() }, lines.collect());

    ok(&run(&fake, "backup restore latest").await);
    fake
}

/// A Deployment whose rollout from revision 1 to revision 2 is in this phase, and its two ReplicaSets.
fn rollout(name: &str, phase: &str, has_claim: bool) -> Vec<Object> {
    let stable = if phase == "Released" { 2 } else { 1 };
    let verdict = json!({"phase": phase, "set": format!("{name}-2"), "stable": format!("{name}-{stable}")});
    let mut objects = vec![
        deployment(name, "v2", &verdict),
        set(name, 1, "v1", "ConfigMap/m=old,Secret/m=old"),
        set(name, 2, "v2", "ConfigMap/m=new,Secret/m=new"),
    ];

    if has_claim {
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        for object in &mut objects {
            patch(object, &json!({"spec": {"template": {"spec": {"volumes": volumes}}}}));
        }
    }
    objects
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_gives_each_deployment_its_own_revision_of_shared_sources() {
    let cases = [
        ("passed", "Released", false, 2),
        ("back", "RolledBack", false, 1),
        ("waiting", "Waiting", false, 1),
        ("unproved", "Watching", false, 1),
        ("migrating", "Watching", true, 2),
        ("held", "Held", true, 2),
    ];
    let mut saved = [source(Kind::ConfigMap), source(Kind::Secret)].concat();
    saved.extend(cases.into_iter().flat_map(|(name, phase, has_claim, _)| rollout(name, phase, has_claim)));
    let fake = restore(&saved).await;

    for (name, _, _, number) in cases {
        let copies = SourceTable::parse(if number == 1 { "ConfigMap/m=old,Secret/m=old" } else { "" });
        let (template, request) = wanted(&fake, name);
        assert_eq!(template["metadata"]["labels"], json!({"app": "a", "version": format!("v{number}")}), "{name}");
        assert_eq!(request, Some(RevisionRequest::Content { copies, pins: pins(number) }), "{name}");
    }

    for kind in [Kind::ConfigMap, Kind::Secret] {
        let [original, copy] = ["m", "m-old"].map(|name| stored(&fake, kind, name));
        assert_eq!([&original, &copy].map(|source| source.to_json()["data"]["key"].take()), ["late", "good"]);
        assert_eq!(copy.meta().annotations[COPY_OF_VERSION], format!("{}/7", original.meta().uid));
        assert!(copy.meta().owner_references.is_empty() && fake.stored(kind, "default/m-new").is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_an_older_backup_pins_the_digest_that_its_pods_ran() {
    let mut saved = rollout("a", "Released", true);
    patch(&mut saved[2], &json!({"metadata": {"annotations": {PINS: null, SERVED: null}}}));

    let mut pod = template("v2");
    pod["metadata"]["ownerReferences"] = owned_by("ReplicaSet", "a-2");
    let status = json!({"name": "c", "imageID": format!("app@{}", digest(5)), "state": {"running": {}}});
    pod["status"] = json!({"phase": "Running", "containerStatuses": [status]});
    saved.push(object(Kind::Pod, "a-2-x", pod));

    assert_eq!(wanted(&restore(&saved).await, "a").1, Some(RevisionRequest::for_pins(pins(5))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_version_of_a_tag_that_was_loaded_again() {
    // The cluster lacks version 3.
    for (load, has_claim, pinned_in) in [(1, true, "request"), (3, true, "template"), (3, false, "neither")] {
        let mut saved = rollout("a", "RolledBack", has_claim);
        pin_load(&mut saved[1], load);
        saved.extend(source(Kind::ConfigMap));
        let fake = restore(&saved).await;

        let (template, request) = wanted(&fake, "a");
        for (place, json) in [("template", template), ("request", json!(request))] {
            assert_eq!(json.to_string().contains(&digest(load)), place == pinned_in, "{load}: {json}");
        }

        let original = stored(&fake, Kind::ConfigMap, "m").to_json();
        assert_eq!(original["data"]["key"], "late");
    }
}
