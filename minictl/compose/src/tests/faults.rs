//! Tests that `minictl compose up` keeps the dependency order and reports failures instead of hiding them.

use std::time::Duration;

use minictl_core::network::view::access_points::KnownNodes;
use minipod_compose::PlannedService;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde_json::json;

use super::{DB, MIGRATE, WEB, first_up, in_rollout, named, names, patched, plan, pod, stored_by, variant, watched};
use crate::addresses::{checked_addresses, outdates_status};
use crate::build_order;
use crate::changes::{ProjectChanges, ServiceSelection};
use crate::stages::{AppliedGroup, after_apply};

#[test]
fn each_service_gets_a_shared_content_in_its_own_turn() {
    let settings = "\nconfigs: {key: {content: a}}";
    for (section, object) in [("secrets", "secret/NAME-secret-key"), ("configs", "configmap/NAME-config-key")] {
        let [migrate, web] = [MIGRATE, WEB].map(|service| service.replace("app", &format!("app, {section}: [key]")));
        let plan = plan(&[DB, &migrate, &format!("{web}{settings}")]);
        let changes = ProjectChanges::decide(&plan, &ServiceSelection::new(&plan, &[], true), &first_up(), false);
        assert_eq!((names(&changes.first).as_str(), changes.groups.len()), ("", 3));
        for group in &changes.groups[1..] {
            let mut sources = group.needs.clone();
            sources.retain(|object| matches!(object.kind_of(), Some(Kind::ConfigMap | Kind::Secret)));
            assert_eq!(names(&sources), object.replace("NAME", &group.title));
        }
    }
}

#[test]
fn only_a_port_that_answers_has_an_address() {
    const ONE_PORT: &str = "web: {image: app, ports: ['8080:80']}";
    let plan = plan(&[ONE_PORT]);
    let service = named(&stored_by(&[ONE_PORT]), "service/web-published");
    let listed = json!([{"ip": "10.0.0.1"}]);
    let none = json!([]);
    let conflict = |reason| json!([{"type": "PortConflict", "status": "True", "reason": reason, "message": "busy"}]);
    let url = |warning: Option<&str>| Ok((vec!["http://10.0.0.1:8080/".to_owned()], warning.map(str::to_owned)));

    for (ingress, conditions, expected) in [
        (&listed, none.clone(), url(None)),
        (&listed, conflict("PortTakenOnSomeNodes"), url(Some("busy"))),
        (&listed, conflict("PortTaken"), Err("busy".to_owned())),
        (&none, conflict("PortTaken"), Err("busy".to_owned())),
        (&listed, json!([{"type": "NotPublished", "status": "True", "message": "no node"}]), Err("no node".to_owned())),
        (&none, none.clone(), Err("no node and no load balancer answers at its ports".to_owned())),
    ] {
        let status = json!({"status": {"loadBalancer": {"ingress": ingress}, "conditions": conditions}});
        let nodes = KnownNodes { all: None, of_any_pod: None };
        assert_eq!(
            checked_addresses(&plan.services[0].access_points[0], &patched(&service, &status), &nodes),
            expected
        );
    }

    let stored = [patched(&service, &json!({"status": {"loadBalancer": {"ingress": listed}}}))];
    for (ports, expected) in [("8080:81", false), ("8081:80", true), ("8080:80/udp", true)] {
        let planned = named(&stored_by(&[&ONE_PORT.replace("8080:80", ports)]), "service/web-published");
        assert_eq!(outdates_status(&stored, &planned), expected, "{ports}");
    }
}

