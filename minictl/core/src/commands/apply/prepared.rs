//! Computes the three-way patch of a client-side `minictl apply` from the manifest, the live object and the
//! last-applied annotation. No I/O.

use std::collections::BTreeMap;

use minipod_kube_schema::managed_fields::ManagedFields;
use minipod_kube_schema::three_way::{self, MergeInputs};
use minipod_kube_schema::{Message, Schema};
use minipod_proto::manifest;
use minipod_proto::v1::Object;
use serde_json::{Value, json};

use super::last_applied::{self, LAST_APPLIED};
use crate::objects::{self, remove_field};

/// The fields of `metadata` that only the API server sets.
const SERVER_METADATA_FIELDS: [&str; 7] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
];

/// A manifest, prepared for comparison with the live object.
pub struct PreparedManifest {
    object: Object,
    /// The schema of the object's kind; `None` for a custom resource.
    pub message: Option<&'static Message>,
    /// The manifest as JSON, see [`user_fields`].
    user_json: Value,
}

impl PreparedManifest {
    /// Prepares the manifest of an object.
    pub fn new(object: &Object) -> PreparedManifest {
        let message = object.kind_of().and_then(Message::of);
        PreparedManifest { object: object.clone(), message, user_json: user_fields(objects::json(object), message) }
    }

    /// The object to create, including the last-applied annotation.
    pub fn annotated(&self) -> Object {
        let mut object = self.object.clone();
        if let Some(meta) = object.meta_mut() {
            let value = last_applied::value(&self.user_json, &meta.annotations);
            meta.annotations.insert(LAST_APPLIED.to_owned(), value);
        }
        object
    }

    /// Like [`PreparedManifest::annotated`], but as JSON and without the fields that only a server sets.
    pub fn annotated_json(&self) -> Value {
        self.with_annotation(last_applied::value(&self.user_json, &self.object.meta().annotations))
    }

    /// The patch that brings `live` to the state of the manifest: a strategic merge patch, or a JSON merge patch for a
    /// custom resource. `None` if nothing differs.
    pub fn patch(&self, live: &Value, field_manager: &str) -> Option<Value> {
        let annotations: BTreeMap<String, String> =
            serde_json::from_value(live["metadata"]["annotations"].clone()).unwrap_or_default();
        let annotation = annotations.get(LAST_APPLIED);

        let recorded = match annotation {
            Some(text) => serde_json::from_str(text).ok(),
            None => self.applied_server_side(live, field_manager),
        };
        let mut last = user_fields(recorded.unwrap_or_default(), self.message);

        // An annotation that already describes this manifest is kept verbatim, so that it causes no patch.
        let new_annotation = match annotation {
            Some(text) if last_applied::is_made_from(&last, &self.user_json) || self.is_equivalent_to(&last) => {
                text.clone()
            }
            _ => last_applied::value(&self.user_json, annotations.iter().chain(&self.object.meta().annotations)),
        };
        let mut manifest = self.with_annotation(new_annotation);

        // A patch never changes the namespace, and a manifest may specify one for a cluster-scoped kind.
        for json in [&mut last, &mut manifest] {
            remove_field(json, &["metadata", "namespace"]);
        }

        adopt_renumbered_ports(&mut last, &manifest, live);

        let patch = three_way::patch(self.message, MergeInputs { last_applied: &last, manifest: &manifest, live });
        if patch.is_empty() { None } else { Some(patch.into()) }
    }

    /// Whether kubectl has applied the same manifest. It keeps empty values such as `args: []`, which minictl's types
    /// drop.
    fn is_equivalent_to(&self, last: &Value) -> bool {
        let parsed = self.object.kind_of().and_then(|kind| manifest::from_request(kind, last.clone()).ok());
        parsed.is_some_and(|last| user_fields(objects::json(&last), self.message) == self.user_json)
    }

    fn with_annotation(&self, value: String) -> Value {
        let mut manifest = self.user_json.clone();
        manifest["metadata"]["annotations"][LAST_APPLIED] = value.into();
        manifest
    }

    /// The fields set by the last server-side apply, which writes no annotation.
    fn applied_server_side(&self, live: &Value, field_manager: &str) -> Option<Value> {
        let owners = ManagedFields::parse(&live["metadata"]["managedFields"].to_string())?;
        owners.applied_by(field_manager, self.message.map_or(Schema::Any, Schema::Message), live)
    }
}

const TEMPLATE_CONTAINERS: &str = "/spec/template/spec/containers";

/// Counts a live container port as applied if the manifest gives its name to another number, so that the patch removes
/// it. `rollout undo` leaves such ports, and the server rejects a name that occurs twice.
fn adopt_renumbered_ports(last: &mut Value, manifest: &Value, live: &Value) {
    let Some(Value::Array(containers)) = last.pointer_mut(TEMPLATE_CONTAINERS) else { return };

    for container in containers {
        let name = container["name"].clone();
        let wanted = ports_of(manifest, &name);
        let mut applied = container["ports"].as_array().cloned().unwrap_or_default();

        for port in ports_of(live, &name) {
            let is_name_taken = port["name"].is_string() && wanted.iter().any(|new| new["name"] == port["name"]);
            let is_known = wanted.iter().chain(&applied).any(|other| other["containerPort"] == port["containerPort"]);

            if is_name_taken && !is_known {
                applied.push(port.clone());
                container["ports"] = applied.clone().into();
            }
        }
    }
}

