//! The annotation in which `minictl apply` records the last applied manifest.
//!
//! The next `apply` compares this manifest with the new one, and removes the fields that only the old one has. That
//! requires the field names, but not their values. So if the whole manifest would exceed the annotation size limit, as
//! a large ConfigMap does, the annotation holds a shortened manifest, with empty strings in place of data and long
//! values. kubectl can read this manifest too.

use std::collections::BTreeMap;

use minipod_api_types::revision_record::REQUEST;
use minipod_proto::v1::Object;
use minipod_proto::validate::MAX_ANNOTATION_BYTES;
use serde_json::Value;

use crate::objects;

/// kubectl's annotation, so that kubectl and minictl can each apply objects that the other one has applied.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Fields whose value is a map of data. A shortened manifest keeps only the keys of these maps: they are enough for
/// minictl and kubectl to find removed entries.
const DATA_FIELDS: [&str; 4] = ["data", "binaryData", "stringData", "annotations"];
/// Maximum length in bytes of strings outside [`DATA_FIELDS`] in a shortened manifest. Longer ones are emptied. Names
/// must be preserved, because kubectl uses them as merge keys for lists, and a name is at most 317 bytes long.
const MAX_STRING_BYTES: usize = 320;

/// Returns the value of the annotation for a manifest. `others` are the object's other annotations. They matter because
/// the size limit applies to all annotations together.
pub fn value<'a>(manifest_json: &Value, others: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    // The controller removes a revision request, so recording it would only cost the next `apply` a write.
    let mut manifest_json = manifest_json.clone();
    objects::remove_field(&mut manifest_json, &["metadata", "annotations", REQUEST]);

    // `others` can have a key twice: with its value on the server, and with its value in the manifest. Only one of them
    // will be stored, so this counts the longer one.
    let mut sizes = BTreeMap::new();
    for (key, value) in others.into_iter().filter(|(key, _)| *key != LAST_APPLIED) {
        let size = sizes.entry(key).or_insert(0);
        *size = value.len().max(*size);
    }

    let used_bytes: usize = sizes.iter().map(|(key, size)| key.len() + size).sum();
    let whole = format!("{manifest_json}\n");
    if LAST_APPLIED.len() + whole.len() + used_bytes <= MAX_ANNOTATION_BYTES {
        return whole;
    }

    format!("{}\n", shortened(&manifest_json))
}

/// Whether even the shortened manifest of an object is too large for the annotation.
pub fn exceeds_size_limit(object: &Object) -> bool {
    // Nearly all objects are small. Only a large one needs the exact computation.
    object.encode_inner().len() > MAX_ANNOTATION_BYTES / 2
        && value(&objects::json(object), &object.meta().annotations).len() > MAX_ANNOTATION_BYTES
}

/// Whether the annotation was generated from this manifest, whole or shortened. `last` is the parsed value of the
/// annotation.
pub fn is_made_from(last: &Value, manifest_json: &Value) -> bool {
    last == manifest_json || *last == shortened(manifest_json)
}

/// Shortens a manifest: data and long values become empty strings.
fn shortened(manifest_json: &Value) -> Value {
    match manifest_json {
        Value::Object(fields) => {
            Value::Object(fields.iter().map(|(name, value)| (name.clone(), shortened_field(name, value))).collect())
        }
        Value::Array(elements) => elements.iter().map(shortened).collect(),
        Value::String(text) if text.len() > MAX_STRING_BYTES => Value::from(""),
        other => other.clone(),
    }
}

/// Shortens the value of one field. A data map keeps only its keys.
fn shortened_field(name: &str, value: &Value) -> Value {
    match value {
        Value::Object(data) if DATA_FIELDS.contains(&name) => {
            Value::Object(data.keys().map(|key| (key.clone(), Value::from(""))).collect())
        }
        value => shortened(value),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_large_manifest_is_recorded_without_its_values() {
        let large = "x".repeat(MAX_ANNOTATION_BYTES);
        let none = BTreeMap::new();
        let small = json!({"kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": "v"}});
        assert_eq!(value(&small, &none), format!("{small}\n"));
        let beside = BTreeMap::from([("other".to_owned(), "x".repeat(MAX_ANNOTATION_BYTES - 100))]);
        let outline = json!({"kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": ""}});
        assert_eq!(value(&small, &beside), format!("{outline}\n"), "other annotations take room too");
        assert!(is_made_from(&small, &small) && is_made_from(&outline, &small) && !is_made_from(&json!({}), &small));

        let pod = json!({"spec": {"containers": [{"name": "c", "args": ["-c", large], "env": [{"name": "A", "value": large}]}]}});
        let outline =
            json!({"spec": {"containers": [{"name": "c", "args": ["-c", ""], "env": [{"name": "A", "value": ""}]}]}});
        assert_eq!(value(&pod, &none), format!("{outline}\n"));
    }
}