#[test]
fn a_blocked_job_fails_after_30_s_with_its_cause() {
    let job = patched(&named(&stored_by(&[DB, MIGRATE, WEB]), "job/migrate"), &json!({"metadata": {"uid": "j"}}));
    let waits = |reason: &str| {
        let owners = json!([{"kind": "Job", "name": "migrate", "uid": "j", "controller": true}]);
        let patch = json!({"metadata": {"uid": "p", "ownerReferences": owners}, "status": {"phase": "Pending"}});
        patched(&pod("migrate", ("Job", "migrate"), &json!({"waiting": {"reason": reason}})), &patch)
    };

    let event = |uid: &str, kind: &str, version: &str| {
        let metadata = json!({"name": version, "resourceVersion": version});
        let json = json!({"metadata": metadata, "involvedObject": {"uid": uid}, "type": kind, "message": "the cause"});
        Object::from_json(Kind::Event, json).expect("an event")
    };

    let no_room = json!([{"type": "PodScheduled", "status": "False", "message": "no room"}]);
    let no_node = json!({"spec": {"nodeName": null}, "status": {"containerStatuses": null, "conditions": no_room}});
    let starts = waits("ContainerCreating");
    let failed = patched(&starts, &json!({"status": {"phase": "Failed"}}));
    for (objects, cause) in [
        (vec![], Some("has no pod")),
        (vec![event("j", "Warning", "1")], Some("gets no pod: the cause")),
        (vec![failed.clone(), event("j", "Warning", "1")], Some("gets no pod: the cause")),
        (vec![patched(&starts, &no_node)], Some("no node can take the pod: no room")),
        (vec![waits("CreateContainerConfigError")], Some("CreateContainerConfigError")),
        (vec![waits("ErrImagePull")], Some("ErrImagePull")),
        (vec![starts.clone(), event("p", "Warning", "1")], Some("pod p cannot start: the cause")),
        (vec![starts.clone(), event("p", "Warning", "9"), event("p", "Normal", "10")], None),
        (vec![starts, event("j", "Warning", "1")], None),
        (vec![failed], None),
    ] {
        let project = watched(objects.into_iter().chain([job.clone()]));
        let applied = AppliedGroup { workload: job.clone(), needs: Vec::new(), started: Vec::new() };
        let stages = [29, 30].map(|seconds| after_apply(&applied, Duration::from_secs(seconds), &project));
        let expected = if cause.is_some() { ["Blocked", "Failed"] } else { ["Starting"; 2] };
        assert_eq!(stages.each_ref().map(variant), expected, "{stages:?}");
        assert!(stages[1].text().contains(cause.unwrap_or_default()), "{stages:?}");
    }
}

#[test]
fn a_build_follows_the_builds_of_its_contexts() {
    let on = |name: &str, base: &str| {
        format!("{name}: {{build: {{context: ., additional_contexts: {{base: 'service:{base}'}}}}}}")
    };
    let a = on("a", "b");
    let b = on("b", "c");
    let c = "c: {build: ., image: base}";
    let circle = on("c", "a");
    let shared = "b: {image: base}";

    // The services to build, and the other services whose images are missing locally.
    for (services, wanted, missing, expected) in [
        (&[a.as_str(), &b, c][..], "abc", "", "c b a"),
        (&[&a, &b, c], "a", "bc", "c b a"),
        (&[&a, &b, c], "a", "c", "a"),
        (&[&a, shared, c], "ac", "", "c a"),
        (&[&a, &b, &circle], "abc", "", "the build of c has the context \"a\", which needs that build first"),
        (&[&a], "a", "", "the build of a has the context \"b\", which is no active service"),
    ] {
        let all = plan(services).services;
        let wanted = Vec::from_iter(all.iter().filter(|service| wanted.contains(&service.name)));
        let found = match build_order::of(&wanted, &all, &|service: &PlannedService| missing.contains(&service.name)) {
            Ok(order) => Vec::from_iter(order.iter().map(|service| service.name.as_str())).join(" "),
            Err(error) => error.message_with_causes(),
        };
        assert_eq!(found, expected);
    }
}

#[test]
fn a_refused_pod_is_named_at_once() {
    let conditions = json!([{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]);
    let workload = in_rollout(DB, &json!({"phase": "Watching", "set": "db-2"}), 0);
    let workload = patched(&workload, &json!({"status": {"conditions": conditions}}));
    let project = watched([workload.clone()]);
    let stage =
        after_apply(&AppliedGroup { workload, needs: Vec::new(), started: Vec::new() }, Duration::ZERO, &project);
    assert_eq!(stage.text(), "gets no pod: exceeded quota");
}
