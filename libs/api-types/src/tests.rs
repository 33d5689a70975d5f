//! Tests that all generated types read and write JSON-encoded objects (`Document`) correctly.

use minipod_proto::v1::{Document, Object, ObjectMeta};
use serde_json::{Value as Json, json};

use crate::*;

fn paths<T>(parsed: &ParsedContent<T>) -> Vec<&str> {
    parsed.type_errors.iter().map(|type_error| type_error.path.as_str()).collect()
}

#[test]
fn unknown_fields_and_enum_values_survive_a_write() {
    let port = json!({"name": "web", "port": 80, "protocol": "QUIC", "targetPort": "http", "later": [1]});
    let spec = json!({"type": "Later", "ports": [port], "sessionAffinity": "None", "later": {"a": false}});
    let json = json!({"spec": spec, "status": {"loadBalancer": {}}, "later": "x"});
    let parsed = ParsedContent::<Service>::of_json(json.clone());
    assert_eq!(parsed.type_errors, []);
    assert_eq!(parsed.value.spec.r#type, ServiceType::Unknown("Later".to_owned()));
    assert_eq!(json!(parsed.value), json);
}

#[test]
fn a_zero_that_differs_from_an_absent_field_is_kept() {
    for (spec, limit) in [(json!({"backoffLimit": 0, "suspend": false}), Some(0)), (json!({}), None)] {
        let job = ParsedContent::<Job>::of_json(json!({"spec": spec})).value;
        assert_eq!((job.spec.backoff_limit, json!(job.spec)), (limit, spec));
    }
}

#[test]
fn a_template_stays_exactly_as_it_is_stored() {
    let template = r#"{"spec":{"later":null,"containers":[]},"metadata":{"creationTimestamp":null}}"#;
    let content = format!(r#"{{"spec":{{"replicas":1,"template":{template}}}}}"#);
    let document = Document { content, ..Document::empty(Deployment::KIND) };
    assert_eq!(Deployment::of_document(&document).spec.template.to_string(), template);
}

#[test]
fn each_invalid_value_is_reported() {
    let ports = json!([{"port": "80", "name": "a"}, 7, {"port": 81, "appProtocol": null}]);
    let json = json!({"spec": {"ports": ports, "selector": {"app": 1}, "clusterIP": "None"}, "status": []});
    let parsed = ParsedContent::<Service>::of_json(json);
    assert_eq!(paths(&parsed), ["spec.ports[0].port", "spec.ports[1]", "spec.selector.app", "status"]);
    assert!(parsed.value.spec.is_headless() && parsed.value.spec.ports[2].port == 81);
    assert!(parsed.pod_selector().is_none(), "a selector with a wrong value must select no pod");
    let meta = ObjectMeta { name: "web".to_owned(), ..ObjectMeta::default() };
    let error = parsed.checked(&meta).expect_err("wrong values");
    assert_eq!(error.to_string(), "cannot read Service web: spec.ports[0].port: want an integer");
}

#[test]
fn replicas_are_never_guessed() {
    for (json, path) in [(json!({}), "spec"), (json!({"spec": {"replicas": null}}), "spec.replicas")] {
        assert_eq!(paths(&ParsedContent::<StatefulSet>::of_json(json)).first(), Some(&path));
    }
}

#[test]
fn a_shared_object_is_parsed_once_and_only_as_its_own_kind() {
    let shared = SharedObject::from(Object::from(Service::default().to_document(ObjectMeta::default())));
    assert!(shared.content::<Ingress>().is_none());
    let first = shared.content::<Service>().expect("a Service");
    let copy = shared.clone();
    assert!(std::ptr::eq(first, copy.content().expect("a Service")));
    assert!(shared.content::<Ingress>().is_none());
}

/// Field names from several nesting levels, so that random JSON reaches those levels.
const NAMES: [&str; 16] = [
    "spec",
    "status",
    "ports",
    "port",
    "type",
    "rules",
    "ingress",
    "selector",
    "replicas",
    "template",
    "conditions",
    "lastTransitionTime",
    "endpoints",
    "limits",
    "csi",
    "later",
];

fn random_json(random: &mut fastrand::Rng, depth: u32) -> Json {
    match random.u8(if depth == 0 { 0..5 } else { 0..12 }) {
        0 => Json::Null,
        1 => random.bool().into(),
        2 => random.i64(-1..3).into(),
        3 => 1.5.into(),
        4 => ["", "TCP", "2030-01-01T00:00:00Z"][random.usize(..3)].into(),
        5 | 6 => (0..random.u8(..3)).map(|_| random_json(random, depth - 1)).collect(),
        _ => (0..random.u8(..8)).map(|_| (NAMES[random.usize(..16)], random_json(random, depth - 1))).collect(),
    }
}

fn check_random_values<T: KindContent + PartialEq + std::fmt::Debug>() {
    for seed in 0..100 {
        let json = random_json(&mut fastrand::Rng::with_seed(seed), 4);
        let first = ParsedContent::<T>::of_json(json.clone());
        let second = ParsedContent::<T>::of_json(first.value.write());
        assert_eq!((second.type_errors, second.value), (Vec::new(), first.value), "{}, seed {seed}: {json}", T::KIND);
    }
}

#[test]
fn any_json_can_be_read_and_its_written_form_reads_back_the_same() {
    for_each_kind!(check_random_values);
}

#[test]
fn a_label_with_null_does_not_widen_a_selector() {
    let labels = std::collections::BTreeMap::from([("app".to_owned(), String::new())]);
    let service = ParsedContent::<Service>::of_json(json!({"spec": {"selector": {"app": null}}}));
    assert_eq!(service.value.spec.selector, labels);
    let policy =
        ParsedContent::<NetworkPolicy>::of_json(json!({"spec": {"podSelector": {"matchLabels": {"app": null}}}}));
    assert_eq!(policy.value.spec.pod_selector.match_labels, labels);
}
