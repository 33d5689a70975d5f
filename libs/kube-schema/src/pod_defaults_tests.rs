//! Tests that a PodSpec gets matching defaults in a Pod and in a pod template.

use std::collections::BTreeSet;

use minipod_proto::{
    DEFAULT_GRACE_SECONDS,
    accounts::DEFAULT_LIFE_S,
    defaults::SCHEDULER,
    schema,
    v1::{Object, PodSpec},
};

use super::*;

/// An object that contains every nested message that minipod supports below `message`, and no values except ports.
fn skeleton(message: &schema::Message) -> Json {
    let member = |field: &schema::Field| match (field.value, field.cardinality) {
        (schema::Value::Message(inner), schema::Cardinality::One) => Some((field.name, skeleton(inner))),
        (schema::Value::Message(inner), schema::Cardinality::List) => Some((field.name, json!([skeleton(inner)]))),
        (schema::Value::IntOrString, _) => Some((field.name, json!(1))),
        _ => None,
    };
    message.fields.iter().filter_map(member).collect()
}

fn in_pod(spec: &Json) -> Json {
    let mut pod = Object::from_json(Kind::Pod, json!({"spec": spec})).expect("a pod");
    minipod_proto::defaults::apply(&mut pod);
    pod.to_json()["spec"].take()
}

fn in_template(spec: &Json) -> Json {
    let mut content = json!({"spec": {"template": {"spec": spec}}});
    apply_to_json(Kind::Deployment, &mut ObjectMeta::default(), &mut content);
    // The round trip through `PodSpec` drops the zero values that a Pod does not serialize.
    json!(serde_json::from_value::<PodSpec>(content["spec"]["template"]["spec"].take()).expect("a PodSpec"))
}

/// Each scalar value as `PATH=VALUE`.
fn leaves(path: &str, json: &Json) -> BTreeSet<String> {
    match json {
        Json::Object(fields) => {
            fields.iter().flat_map(|(name, value)| leaves(&format!("{path}.{name}"), value)).collect()
        }
        Json::Array(items) => items.iter().flat_map(|item| leaves(path, item)).collect(),
        plain => [format!("{path}={plain}")].into(),
    }
}

#[test]
fn a_pod_gets_all_defaults_of_a_template_and_few_more() {
    let mut spec = skeleton(schema::message("PodSpec").expect("a message"));
    // Validation rejects ports, probes and hooks in an ephemeral container.
    spec["ephemeralContainers"] = json!([{"env": spec["containers"][0]["env"]}]);
    spec["hostNetwork"] = true.into();
    spec["serviceAccount"] = "a".into();
    spec["containers"][0]["ports"][0]["containerPort"] = 80.into();
    spec["containers"][0]["resources"]["limits"] = json!({"cpu": "1"});

    let pod = leaves("", &in_pod(&spec));
    let template = leaves("", &in_template(&spec));
    let missing: Vec<_> = template.difference(&pod).filter(|leaf| !leaf.ends_with(r#".restartPolicy="""#)).collect();
    assert!(missing.is_empty(), "{missing:?}");

    let as_in_kubernetes =
        [".containers.ports.hostPort=80", r#".containers.resources.requests.cpu="1""#, ".enableServiceLinks=true"];

    // Older API servers give a Pod these defaults at each update, and would refuse the update if the Pod lacked them.
    let for_older_servers = [
        r#".containers.resizePolicy.restartPolicy="NotRequired""#,
        r#".initContainers.resizePolicy.restartPolicy="NotRequired""#,
        r#".topologySpreadConstraints.nodeAffinityPolicy="Honor""#,
        r#".topologySpreadConstraints.nodeTaintsPolicy="Ignore""#,
    ];
    assert_eq!(&pod - &template, as_in_kubernetes.into_iter().chain(for_older_servers).map(String::from).collect());
}

#[test]
fn the_named_constants_are_the_defaults() {
    let spec = in_pod(&json!({"volumes": [{"projected": {"sources": [{"serviceAccountToken": {}}]}}]}));
    assert_eq!(spec["schedulerName"], SCHEDULER);
    assert_eq!(spec["terminationGracePeriodSeconds"], DEFAULT_GRACE_SECONDS);
    assert_eq!(
        spec["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"]["expirationSeconds"],
        DEFAULT_LIFE_S
    );
}

#[test]
fn an_update_keeps_the_volumes_of_a_pod_that_was_stored_with_fewer_defaults() {
    let volumes = json!([skeleton(schema::message("Volume").expect("a message"))]);
    let mut spec = in_pod(&json!({"volumes": volumes}));
    spec["volumes"][0]["projected"] = volumes[0]["projected"].clone();
    spec["volumes"][0]["downwardAPI"] = volumes[0]["downwardAPI"].clone();
    let stored = Object::from_json(Kind::Pod, json!({"spec": spec})).expect("a pod");
    let mut new = stored.clone();
    minipod_proto::defaults::apply(&mut new);
    crate::semantic_equality::preserve_representation(&stored, &mut new);
    assert_eq!(new.to_json()["spec"], stored.to_json()["spec"]);
}
