//! The three-way merge of `apply`, as in kubectl. It compares the manifest, the object on the server, and the manifest
//! of the last `apply`, which an annotation of the object keeps:
//!
//! - A field whose value differs from the manifest gets the manifest's value.
//! - A field that the last manifest had, and the new manifest lacks, is removed.
//! - All other fields stay: the server or other clients have set them.
//!
//! The manifest gets the server's defaults before the comparison, so that only real differences count. The result is
//! one JSON merge patch (RFC 7386), or nothing if the object is unchanged.

use std::collections::BTreeMap;

use minipod_proto::defaults;
use minipod_proto::v1::Object;
use serde_json::{Map, Value, json};

use super::last_applied::{self, LAST_APPLIED};
use crate::objects;

/// A manifest, prepared for the comparison with the object on the server.
pub struct PreparedManifest {
    /// The manifest as in the file, without the fields that only the server sets.
    written: Value,
    /// The same manifest, with the server's defaults.
    complete: Value,
    annotations: BTreeMap<String, String>,
}

impl PreparedManifest {
    /// Prepares the manifest of an object.
    pub fn new(object: &Object) -> PreparedManifest {
        let mut complete = object.clone();
        defaults::apply(&mut complete);
        PreparedManifest {
            written: user_fields(object),
            complete: user_fields(&complete),
            annotations: object.meta().annotations.clone(),
        }
    }

    /// A copy of `object` that is ready to be created: it has the annotation for the next `apply`.
    pub fn annotated(&self, object: &Object) -> Object {
        let mut object = object.clone();
        if let Some(meta) = object.meta_mut() {
            let value = last_applied::value(&self.written, &meta.annotations);
            meta.annotations.insert(LAST_APPLIED.to_owned(), value);
        }
        object
    }

    /// The merge patch that brings `live` to the state of the manifest. `None` if nothing differs.
    pub fn patch(&self, live: &Object) -> Option<Value> {
        let annotations = &live.meta().annotations;
        let last = annotations.get(LAST_APPLIED).and_then(|value| serde_json::from_str(value).ok());
        let last = last.unwrap_or(Value::Null);
        let live = objects::json(live);
        let mut patch = difference(&self.complete, &live);
        add(&mut patch, removals(&last, &self.complete, &live));
        // The server stores the `stringData` of a Secret in `data`. So the patch must remove from `data` the entries
        // that the manifest no longer has in `stringData`.
        if let Some(texts) = last.get("stringData") {
            add(&mut patch, removals(&json!({"data": texts}), &self.complete, &live));
        }
        if !last_applied::is_made_from(&last, &self.written) {
            let value = last_applied::value(&self.written, annotations.iter().chain(&self.annotations));
            add(&mut patch, Some(json!({"metadata": {"annotations": {LAST_APPLIED: value}}})));
        }
        patch
    }
}

/// The object as JSON, without the parts that a manifest does not control: the status, the metadata that the server
/// sets, and the annotation of the last `apply`. An exported object (`get -o yaml`) has these parts.
fn user_fields(object: &Object) -> Value {
    let mut json = objects::json(object);
    objects::remove_field(&mut json, &["metadata", "annotations", LAST_APPLIED]);
    objects::remove_field(&mut json, &["status"]);
    for owned_by_server in
        ["uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"]
    {
        objects::remove_field(&mut json, &["metadata", owned_by_server]);
    }
    json
}

/// A merge patch that sets every value of `manifest` that `live` lacks or has differently.
fn difference(manifest: &Value, live: &Value) -> Option<Value> {
    match (manifest, live) {
        (Value::Object(manifest), Value::Object(live)) => {
            let mut patch = Map::new();
            for (name, value) in manifest {
                let change = live.get(name).map_or_else(|| Some(value.clone()), |live| difference(value, live));
                patch.extend(change.map(|change| (name.clone(), change)));
            }
            (!patch.is_empty()).then_some(Value::Object(patch))
        }
        (manifest, live) => (!covers(live, manifest)).then(|| manifest.clone()),
    }
}

/// Whether `live` has everything that `manifest` has. `live` may have more fields, which the server or other clients
/// have set.
fn covers(live: &Value, manifest: &Value) -> bool {
    match (live, manifest) {
        (Value::Object(live), Value::Object(manifest)) => {
            manifest.iter().all(|(name, value)| live.get(name).is_some_and(|live| covers(live, value)))
        }
        (Value::Array(live), Value::Array(manifest)) => {
            live.len() == manifest.len() && live.iter().zip(manifest).all(|(live, manifest)| covers(live, manifest))
        }
        (live, manifest) => live == manifest,
    }
}

