//! Validates the objects embedded in a custom resource, such as a pod template.

use std::collections::BTreeMap;

use minipod_proto::{
    names,
    problem::{Problem, Subtype},
};
use serde_json::Value as Json;

use crate::path::Path;

/// The keyword that marks the schema of such an object.
pub const EMBEDDED: &str = "x-kubernetes-embedded-resource";

/// Whether a validation error is about a value that Go clients could not decode.
#[must_use]
pub fn is_undecodable(problem: &Problem) -> bool {
    problem.path.contains(".metadata") && problem.violation().subtype == Some(Subtype::Undecodable)
}

/// Whether a name is a DNS label that begins with a letter (RFC 1035).
pub fn is_rfc1035_label(name: &str) -> bool {
    names::dns_label(name).is_ok() && name.starts_with(|it: char| it.is_ascii_lowercase())
}

/// Validates an object's `apiVersion`, `kind` and `metadata`.
pub fn problems(at: Path, object: &Json) -> Vec<Problem> {
    let mut problems = Vec::new();
    for name in ["apiVersion", "kind"] {
        let (is_right, wanted) = match object[name].as_str().unwrap_or_default() {
            kind if name == "kind" => (is_rfc1035_label(&kind.to_ascii_lowercase()), "want a kind such as Deployment"),
            version => (!version.is_empty() && version.matches('/').count() < 2, "want a version such as apps/v1"),
        };
        match object.get(name) {
            None => problems.push(Problem::required(at.field(name), "an embedded resource needs it")),
            Some(value) if !is_right => problems.push(Problem::invalid(at.field(name), value, wanted)),
            Some(_) => {}
        }
    }

    problems.extend(metadata_problems(at.field("metadata"), &object["metadata"]));
    problems
}

/// Validates the name, namespace, labels and annotations in `metadata`.
pub fn metadata_problems(at: Path, metadata: &Json) -> Vec<Problem> {
    let undecodable =
        |at: Path, value, wanted| Problem::invalid(at, value, format!("cannot unmarshal the metadata: want {wanted}"));
    if !metadata.is_object() {
        return Vec::from_iter((!metadata.is_null()).then(|| undecodable(at, metadata, "a map")));
    }

    let mut problems = Vec::new();
    for name in ["name", "generateName", "namespace"] {
        let check = if name == "namespace" { names::dns_label } else { names::path_segment };
        match &metadata[name] {
            Json::String(text) if !text.is_empty() => {
                problems.extend(check(text).err().map(|wanted| Problem::invalid(at.field(name), text, wanted)));
            }
            Json::String(_) | Json::Null => {}
            other => problems.push(undecodable(at.field(name), other, "text")),
        }
    }

    for name in ["labels", "annotations"] {
        let Ok(entries) = serde_json::from_value::<Option<BTreeMap<String, Option<String>>>>(metadata[name].clone())
        else {
            problems.push(undecodable(at.field(name), &metadata[name], "a map of texts"));
            continue;
        };

        for (key, value) in entries.unwrap_or_default() {
            let checked_key = if name == "labels" { key.clone() } else { key.to_ascii_lowercase() };
            if let Err(wanted) = names::qualified_name(&checked_key) {
                problems.push(Problem::invalid(at.field(name), &key, wanted));
            }
            if let Some(value) = value.filter(|_| name == "labels") {
                problems
                    .extend(names::label_value(&value).err().map(|why| Problem::invalid(at.field(name), value, why)));
            }
        }
    }

    problems
}
