//! Tests that no spec field is silently ignored, by comparing the classifications in `testdata/fields.txt` with the
//! schema, the source files, the warnings and the docs. The table's header defines each classification; `foreign`, for
//! example, means that the manifest parser rejects the field.

mod source_names;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use minipod_proto::{manifest, schema, unsupported, validate};
use serde_json::json;

use self::source_names::SourceNames;
use super::*;
use crate::{
    Message, defaults,
    table::{Field, OBJECT_META, Shape},
};

const DOCS: &str = "docs/reference/kubernetes-differences.md";
/// Files with one of these in their path do not count as reading a field.
const NO_READERS: [&str; 7] =
    ["test", "valid", "defaults", "ineffective", "libs/columns", "apiserver/kinds", "minictl"];
/// The table is read at run time, so that editing it needs no rebuild.
static CLASSIFICATIONS: LazyLock<String> = LazyLock::new(|| read("libs/kube-schema/testdata/fields.txt"));

/// One field of one line in `fields.txt`.
struct Classification {
    word: &'static str,
    /// The FILE, PROGRAM or CASE argument of the line.
    argument: &'static str,
    message: &'static str,
    field: &'static str,
    /// The name by which the source file refers to the field.
    name_in_file: &'static str,
}

impl Classification {
    fn key(&self) -> String {
        format!("{} {}", self.message, self.field)
    }
}

fn classifications() -> Vec<Classification> {
    let mut classifications = Vec::new();
    let mut word = "";
    let mut argument = "";
    for line in CLASSIFICATIONS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(entry) = line.strip_prefix("  ") else {
            (word, argument) = line.split_once(' ').unwrap_or((line, ""));
            continue;
        };

        let (messages, fields) = entry.split_once(' ').expect("messages and fields");
        for message in messages.split(',') {
            for field in fields.split(' ') {
                let (field, name_in_file) = field.split_once('=').unwrap_or((field, field));
                classifications.push(Classification { word, argument, message, field, name_in_file });
            }
        }
    }

    classifications
}

fn keys_with(words: &[&str]) -> BTreeSet<String> {
    classifications()
        .iter()
        .filter(|classification| words.contains(&classification.word))
        .map(Classification::key)
        .collect()
}

/// The name of a field in `fields.txt`, such as `core.ServiceSpec ports`.
fn key(message: &Message, field: &Field) -> String {
    let group = message.name.rsplit('.').nth(2).expect("a group");
    format!("{group}.{} {}", message.short_name(), field.name)
}

fn read(file: &str) -> String {
    let path = format!("{}/../../{file}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap_or_default()
}

fn active_kinds() -> impl Iterator<Item = (Kind, &'static Message)> {
    let kinds = Kind::ALL.into_iter().filter(|kind| kind.idle_warning().is_none());
    kinds.map(|kind| (kind, Message::of(kind).expect("a message")))
}

/// Adds the fields that need a classification to `found`.
fn collect(message: &'static Message, read_fields: &BTreeSet<String>, found: &mut BTreeMap<String, &'static Field>) {
    let is_kind = active_kinds().any(|(_, of_kind)| of_kind.name == message.name);
    for field in &message.members {
        let is_open = match field.name {
            "metadata" | "status" if is_kind => false,
            "spec" if is_kind => true,
            _ => found.insert(key(message, field), field).is_none() && read_fields.contains(&key(message, field)),
        };
        if let Some(inner) = field.message().filter(|inner| is_open && inner.name != OBJECT_META) {
            collect(inner, read_fields, found);
        }
    }
}

fn fields_to_classify() -> BTreeMap<String, &'static Field> {
    let read_fields = keys_with(&["read"]);
    let mut fields = BTreeMap::new();
    for (_, message) in active_kinds() {
        collect(message, &read_fields, &mut fields);
    }
    fields
}

#[test]
fn every_field_is_classified_and_every_classification_has_a_field() {
    let fields = fields_to_classify();
    // `values` and `ignored` only add to another classification.
    let classified = keys_with(&["read", "write", "refused", "foreign", "reported", "pod", "data", "warned", "noted"]);
    let unclassified: Vec<_> = fields.keys().filter(|key| !classified.contains(*key)).collect();
    let mut without_field: Vec<_> = classifications().iter().map(Classification::key).collect();

    // The schema lacks the Gateway API.
    without_field.retain(|key| !fields.contains_key(key) && !key.starts_with("gateway."));
    assert!(
        unclassified.is_empty() && without_field.is_empty(),
        "testdata/fields.txt lacks {unclassified:#?}, and has too much: {without_field:#?}"
    );
}