/// A merge patch that removes every field that `last` and `live` have and `manifest` does not have. `last` is the
/// manifest of the last `apply`.
fn removals(last: &Value, manifest: &Value, live: &Value) -> Option<Value> {
    if let (Value::Array(last), Value::Array(elements), Value::Array(live)) = (last, manifest, live) {
        // A merge patch cannot change a single element, only replace the whole list.
        let mut all = last.iter().zip(elements).zip(live);
        let lacks_field = all.any(|((last, element), live)| removals(last, element, live).is_some());
        return lacks_field.then(|| manifest.clone());
    }
    let (Value::Object(last), Value::Object(live)) = (last, live) else { return None };
    let mut patch = Map::new();
    for (name, value) in last {
        match (manifest.get(name), live.get(name)) {
            (None, Some(_)) => {
                patch.insert(name.clone(), Value::Null);
            }
            (Some(manifest), Some(live)) => {
                patch.extend(removals(value, manifest, live).map(|change| (name.clone(), change)));
            }
            (_, None) => {}
        }
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// Merges the patch `more` into `patch`. If both patches set a value, the value of `more` wins.
fn add(patch: &mut Option<Value>, more: Option<Value>) {
    match (patch.as_mut(), more) {
        (_, None) => {}
        (Some(Value::Object(patch)), Some(Value::Object(more))) => {
            for (name, value) in more {
                let mut sum = patch.remove(&name);
                add(&mut sum, Some(value));
                patch.extend(sum.map(|sum| (name, sum)));
            }
        }
        (_, Some(more)) => *patch = Some(more),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;
    use crate::manifests;

    /// The object that the server stores for a manifest. If `is_applied` is true, it has the annotation of `apply`.
    fn stored(manifest: &str, is_applied: bool) -> Object {
        let object = parse(manifest);
        let mut object = if is_applied { PreparedManifest::new(&object).annotated(&object) } else { object };
        defaults::apply(&mut object);
        if let Some(meta) = object.meta_mut() {
            (meta.uid, meta.resource_version) = ("u".into(), "7".into());
        }
        object
    }

    fn parse(manifest: &str) -> Object {
        let objects = manifest::parse(manifest).unwrap_or_else(|problems| panic!("{problems}"));
        objects.into_iter().next().expect("one object")
    }

    fn pod(metadata: &str, spec: &str, container: &str) -> String {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: a, namespace: default{metadata}}}\nspec:\n  {spec}\n  containers:\n  - name: c\n    image: x\n    {container}\n"
        )
    }

    fn patch(before: &str, is_applied: bool, now: &str) -> String {
        let patch = PreparedManifest::new(&parse(now)).patch(&stored(before, is_applied));
        patch.map_or_else(
            || "unchanged".to_owned(),
            |mut patch| {
                objects::remove_field(&mut patch, &["metadata", "annotations", LAST_APPLIED]);
                patch.to_string()
            },
        )
    }

    #[test]
    fn an_export_says_nothing_new_when_it_is_applied_again() {
        let mut live = stored(&pod(", labels: {a: b}", "", "env: [{name: A, value: b}]"), true);
        let manifest = PreparedManifest::new(&manifests::for_creation(live.clone()));
        let annotation = json!({"metadata": {"annotations": {LAST_APPLIED: format!("{}\n", manifest.written)}}});
        assert_eq!(manifest.patch(&live), Some(annotation), "only the annotation is new");
        live = manifest.annotated(&live);
        assert_eq!(manifest.patch(&live), None);
    }

    #[test]
    fn the_table_of_patches() {
        let plain = pod("", "", "");
        assert_eq!(patch(&plain, true, &plain), "unchanged", "defaults are no difference");
        let resources = pod("", "", "resources: {requests: {memory: 1024Mi, cpu: 0.5}}");
        let same = pod("", "", "resources: {requests: {memory: 1Gi, cpu: 500m}}");
        assert_eq!(patch(&resources, true, &same), "unchanged", "quantities are compared by value");
        let label = pod(", labels: {a: b, c: d}", "", "");
        let fewer = pod(", labels: {a: x}", "", "");
        assert_eq!(patch(&label, true, &fewer), r#"{"metadata":{"labels":{"a":"x","c":null},"annotations":{}}}"#);
        assert_eq!(
            patch(&label, false, &fewer),
            r#"{"metadata":{"labels":{"a":"x"},"annotations":{}}}"#,
            "others' labels stay"
        );
        assert_eq!(patch(&plain, false, &plain), r#"{"metadata":{"annotations":{}}}"#, "only the annotation is new");
        let never = pod("", "restartPolicy: Never", "");
        assert_eq!(patch(&never, true, &plain), r#"{"spec":{"restartPolicy":"Always"},"metadata":{"annotations":{}}}"#);
        let environment = pod("", "", "env: [{name: A, value: b}]");
        let without = patch(&environment, true, &plain);
        assert!(without.contains(r#""containers":[{"#) && !without.contains(r#""env""#), "{without}");
        let secret = |texts: &str| {
            format!("{{apiVersion: v1, kind: Secret, metadata: {{name: a, namespace: default}}, stringData: {texts}}}")
        };
        assert_eq!(
            patch(&secret("{a: x, b: y}"), true, &secret("{a: x}")),
            r#"{"data":{"b":null},"metadata":{"annotations":{}}}"#
        );
        let image = plain.replace("image: x", "image: y");
        assert!(patch(&plain, true, &image).contains(r#""image":"y""#));
    }
}
