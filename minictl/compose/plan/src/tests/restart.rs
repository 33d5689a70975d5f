//! Tests which services become Jobs, and which restart policies the others get.

use minipod_proto::{Resource, container_exits::ANNOTATION, templates};
use serde_json::{Value, json};

use super::plan_with;
use crate::{ClusterFacts, ComposePlan};

/// The kind of the workload `a`, and the value of its pods' annotation.
fn workload_of(plan: &ComposePlan) -> (&'static str, Value) {
    let mut named = plan.objects.iter().map(|planned| &planned.object).filter(|object| object.meta().name == "a");
    let (object, pod) = named.find_map(|object| Some((object, templates::pod_of(object)?))).expect("a workload");

    let policies = pod.meta().annotations.get(ANNOTATION).map(|text| serde_json::from_str(text).expect("JSON"));
    (object.kind_of().expect("a kind").name(), policies.unwrap_or_default())
}

fn project(keys: &str, other_keys: &str) -> String {
    format!("services:\n  a: {{image: a, {keys}}}\n  b: {{image: b, {other_keys}}}")
}

#[test]
fn a_service_gets_dockers_policy() {
    let server = json!({"restart": "Never", "server": true});
    for (keys, other_keys, policy) in [
        ("", "", json!({"restart": "Never"})),
        ("restart: 'no'", "depends_on: [a]", json!({"restart": "Never"})),
        ("restart: on-failure", "", json!({"restart": "OnFailure"})),
        ("restart: 'on-failure:3'", "", json!({"restart": "OnFailure", "maxRestarts": 3})),
        ("restart: always, ports: ['80:80']", "", json!({"restart": "Always"})),
        ("restart: unless-stopped", "", json!({"restart": "Always"})),
        (
            "restart: always, deploy: {restart_policy: {condition: on-failure, max_attempts: 2}}",
            "",
            json!({"restart": "OnFailure", "maxRestarts": 2}),
        ),
        ("healthcheck: {disable: true}", "", json!({"restart": "Never"})),
        ("ports: ['80:80']", "", server.clone()),
        ("healthcheck: {test: 'true'}", "", server.clone()),
        ("", "depends_on: {a: {condition: service_healthy}}", server.clone()),
    ] {
        let plan = plan_with(&project(keys, other_keys), &ClusterFacts::default()).expect("a plan");
        assert_eq!(workload_of(&plan), ("Deployment", json!({"a": policy})), "{keys} {other_keys}");
    }
}

#[test]
fn a_service_is_a_job_if_the_file_says_so() {
    for (keys, other_keys) in [
        ("x-minipod: {one_off: true}", ""),
        ("deploy: {mode: replicated-job}", ""),
        ("", "depends_on: {a: {condition: service_completed_successfully}}"),
    ] {
        let plan = plan_with(&project(keys, other_keys), &ClusterFacts::default()).expect("a plan");
        assert_eq!(workload_of(&plan), ("Job", Value::Null), "{keys} {other_keys}");
    }
}

#[test]
fn the_services_of_one_pod_have_their_own_policies() {
    let joins = "network_mode: 'service:a', restart: on-failure";
    let plan = plan_with(&project("", joins), &ClusterFacts::default()).expect("a plan");
    assert_eq!(workload_of(&plan).1, json!({"a": {"restart": "Never"}, "b": {"restart": "OnFailure"}}));

    let waits = format!("{joins}, depends_on: {{a: {{condition: service_healthy}}}}");
    let plan = plan_with(&project("healthcheck: {test: 'true'}", &waits), &ClusterFacts::default()).expect("a plan");
    assert_eq!(workload_of(&plan).1["a"], json!({"restart": "Always"}), "it is a sidecar");
}
