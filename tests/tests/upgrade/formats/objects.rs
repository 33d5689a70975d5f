//! Compares the objects that two releases report, field by field.
//!
//! The objects stay untyped JSON, because the current types would hide a field that they have dropped.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Deserializer, Value};

/// A release may add objects to the cluster and to these namespaces. The samples have no workloads there.
const BUILT_IN_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];
/// Kinds whose content changes when a node and its pods restart.
const RUNTIME_KINDS: [&str; 2] = ["Endpoints", "EndpointSlice"];
/// The annotation of a Node that changes with each start of its agent.
const AGENT_ANNOTATION: &str = "minipod.dev/agent";

/// Objects by `KIND NAMESPACE/NAME`.
pub struct Objects(BTreeMap<String, Value>);

impl Objects {
    /// Parses the output of one or more runs of `minictl get -o json`.
    pub fn parse(lists: &str) -> Objects {
        let mut objects = BTreeMap::new();
        for list in Deserializer::from_str(lists).into_iter::<Value>() {
            for object in list.expect("JSON")["items"].as_array_mut().expect("a list") {
                remove_field(object, "/metadata", "resourceVersion");
                objects.insert(key_of(object), object.take());
            }
        }

        assert!(!objects.is_empty(), "no objects in {lists:?}");
        Objects(objects)
    }

    /// Leaves out what a reboot of the node changes in every release.
    pub fn without_runtime_state(mut self) -> Objects {
        self.0.retain(|_, object| !RUNTIME_KINDS.iter().any(|kind| object["kind"] == *kind));
        for object in self.0.values_mut() {
            remove_field(object, "", "status");
            remove_field(object, "/metadata/annotations", AGENT_ANNOTATION);
        }

        self
    }

    /// One line for each changed field, and for each deleted or created object. So a rollout shows as a new pod.
    pub fn changes_to(&self, current: &Objects) -> Vec<String> {
        let mut changes = Vec::new();
        for (key, old) in &self.0 {
            match current.0.get(key) {
                Some(new) => compare(&format!("{key} "), old, new, &mut changes),
                None => changes.push(format!("{key} deleted")),
            }
        }

        for (key, new) in &current.0 {
            let is_of_user = namespace_of(new).is_some_and(|namespace| !BUILT_IN_NAMESPACES.contains(&namespace));
            if is_of_user && !self.0.contains_key(key) {
                changes.push(format!("{key} created"));
            }
        }

        changes
    }
}

fn namespace_of(object: &Value) -> Option<&str> {
    object["metadata"]["namespace"].as_str()
}

fn key_of(object: &Value) -> String {
    let kind = object["kind"].as_str().expect("a kind");
    let name = object["metadata"]["name"].as_str().expect("a name");

    match namespace_of(object) {
        Some(namespace) => format!("{kind} {namespace}/{name}"),
        None => format!("{kind} {name}"),
    }
}

fn remove_field(object: &mut Value, parent: &str, name: &str) {
    if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
        fields.remove(name);
    }
}

/// Descends into maps. Any other value, and an empty map, is compared as a whole.
fn compare(path: &str, old: &Value, new: &Value, changes: &mut Vec<String>) {
    let names: BTreeSet<&String> =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys).collect();
    if names.is_empty() && old != new {
        changes.push(format!("{path}: {old} -> {new}"));
    }

    for name in names {
        compare(&format!("{path}.{name}"), &old[name], &new[name], changes);
    }
}

#[test]
fn lost_fields_and_replaced_pods_are_changes() {
    let old = Objects::parse(
        r#"{"items": [
            {"kind": "Pod", "metadata": {"namespace": "shop", "name": "web-1"}},
            {"kind": "Node", "metadata": {"name": "a", "resourceVersion": "1"}, "spec": {"taints": [1], "x": {}}}]}"#,
    );
    let new = Objects::parse(
        r#"{"items": [{"kind": "Pod", "metadata": {"namespace": "shop", "name": "web-2"}}]}
        {"items": [
            {"kind": "Node", "metadata": {"name": "a", "resourceVersion": "2", "labels": {"b": "c"}}},
            {"kind": "Role", "metadata": {"namespace": "kube-system", "name": "built-in"}}]}"#,
    );

    let wanted = [
        r#"Node a .metadata.labels.b: null -> "c""#,
        "Node a .spec.taints: [1] -> null",
        "Node a .spec.x: {} -> null",
        "Pod shop/web-1 deleted",
        "Pod shop/web-2 created",
    ];
    assert_eq!(old.changes_to(&new), wanted);
}
