//! Tests the write throttle, which delays controller writes that have no effect, by running the controllers against
//! webhooks that undo their writes.

use minipod_proto::{Kind, v1::Object};
use serde_json::{Value as Json, json};

use crate::fake::{Cluster, TEMPLATE};

/// A cluster with one workload, and a webhook that changes the JSON of each object of a kind. The webhook also puts
/// a new number into an annotation, so that no write leaves an object unchanged.
fn cluster(workload: &str, fields: &str, hooked: Kind, change: fn(&mut Json)) -> Cluster {
    let mut calls = 0;
    let webhook = move |object: &mut Object| {
        if object.kind_of() == Some(hooked) {
            calls += 1;
            let mut json = object.to_json();
            json["metadata"]["annotations"]["calls"] = calls.to_string().into();
            change(&mut json);
            *object = Object::from_json(hooked, json).expect("an object");
        }
    };

    let service = "kind: Service\nmetadata: {name: s}\nspec: {selector: {app: a}, ports: [{port: 80}]}";
    let spec = match workload {
        "CronJob" => format!("schedule: '* * * * *', {fields} jobTemplate: {{spec: {{{TEMPLATE}}}}}"),
        _ => format!("{fields} {TEMPLATE}"),
    };

    let node = "kind: Node\nmetadata: {name: n}";
    let workload = format!("kind: {workload}\nmetadata: {{name: a}}\nspec: {{{spec}}}");
    Cluster::with_webhook(&[node, service, &workload].join("\n---\n"), Some(Box::new(webhook)))
}

fn relabel(json: &mut Json) {
    json["metadata"]["labels"] = json!({"app": "other"});
}

fn disown(json: &mut Json) {
    json["metadata"]["ownerReferences"] = json!([]);
}

