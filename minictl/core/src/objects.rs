//! Converts API objects of any kind to and from JSON, and formats their names for messages.

use minipod_api_types::{KindContent, ParsedContent};
use minipod_kube_schema::{Message, strategic, three_way};
use minipod_proto::Kind;
use minipod_proto::sidecars::{self, Sidecar};
use minipod_proto::v1::{Document, Object};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::view::text;

/// An object as JSON in Kubernetes' form, with apiVersion and kind.
pub fn json(object: &Object) -> Value {
    let mut object = object.clone();
    object.set_type();
    serde_json::to_value(&object).unwrap_or_default()
}

/// Converts a value to an [`Object`] through its JSON form. This is for kinds that the API stores as JSON (a
/// `Document`), such as roles.
pub(crate) fn document(value: &impl serde::Serialize) -> Result<Object, CliError> {
    Document::of(value).map(Object::from).map_err(unreadable)
}

/// Reads a Sidecar or ClusterSidecar, the kinds that inject a container into pods. `None` for an object of another
/// kind.
pub(crate) fn sidecar(object: &Object) -> Result<Option<Sidecar>, CliError> {
    let is_sidecar = object.kind_of().is_some_and(|kind| sidecars::KINDS.contains(&kind));
    object.as_document().filter(|_| is_sidecar).map(Document::read).transpose().map_err(unreadable)
}

/// The error for an object that minictl cannot parse.
pub fn unreadable(error: impl std::fmt::Display) -> CliError {
    CliError::usage(format!("the object cannot be read: {error}"), "compare the versions: minictl version")
}

/// Parses an object into its typed representation.
pub fn content<T: KindContent>(object: &Object) -> Result<T, CliError> {
    ParsedContent::of(object).into_checked(object.meta()).map_err(unreadable)
}

/// Several objects as one `List`.
pub(crate) fn json_list(objects: &[Object]) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": objects.iter().map(json).collect::<Vec<Value>>()})
}

/// Kind and name of an object, such as `pod/web`. If the server has not generated the name yet, the result has the
/// prefix `metadata.generateName` instead.
pub fn name(object: &Object) -> String {
    let custom = object.as_document().map_or("object", |document| &document.kind);
    let kind = text::line(object.kind_of().map_or(custom, |kind| kind.name())).to_ascii_lowercase();
    let meta = object.meta();
    format!("{kind}/{}", text::line(if meta.name.is_empty() { &meta.generate_name } else { &meta.name }))
}

/// Applies a strategic merge patch to the JSON of an object.
pub(crate) fn strategic_patch(kind: Kind, json: Value, patch: Value) -> Result<Value, String> {
    let message = Message::of(kind).ok_or_else(|| format!("a {kind} takes no strategic patch"))?;
    strategic::apply(message, json, patch)
}

/// The merge patch (RFC 7386) that turns `before` into `after`. `None` if they are equal.
pub(crate) fn merge_patch(before: &Value, after: &Value) -> Option<Value> {
    let patch = three_way::patch(None, three_way::MergeInputs { last_applied: before, manifest: after, live: before });
    (!patch.is_empty()).then(|| patch.into())
}

/// Removes a field of a JSON object. `path` is the field's path, for example `["metadata", "managedFields"]`.
pub fn remove_field(json: &mut Value, path: &[&str]) {
    let Some((last, parents)) = path.split_last() else { return };
    if let Some(Value::Object(fields)) = parents.iter().try_fold(json, |parent, name| parent.get_mut(*name)) {
        fields.remove(*last);
    }
}