fn ports_of<'a>(workload: &'a Value, container_name: &Value) -> &'a [Value] {
    let containers = workload.pointer(TEMPLATE_CONTAINERS).and_then(Value::as_array);
    let container = containers.into_iter().flatten().find(|container| container["name"] == *container_name);

    container.and_then(|container| container["ports"].as_array()).map(Vec::as_slice).unwrap_or_default()
}

/// A manifest as kubectl keeps it in the annotation: with sorted keys, and always with `metadata.annotations`. The
/// result lacks the parts of an exported object (`get -o yaml`) that a manifest does not control.
fn user_fields(mut json: Value, message: Option<&Message>) -> Value {
    if !json["metadata"].is_object() {
        return json;
    }
    if !json["metadata"]["annotations"].is_object() {
        json["metadata"]["annotations"] = json!({});
    }

    remove_field(&mut json, &["metadata", "annotations", LAST_APPLIED]);
    // The status of a custom resource may be an ordinary field.
    if message.is_some() {
        remove_field(&mut json, &["status"]);
    }

    for field in SERVER_METADATA_FIELDS {
        remove_field(&mut json, &["metadata", field]);
    }

    json.sort_all_objects();
    json
}

#[cfg(test)]
mod tests {
    use minipod_kube_schema::{managed_fields::FieldManager, strategic};
    use minipod_proto::{Kind, manifest};

    use super::*;

    fn prepared(kind: Kind, metadata: &str, spec: &str) -> PreparedManifest {
        let version = kind.api_version();
        let text = format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: a, {metadata}}}, spec: {spec}}}");
        let mut objects = manifest::parse_all(&text, |_| Vec::new()).unwrap_or_else(|problems| panic!("{problems}"));
        PreparedManifest::new(&objects.remove(0))
    }

    fn applied(manifest: &PreparedManifest, live: Value) -> Value {
        let patch = manifest.patch(&live, "minictl").expect("a change");
        let result = strategic::apply(manifest.message.expect("a known kind"), live, patch).expect("a valid patch");
        assert_eq!(manifest.patch(&result, "minictl"), None, "a second apply changes nothing");
        result
    }

    const POD: &str = "{containers: [{name: c, image: x}]}";
    const DEPLOYMENT: &str = "{template: {spec: {containers: [{name: c, image: x}]}}}";

    #[test]
    fn only_the_fields_of_the_last_manifest_are_removed() {
        for (kind, spec) in [(Kind::Pod, POD), (Kind::Deployment, DEPLOYMENT)] {
            let mut live = prepared(kind, "labels: {a: b, c: d}, annotations: {own: x}", spec).annotated_json();
            live["metadata"]["labels"]["other"] = "e".into();
            live["metadata"]["annotations"]["other"] = "f".into();
            let mut result = applied(&prepared(kind, "labels: {a: x}", spec), live);
            remove_field(&mut result, &["metadata", "annotations", LAST_APPLIED]);
            assert_eq!(result["metadata"]["labels"], json!({"a": "x", "other": "e"}), "{kind}");
            assert_eq!(result["metadata"]["annotations"], json!({"other": "f"}), "{kind}");
        }
    }

    #[test]
    fn the_annotation_has_the_form_of_kubectl_and_other_forms_are_no_change() {
        let manifest = prepared(Kind::Pod, "namespace: d", POD);
        let mut live = manifest.annotated_json();
        let kubectl = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"annotations":{},"name":"a","namespace":"d"},"spec":{"containers":[{"image":"x","name":"c"}]}}"#;
        assert_eq!(live["metadata"]["annotations"][LAST_APPLIED], format!("{kubectl}\n"));

        for other in ["", r#""uid":"u","#] {
            live["metadata"]["annotations"][LAST_APPLIED] = kubectl.replace(r#""annotations":{},"#, other).into();
            assert_eq!(manifest.patch(&live, "minictl"), None);
        }
        for damaged in ["{", "[]", r#"{"metadata":1}"#] {
            live["metadata"]["annotations"][LAST_APPLIED] = damaged.into();
            assert_eq!(applied(&manifest, live.clone()), manifest.annotated_json());
        }
    }

    #[test]
    fn an_object_of_a_server_side_apply_loses_the_fields_that_the_manifest_no_longer_has() {
        let two = "{template: {spec: {containers: [{name: c, image: x, args: [y]}, {name: d, image: x}]}}}";
        let old = prepared(Kind::Deployment, "labels: {a: b, c: d}", two);
        let schema = Schema::Message(old.message.expect("a known kind"));
        let mut owners = ManagedFields::default();
        let writer = FieldManager { manager: "minictl".into(), ..FieldManager::default() };
        let mut live = owners.apply(schema, &json!({}), &old.user_json, &writer, true).expect("no conflict");
        live["metadata"]["managedFields"] = serde_json::from_str(&owners.to_text()).expect("JSON");
        live["metadata"]["labels"]["other"] = "e".into();
        live["metadata"]["annotations"]["other"] = "f".into();
        live["spec"]["replicas"] = 3.into();

        let result = applied(&prepared(Kind::Deployment, "labels: {a: b}", DEPLOYMENT), live);
        assert_eq!(result["metadata"]["labels"], json!({"a": "b", "other": "e"}));
        assert_eq!(result["metadata"]["annotations"]["other"], "f");
        let template = json!({"spec": {"containers": [{"name": "c", "image": "x"}]}});
        assert_eq!(result["spec"], json!({"replicas": 3, "template": template}));
    }
}