fn give_away(json: &mut Json) {
    json["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "example.com/v1", "kind": "Other", "name": "o", "uid": "o", "controller": true}]);
}

fn rename(json: &mut Json) {
    json["metadata"]["name"] = format!("n{}", json["metadata"]["annotations"]["calls"]).replace('"', "").into();
}

fn change_revision(json: &mut Json) {
    json["metadata"]["labels"]["controller-revision-hash"] = "other".into();
}

#[test]
fn only_one_object_is_created_that_its_controller_cannot_count() {
    let indexed = "completions: 9, parallelism: 9, completionMode: Indexed,";
    for (workload, fields, hooked, change, part) in [
        ("ReplicaSet", "replicas: 50,", Kind::Pod, relabel as fn(&mut Json), "labels app=a"),
        ("ReplicaSet", "replicas: 50,", Kind::Pod, give_away, "ownerReferences"),
        ("Deployment", "", Kind::ReplicaSet, relabel, "labels app=a"),
        ("Deployment", "", Kind::ReplicaSet, rename, "name"),
        ("StatefulSet", "", Kind::Pod, rename, "name"),
        ("StatefulSet", "", Kind::Pod, change_revision, "label controller-revision-hash"),
        ("StatefulSet", "", Kind::ControllerRevision, give_away, "ownerReferences"),
        ("DaemonSet", "", Kind::Pod, change_revision, "label controller-revision-hash"),
        ("DaemonSet", "", Kind::Pod, |json| json["spec"]["nodeName"] = "other".into(), "node"),
        ("Job", "parallelism: 9,", Kind::Pod, relabel, "labels app=a"),
        ("Job", indexed, Kind::Pod, |json| json["metadata"]["annotations"] = json!({}), "annotation"),
        ("CronJob", "", Kind::Job, disown, "ownerReferences"),
        ("ReplicaSet", "", Kind::EndpointSlice, disown, "ownerReferences"),
        ("ReplicaSet", "", Kind::EndpointSlice, relabel, "label endpointslice.kubernetes.io/managed-by"),
    ] {
        let mut cluster = cluster(workload, fields, hooked, change);
        for _ in 0..10 {
            cluster.pass(60);
        }
        assert_eq!(cluster.created(hooked), 1, "{workload} {hooked} {part}");
        let warning = format!("a mutating webhook or policy changes the {part}");
        assert!(cluster.warnings.iter().any(|it| it.contains(&warning)), "{workload}: {:?}", cluster.warnings);
    }
}

#[test]
fn a_workload_goes_on_when_the_webhook_is_gone() {
    let mut cluster = cluster("ReplicaSet", "replicas: 50,", Kind::Pod, relabel);
    assert_eq!(cluster.pass(60).column("ReplicaSet", "/status/conditions/0/type"), "ReplicaFailure");
    cluster.webhook = None;
    assert_eq!(cluster.pass(20).column("ReplicaSet", "/status/replicas"), "50");
}

#[test]
fn a_workload_works_with_objects_that_it_can_still_count() {
    let change_template = |json: &mut Json| json["spec"]["template"]["metadata"]["annotations"] = json!({"a": "b"});
    let change_data = |json: &mut Json| json["data"]["spec"]["template"] = json!({});
    for (workload, hooked, change, want) in [
        ("Deployment", Kind::ReplicaSet, change_template as fn(&mut Json), 2),
        ("Deployment", Kind::ReplicaSet, disown, 2),
        ("StatefulSet", Kind::ControllerRevision, change_data, 2),
        ("DaemonSet", Kind::ControllerRevision, change_data, 2),
    ] {
        let mut cluster = cluster(workload, "", hooked, change);
        let image = "spec: {template: {spec: {containers: [{name: c, image: new}]}}}";
        cluster.set_phase("", "Ready").patch(&format!("{workload} a"), image).set_phase("", "Ready").pass(60);
        let images = cluster.column("Pod", "/spec/containers/0/image");
        assert_eq!((cluster.created(hooked), images.as_str()), (want, "new"), "{workload} {hooked}");
    }
}

#[test]
fn a_cron_job_starts_one_job_for_each_time_even_without_its_annotation() {
    let strip = |json: &mut Json| json["metadata"]["annotations"] = json!({});
    let mut cluster = cluster("CronJob", "successfulJobsHistoryLimit: 0,", Kind::Job, strip);
    for _ in 0..20 {
        cluster.pass(60).set_phase("", "Succeeded").pass(0);
    }
    assert_eq!((cluster.created(Kind::Job), cluster.warnings.len()), (20, 0));
}

#[test]
fn writes_without_effect_back_off() {
    let gone_owner = |json: &mut Json| {
        json["metadata"]["ownerReferences"] = json!([{"apiVersion": "v1", "kind": "Pod", "name": "x", "uid": "x"}]);
    };
    for (workload, hooked, change, warning) in [
        (
            "Deployment",
            Kind::ReplicaSet,
            (|json| json["spec"]["replicas"] = 0.into()) as fn(&mut Json),
            "spec.replicas",
        ),
        ("Deployment", Kind::Deployment, |json| json["status"] = json!({}), "status."),
        ("Job", Kind::Job, |json| json["status"] = json!({}), "status."),
        ("ReplicaSet", Kind::EndpointSlice, |json| json["ports"] = json!([{"port": 1}]), "ports"),
        ("ReplicaSet", Kind::Endpoints, |json| json["metadata"]["labels"]["a"] = "b".into(), "metadata.labels.a"),
        ("ReplicaSet", Kind::Endpoints, gone_owner, "creates endpoints again and again"),
    ] {
        let mut cluster = cluster(workload, "", hooked, change);
        cluster.set_phase("", "Ready");
        let mut writes_after = |seconds: i64| {
            (0..seconds / 5).for_each(|_| _ = cluster.pass(5));
            cluster.writes()
        };
        let early = writes_after(3_600);
        let late = writes_after(3_600) - early;
        assert!(early < 200 && (1..=10).contains(&late), "{hooked} {warning}: {early} and {late} writes");
        assert!(cluster.warnings.iter().any(|it| it.contains(warning)), "{hooked}: {:?}", cluster.warnings);
    }
}

#[test]
fn a_new_change_passes_while_another_is_held_back() {
    let mut cluster =
        cluster("ReplicaSet", "", Kind::EndpointSlice, |json| json["metadata"]["labels"]["a"] = "b".into());
    for _ in 0..20 {
        cluster.pass(30);
    }

    assert!(cluster.warnings.iter().any(|it| it.contains("undoes each change")), "{:?}", cluster.warnings);
    let pod = cluster.names("Pod");
    for (phase, ready) in [("Ready", "true"), ("Running", "false")].into_iter().cycle().take(30) {
        // After many undone updates, even a new change may wait for a second.
        cluster.set_phase(&pod, phase).pass(1);
        assert_eq!(cluster.column("EndpointSlice", "/endpoints/0/conditions/ready"), ready);
    }
}

#[test]
fn legitimate_writes_are_never_throttled() {
    let mut cluster = cluster("ReplicaSet", "", Kind::Pod, |json| json["metadata"]["labels"]["a"] = "b".into());
    for _ in 0..30 {
        let pod = format!("Pod {}", cluster.names("Pod"));
        assert_eq!(cluster.delete(&pod).all("Pod").len(), 1);
    }
    assert_eq!(cluster.warnings, Vec::<String>::new());
}
