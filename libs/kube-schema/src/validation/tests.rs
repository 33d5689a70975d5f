//! Runs the cases in `testdata/validation.txt`, and checks the defaults that depend on other fields.

use minipod_proto::{manifest, problem::Reason, v1::Document};
use serde_json::json;

use super::*;
use crate::{defaults, rules};

fn merge(target: &mut Json, patch: Json) {
    match (target, patch) {
        (Json::Object(fields), Json::Object(patch)) => {
            for (name, value) in patch {
                merge(fields.entry(name).or_insert(Json::Null), value);
            }
        }
        (target, patch) => *target = patch,
    }
}

/// A defaulted object, built from merge patches in YAML.
fn document(kind: &str, patches: &[&str]) -> Document {
    let mut json = json!({"kind": kind, "metadata": {"name": "a"}});
    for patch in patches {
        let patch = patch
            .replace("$PODS", "selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {$ONE}}")
            .replace("$JOB", "template: {spec: {restartPolicy: Never, $ONE}}")
            .replace("$ONE", "containers: [{name: c, image: d}]")
            .replace("$BACKEND", "service: {name: a, port: {number: 80}}");
        merge(&mut json, manifest::parse_value(&format!("{{{patch}}}")).unwrap_or_else(|_| panic!("YAML: {patch}")));
    }

    let mut document = Document::from_json(json).expect("an object");
    defaults::apply(&mut document);
    document
}

fn summary(problems: &[Problem]) -> String {
    let entry = |problem: &Problem| match Reason::of_message(&problem.message) {
        None | Some(Reason::Invalid) => problem.path.clone(),
        Some(reason) => format!("{}={reason:?}", problem.path),
    };
    problems.iter().map(entry).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_rule_names_its_field_and_its_reason() {
    let mut failures = Vec::new();
    let mut kind = "";
    let mut base = "";
    let lines = include_str!("../../testdata/validation.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (change, want) = match line.strip_prefix("  ") {
            Some(case) => case.split_once(" =>").expect("an arrow"),
            None => {
                (kind, base) = line.split_once(' ').expect("a kind and an object");
                ("", "")
            }
        };

        let problems = match change.split_once("-> ") {
            Some((old, new)) => {
                rules::problems(Some(&document(kind, &[base, old])), &document(kind, &[base, old, new]))
            }
            None => rules::problems(None, &document(kind, &[base, change])),
        };
        if summary(&problems) != want.trim() {
            failures.push(format!("{kind} {change}\n  found {}\n  want {want}", summary(&problems)));
        }
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_controller_may_copy_what_an_earlier_version_has_stored() {
    let job = document("Job", &["spec: {$JOB, managedBy: nobody}"]);
    assert_eq!(summary(&rules::problems(None, &job)), "spec.managedBy");
    assert_eq!(rules::basic_problems(None, &job), []);
    let set = document("ReplicaSet", &["spec: {$PODS}", "spec: {selector: {matchLabels: {a: c}}}"]);
    assert_eq!(summary(&rules::basic_problems(None, &set)), "spec.template.metadata.labels");
}

#[test]
fn defaults_follow_from_other_fields() {
    let limits = "spec: {limits: [{type: Container, max: {cpu: 1}, min: {cpu: 1m, memory: 1Mi}}]}";
    let tiny = "template: {spec: {containers: [{resources: {requests: {cpu: 100u}}}]}}";
    let affinity = "spec: {sessionAffinity: ClientIP, sessionAffinityConfig: {}}";
    let alias = "spec: {type: ExternalName, internalTrafficPolicy: Cluster}";
    for (kind, given, pointer, want) in [
        ("LimitRange", limits, "/spec/limits/0/default", json!({"cpu": "1"})),
        ("LimitRange", limits, "/spec/limits/0/defaultRequest", json!({"cpu": "1", "memory": "1Mi"})),
        ("PodTemplate", tiny, "/template/spec/containers/0/resources/requests/cpu", json!("1m")),
        ("Service", affinity, "/spec/sessionAffinityConfig/clientIP/timeoutSeconds", json!(10_800)),
        ("Service", "spec: {sessionAffinityConfig: {}}", "/spec/sessionAffinityConfig", Json::Null),
        ("Service", alias, "/spec/internalTrafficPolicy", Json::Null),
        ("Service", "spec: {clusterIP: None}", "/spec/ipFamilies", json!(["IPv4", "IPv6"])),
        ("Service", "spec: {clusterIP: None, selector: {a: b}}", "/spec/ipFamilyPolicy", json!("SingleStack")),
        ("Service", "spec: {ports: [{port: 80, targetPort: ''}]}", "/spec/ports/0/targetPort", json!(80)),
    ] {
        let mut document = document(kind, &[given]);
        let once = document.to_json();
        assert_eq!(once.pointer(pointer).unwrap_or(&Json::Null), &want, "{given}");
        defaults::apply(&mut document);
        assert_eq!(document.to_json(), once, "{given}");
    }
}