#[test]
fn each_classification_has_evidence() {
    let mut failures = Vec::new();
    let docs = read(DOCS);
    for group in classifications().chunk_by(|left, right| left.argument == right.argument) {
        let file = group[0].argument;
        let source = read(file);
        let names = SourceNames::of(&source);
        for classification in group {
            let is_read = names.reads(classification.name_in_file);
            let may_read = !NO_READERS.iter().any(|part| file.contains(part));
            let short_name = classification.message.rsplit('.').next().unwrap_or_default();
            let has_evidence = match classification.word {
                "read" | "reported" => is_read && may_read,
                "values" => !source.is_empty() && may_read,
                "write" => is_read,
                "refused" => file.contains("test") && source.contains(classification.field),
                "data" | "ignored" => !classification.argument.is_empty(),
                "noted" => docs.contains(&format!("`{short_name}.{}`", classification.field)),
                // Other tests in this file verify these classifications.
                word => matches!(word, "foreign" | "pod" | "warned"),
            };
            if !has_evidence {
                failures.push(format!("{}: {} {file}", classification.key(), classification.word));
            }
        }
    }

    assert!(failures.is_empty(), "testdata/fields.txt is wrong about:\n{}", failures.join("\n"));
}

#[test]
fn the_readers_of_a_field_name_its_allowed_values() {
    let mut readers = classifications();
    readers.retain(|classification| matches!(classification.word, "read" | "values"));
    let read_fields = keys_with(&["read"]);
    let excused = keys_with(&["refused", "reported", "data", "warned"]);
    let mut failures = Vec::new();

    for (key, field) in fields_to_classify() {
        if field.facts.allowed.is_empty() || !read_fields.contains(&key) || excused.contains(&key) {
            continue;
        }

        let mut unnamed: Vec<&str> = field.facts.allowed.split(',').filter(|value| !value.is_empty()).collect();
        for reader in readers.iter().filter(|reader| reader.key() == key) {
            let names = SourceNames::of(&read(reader.argument));
            unnamed.retain(|value| !names.mentions(value));
        }

        // One value may be handled by a fallback branch.
        if unnamed.len() > 1 {
            failures.push(format!("{key}: {unnamed:?}"));
        }
    }

    assert!(failures.is_empty(), "no file in testdata/fields.txt names these values:\n{}", failures.join("\n"));
}

#[test]
fn a_debug_container_has_few_fields_and_a_field_reference_one_version() {
    let debug = json!({
        "ports": [{"containerPort": 1}],
        "resources": {"limits": {"cpu": "1"}},
        "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "NotRequired"}],
        "restartPolicy": "Always",
        "restartPolicyRules": [{"action": "Restart"}],
        "lifecycle": {},
        "livenessProbe": {},
        "readinessProbe": {},
        "startupProbe": {},
        "env": [{"name": "A", "valueFrom": {"fieldRef": {"apiVersion": "v2", "fieldPath": "metadata.name"}}}],
    });
    let pod: Pod = serde_json::from_value(json!({"spec": {"ephemeralContainers": [debug]}})).expect("a pod");
    let problems = validate::create(&pod.into());
    for name in debug.as_object().expect("fields").keys() {
        let field = if name == "env" { "env[0].valueFrom.fieldRef.apiVersion" } else { name.as_str() };
        let path = format!("spec.ephemeralContainers[0].{field}");
        assert!(problems.iter().any(|problem| problem.path == path), "{path}: {problems:?}");
    }
}

