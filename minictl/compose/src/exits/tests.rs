//! Tests Docker's states, and the stage of a service whose container has exited.

use std::sync::Arc;
use std::time::Duration;

use minipod_proto::container_exits::ANNOTATION;
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, guarded_rollouts};
use serde_json::{Value, json};

use super::super::stages::{AppliedGroup, EXITED, GroupStage, WatchedProject, after_apply};
use super::{RequestedStart, state_of};

fn exited(code: i32) -> Value {
    json!({"state": {"terminated": {"exitCode": code}}})
}

fn running(restart_count: i32) -> Value {
    json!({"state": {"running": {}}, "ready": true, "restartCount": restart_count})
}

fn pod(restart: &str, mut container: Value) -> Pod {
    container["name"] = "seed".into();
    let metadata = json!({
        "name": "seed-1-a",
        "uid": "u",
        "annotations": {ANNOTATION: json!({"seed": {"restart": restart}}).to_string()},
        "ownerReferences": [{"kind": "ReplicaSet", "name": "seed-1", "controller": true}],
    });
    let ready = json!({"type": "Ready", "status": if container["ready"] == true { "True" } else { "False" }});
    let status = json!({"phase": "Running", "conditions": [ready], "containerStatuses": [container]});

    let spec = json!({"nodeName": "a", "containers": [{"name": "seed"}]});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
}

#[test]
fn a_container_has_dockers_state() {
    let backing_off = json!({"state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": 1}}});
    for (restart, container, expected) in [
        ("Never", json!({"state": {"waiting": {}}}), "created"),
        ("Never", running(0), "running"),
        ("Never", exited(1), "exited"),
        ("OnFailure", exited(0), "exited"),
        ("OnFailure", backing_off, "restarting"),
        ("Always", exited(0), "restarting"),
    ] {
        assert_eq!(state_of(&pod(restart, container.clone()), "seed").name(), expected, "{restart} {container}");
    }
}

/// The stage of a Deployment whose rollout is complete, and whose status counts its pod as available.
fn stage_of(container: Value, is_started_again: bool, waited_s: u64) -> GroupStage {
    let record = json!({"phase": "Released", "set": "seed-1"}).to_string();
    let annotations = json!({guarded_rollouts::RELEASE: guarded_rollouts::GUARDED, guarded_rollouts::RECORD: record});
    let deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "seed", "annotations": annotations},
        "spec": {"replicas": 1},
        "status": {"replicas": 1, "updatedReplicas": 1, "readyReplicas": 1, "availableReplicas": 1},
    });
    let workload = Object::from_json(Kind::Deployment, deployment).unwrap();

    let mut project = WatchedProject::default();
    project.deployments.by_name.insert("seed".to_owned(), Arc::new(workload.clone()));
    project.pods.by_name.insert("seed-1-a".to_owned(), Arc::new(pod("Never", container).into()));

    let start = RequestedStart { pod_uid: "u".to_owned(), container: "seed".to_owned(), restart_count: 0 };
    let started = if is_started_again { vec![start] } else { Vec::new() };
    after_apply(&AppliedGroup { workload, needs: Vec::new(), started }, Duration::from_secs(waited_s), &project)
}

#[test]
fn only_the_new_run_decides_the_stage_of_a_container_that_was_started_again() {
    assert_eq!(stage_of(exited(0), false, 0), GroupStage::Done(EXITED));
    assert!(matches!(stage_of(exited(3), false, 0), GroupStage::Failed(why) if why.contains("code 3")));

    assert!(matches!(stage_of(exited(0), true, 60), GroupStage::Starting(_)));
    assert!(matches!(stage_of(exited(3), true, 60), GroupStage::Starting(_)));
    assert_eq!(stage_of(running(1), true, 0), GroupStage::Healthy);
    assert_eq!(stage_of(running(1), true, 60), GroupStage::Done("is ready"));

    let mut exited_again = exited(0);
    exited_again["restartCount"] = 1.into();
    assert_eq!(stage_of(exited_again, true, 0), GroupStage::Done(EXITED));
}
