//! The cells for objects that are stored as JSON.

use minipod_proto::{Kind, v1::Document};
use serde_json::Value as Json;

/// The cells after the name, and those of `-o wide`. `age`: the age of the object.
pub(super) fn cells(document: &Document, age: String) -> (Vec<String>, Vec<String>) {
    // The API server stores only valid JSON objects, so the empty default is not expected here.
    let content = Json::Object(document.fields().unwrap_or_default());
    let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
    match document.kind_of() {
        Some(Kind::ServiceAccount) => {
            let secrets = content["secrets"].as_array().map_or(0, Vec::len);
            (vec![secrets.to_string(), age], Vec::new())
        }
        Some(Kind::RoleBinding | Kind::ClusterRoleBinding) => {
            let role = format!("{}/{}", text(&content["roleRef"]["kind"]), text(&content["roleRef"]["name"]));
            let wide = ["User", "Group", "ServiceAccount"].map(|kind| subjects(&content["subjects"], kind));
            (vec![role, age], wide.into())
        }
        Some(Kind::Lease) => (vec![text(&content["spec"]["holderIdentity"]), age], Vec::new()),
        _ => {
            let created = document.meta().creation_timestamp.map(|time| time.to_string());
            (vec![created.unwrap_or_default()], Vec::new())
        }
    }
}

/// The names of a binding's subjects of this kind.
fn subjects(subjects: &Json, kind: &str) -> String {
    let subjects = subjects.as_array().into_iter().flatten().filter(|subject| subject["kind"] == kind);
    let names = subjects.map(|subject| match (subject["namespace"].as_str(), subject["name"].as_str()) {
        (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
        (_, name) => name.unwrap_or_default().to_owned(),
    });
    names.collect::<Vec<_>>().join(", ")
}