/// Adds to `lacking` the Kubernetes fields that minipod's message does not have, each with its path.
fn compare(
    ours: &schema::Message,
    theirs: &'static Message,
    above: &[&'static Field],
    lacking: &mut Vec<(String, Vec<&'static Field>)>,
) {
    for field in &theirs.members {
        if field.name == "metadata" || (above.is_empty() && field.name == "status") {
            continue;
        }
        let path = [above, &[field]].concat();
        match (ours.field(field.name).map(|own| own.value), field.message()) {
            (None, _) => lacking.push((key(theirs, field), path)),
            (Some(schema::Value::Message(own)), Some(inner)) => compare(own, inner, &path, lacking),
            _ => {}
        }
    }
}

#[test]
fn a_typed_kind_has_each_field_of_kubernetes_or_refuses_it_with_a_reason() {
    // The tests of `unsupported` verify that these are rejected.
    let rows = unsupported::REFUSED.iter();
    let mut refused: BTreeSet<String> = rows.map(|row| format!("core.{} {}", row.message, row.field)).collect();
    let mut failures = Vec::new();
    for (kind, theirs) in active_kinds().filter(|(kind, _)| !kind.is_document()) {
        let mut lacking = Vec::new();
        compare(schema::message(kind.name()).expect("a typed kind"), theirs, &[], &mut lacking);
        for (key, path) in lacking {
            let object = path.iter().rev().fold(json!(1), |value, field| match field.shape {
                Shape::List => json!({field.name: [value]}),
                _ => json!({field.name: value}),
            });
            let refusal = manifest::from_value(kind, object).err().map(|problems| problems.to_string());
            if !refusal.as_ref().is_some_and(|text| text.contains("known to Kubernetes, not supported by minipod")) {
                failures.push(format!("{key}: {refusal:?}"));
            }
            refused.insert(key);
        }
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(refused, keys_with(&["foreign"]));
}

#[test]
fn warnings_cover_the_fields_classified_as_warned() {
    let mut warned = BTreeSet::new();
    for row in WARNING_RULES {
        for path in row.paths {
            let mut message = Message::of(row.kind);
            let mut last = String::new();

            // The fields of metadata and the keys of a map are not classified.
            for name in path.split('.').take_while(|name| *name != "metadata") {
                let parent = message.unwrap_or_else(|| panic!("{path} is too long"));
                let field = parent.field(name).unwrap_or_else(|| panic!("{} has no {path}", row.kind));
                (message, last) = (field.message(), key(parent, field));
                if field.shape == Shape::Map {
                    break;
                }
            }
            warned.insert(last);
        }
    }

    assert_eq!(warned, keys_with(&["warned"]));
}

#[test]
fn only_a_value_that_asks_for_something_gets_a_warning() {
    let mut seen = BTreeSet::new();
    let lines = include_str!("../../../testdata/ineffective.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (case, want) = line.split_once(" =>").expect("an arrow");
        let (kind, fields) = case.split_once(' ').expect("a kind and fields");
        let kind = Kind::from_name(kind).expect("a kind");
        let mut object = manifest::parse_value(&format!("{{{fields}}}")).unwrap_or_else(|_| panic!("YAML: {line}"));
        let pod = (kind == Kind::Pod).then(|| serde_json::from_value::<Pod>(object.clone()).expect("a pod"));
        defaults::apply_to_json(kind, &mut Default::default(), &mut object);

        let found = warnings(kind, &object);
        let paths: Vec<_> = found.iter().filter_map(|warning| warning.split(' ').next()).collect();
        assert_eq!(paths.join(" "), want.trim(), "{line}");
        assert!(may_have_warnings(kind, pod.as_ref()), "{line}");
        seen.extend(want.split_whitespace().map(|path| (kind, path)));
    }

    for row in WARNING_RULES {
        let cases = row.paths.iter().filter(|path| seen.contains(&(row.kind, **path))).count();
        // Only a test case proves that `may_need_warning` covers a path.
        let least = if row.kind == Kind::Pod { row.paths.len() } else { 1 };
        assert!(cases >= least, "too few cases for {:?}", row.paths);
    }
}

#[test]
fn a_usual_pod_needs_no_json() {
    let container = json!({
        "resources": {"limits": {"memory": "1Gi"}},
        "securityContext": {"runAsNonRoot": true},
        "lifecycle": {"preStop": {"sleep": {"seconds": 1}}},
    });
    let spec = json!({"securityContext": {"fsGroup": 1}, "containers": [container]});
    let pod: Pod = serde_json::from_value(json!({"spec": spec})).expect("a pod");
    assert!(!may_have_warnings(Kind::Pod, Some(&pod)));
    assert!(!may_have_warnings(Kind::ConfigMap, None));
}

/// The path of the first PodSpec below a message.
fn path_of_pod_spec(message: &'static Message) -> Option<String> {
    message.members.iter().find_map(|field| match field.message()? {
        inner if inner.short_name() == "PodSpec" => Some(field.name.to_owned()),
        inner => Some(format!("{}.{}", field.name, path_of_pod_spec(inner)?)),
    })
}

#[test]
fn each_pod_template_gets_the_warnings_of_a_pod() {
    let paths: Vec<_> = active_kinds().filter_map(|(kind, message)| Some((kind, path_of_pod_spec(message)?))).collect();
    assert_eq!(paths.len(), templates::KINDS.len() + 2, "want the workloads, Pod and PodTemplate: {paths:?}");
    for (kind, path) in paths {
        let spec = json!({"securityContext": {"seLinuxOptions": {"level": "s0"}}});
        let object = path.rsplit('.').fold(spec, |value, name| json!({name: value}));
        let found = warnings(kind, &object).concat();
        assert!(found.starts_with(&format!("{path}.securityContext.seLinuxOptions has no effect")), "{kind}: {found}");
    }
}

#[test]
fn the_docs_have_the_table_of_warnings() {
    let mut table = "| kind | field | why it has no effect | what to do |\n|---|---|---|---|\n".to_owned();
    for WarningRule { kind, paths, reason, advice, .. } in WARNING_RULES {
        table += &format!("| {kind} | `{}` | {reason} | {advice} |\n", paths.join("`, `"));
    }
    let marked = format!("<!-- ineffective:begin -->\n{table}<!-- ineffective:end -->");
    assert!(read(DOCS).contains(&marked), "put this into {DOCS}:\n{marked}");
}
