//! Computes the three-way merge patch of `kubectl apply` from the last applied manifest, the new manifest and the
//! object on the server:
//!
//! - A field whose value differs from the new manifest gets the manifest's value.
//! - A field that the last manifest had, and the new manifest lacks, is removed.
//! - All other fields stay: the server or other clients have set them.

use std::collections::HashMap;

use serde_json::{Map, Value as Json, json};

use crate::{
    elements,
    strategic::{DELETE_VALUES, ORDER, PATCH, RETAIN_KEYS, is_merged},
    table::{Field, Message, Shape},
};

type Object = Map<String, Json>;

/// Three states of one value. `Json::Null` stands for a value that is absent.
#[derive(Debug, Clone, Copy)]
pub struct MergeInputs<'a> {
    /// The value in the manifest of the last apply.
    pub last_applied: &'a Json,
    /// The value in the new manifest.
    pub manifest: &'a Json,
    /// The value on the server.
    pub live: &'a Json,
}

/// The patch that brings the live object to the state of the manifest; empty if nothing differs. With a `message` it is
/// a [strategic](crate::strategic) merge patch. Without one, as for a custom resource, it is a JSON merge patch.
#[must_use]
pub fn patch(message: Option<&'static Message>, states: MergeInputs) -> Object {
    let mut patch = Object::new();
    for (name, manifest) in states.manifest.as_object().into_iter().flatten() {
        let member = MergeInputs { last_applied: &states.last_applied[name], manifest, live: &states.live[name] };
        let field = message.and_then(|message| message.field(name));
        match (manifest, member.live, field) {
            (Json::Object(_), Json::Object(_), _) => {
                let changes = object_patch(field.filter(|field| field.shape == Shape::One), member);
                if !changes.is_empty() {
                    patch.insert(name.clone(), changes.into());
                }
            }
            (Json::Array(_), Json::Array(_), Some(field)) if is_merged(field) => {
                patch.extend(list_patch(field, member))
            }
            (manifest, live, _) if manifest != live => {
                patch.insert(name.clone(), manifest.clone());
            }
            _ => {}
        }
    }

    for name in states.last_applied.as_object().into_iter().flat_map(Map::keys) {
        if states.manifest.get(name).is_none() && !states.live[name].is_null() {
            patch.insert(name.clone(), Json::Null);
        }
    }
    patch
}

/// The patch for an object that is the value of `field`, or an element of that list.
fn object_patch(field: Option<&Field>, states: MergeInputs) -> Object {
    let mut changes = patch(field.and_then(Field::message), states);
    // Some objects have mutually exclusive fields, such as volume sources. Only those in the manifest are kept.
    if field.is_some_and(|field| field.patch_strategy.contains("retainKeys"))
        && let (Json::Object(manifest), Json::Object(live)) = (states.manifest, states.live)
    {
        let kept: Vec<&String> = manifest.keys().filter(|name| !manifest[*name].is_null()).collect();
        let has_other_fields = live.keys().any(|name| !manifest.contains_key(name));
        if !kept.is_empty() && (has_other_fields || !changes.is_empty()) {
            changes.insert(RETAIN_KEYS.to_owned(), json!(kept));
        }
    }

    changes
}

/// The members of a patch for a list that changes element by element: the changes and their directives.
fn list_patch(field: &Field, states: MergeInputs) -> Object {
    let last_applied = elements(states.last_applied);
    let manifest = elements(states.manifest);
    let live = elements(states.live);
    let (Some(wanted), Some(present)) = (by_key(field, manifest), by_key(field, live)) else {
        return replacement(field, states);
    };
    let earlier: HashMap<&Json, &Json> = last_applied.iter().map(|element| (key(field, element), element)).collect();

    let mut changes = Vec::new();
    for element in manifest {
        let key = key(field, element);
        let Some(live) = present.get(key) else {
            changes.push(element.clone());
            continue;
        };

        let last_applied = earlier.get(key).copied().unwrap_or(&Json::Null);
        let mut change = object_patch(Some(field), MergeInputs { last_applied, manifest: element, live });
        if !change.is_empty() {
            change.insert(field.merge_key.to_owned(), key.clone());
            changes.push(change.into());
        }
    }

    let mut patch = Object::new();
    let live_keys = live.iter().map(|element| key(field, element));
    let removed = live_keys.clone().filter(|key| earlier.contains_key(key) && !wanted.contains_key(key));
    if field.merge_key.is_empty() {
        let removed: Vec<&Json> = removed.collect();
        if !removed.is_empty() {
            patch.insert(format!("{DELETE_VALUES}{}", field.name), json!(removed));
        }
    } else {
        changes.extend(removed.map(|key| json!({field.merge_key: key, PATCH: "delete"})));
    }
    if !changes.is_empty() {
        patch.insert(field.name.to_owned(), changes.into());
    }

    let wanted_keys = manifest.iter().map(|element| key(field, element));
    let is_in_order = live_keys.filter(|key| wanted.contains_key(key)).eq(wanted_keys.clone());
    if !manifest.is_empty() && (!patch.is_empty() || !is_in_order) {
        let reference =
            |key: &Json| if field.merge_key.is_empty() { key.clone() } else { json!({field.merge_key: key}) };
        patch.insert(format!("{ORDER}{}", field.name), wanted_keys.map(reference).collect());
    }
    patch
}

/// The patch for a list whose keys do not identify its elements, such as one port for TCP and for UDP. If an element
/// differs, the patch replaces the whole list. kubectl can change or remove the wrong element of such a list.
fn replacement(field: &Field, states: MergeInputs) -> Object {
    let manifest = elements(states.manifest);
    let is_unchanged = |at: usize| {
        let element =
            MergeInputs { last_applied: &states.last_applied[at], manifest: &manifest[at], live: &states.live[at] };
        element.manifest == element.live || (element.manifest.is_object() && patch(field.message(), element).is_empty())
    };
    if manifest.len() == elements(states.live).len() && (0..manifest.len()).all(is_unchanged) {
        return Object::new();
    }

    let list = manifest.iter().cloned().chain([json!({PATCH: "replace"})]).collect();
    Object::from_iter([(field.name.to_owned(), list)])
}

/// The value that identifies an element of a list.
fn key<'a>(field: &Field, element: &'a Json) -> &'a Json {
    if field.merge_key.is_empty() { element } else { &element[field.merge_key] }
}

/// The elements by their keys; `None` if an element has no key, or the same key as another one.
fn by_key<'a>(field: &Field, list: &'a [Json]) -> Option<HashMap<&'a Json, &'a Json>> {
    let by_key: HashMap<&Json, &Json> = list.iter().map(|element| (key(field, element), element)).collect();
    (by_key.len() == list.len() && !by_key.contains_key(&Json::Null)).then_some(by_key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{strategic, text};

    fn applied(states: MergeInputs) -> Json {
        let message = Message::of_kind(text(&states.live["apiVersion"]), text(&states.live["kind"])).expect("a kind");
        strategic::apply(message, states.live.clone(), patch(Some(message), states).into()).expect("a valid patch")
    }

    /// Each line has the last manifest, the new manifest, the live object, and the object after the patch that
    /// `kubectl apply` sends in version 1.32.
    #[test]
    fn patches_give_the_results_of_kubectl() {
        for line in include_str!("../testdata/three_way.txt").lines() {
            let parts: Vec<Json> = line.split(" | ").map(|part| serde_json::from_str(part).expect(part)).collect();
            assert_eq!(
                applied(MergeInputs { last_applied: &parts[0], manifest: &parts[1], live: &parts[2] }),
                parts[3],
                "{line}"
            );
        }
    }

    #[test]
    fn an_object_that_nobody_else_has_changed_becomes_the_manifest() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..1_000 {
            let [old, new] = [(); 2].map(|()| {
                // Names occur twice in some of these lists.
                let count = random.usize(..5);
                let env: Json = (0..count).map(|_| json!({"name": random.u8(..6), "value": random.u8(..2)})).collect();
                let finalizers: Json = (0..count).map(|_| random.u8(..6)).collect();
                let spec = json!({"containers": [{"name": "a", "env": env}]});
                json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"finalizers": finalizers}, "spec": spec})
            });
            assert_eq!(applied(MergeInputs { last_applied: &old, manifest: &new, live: &old }), new, "{old}");

            let again = MergeInputs { last_applied: &new, manifest: &new, live: &new };
            assert_eq!(patch(Message::of_kind("v1", "Pod"), again), Object::new(), "{new}");
        }
    }

    #[test]
    fn the_lists_of_a_custom_resource_are_replaced() {
        let states = MergeInputs {
            last_applied: &json!({"spec": {"list": [{"name": "a"}], "old": 1, "same": 1}}),
            manifest: &json!({"spec": {"list": [{"name": "b"}], "same": 1}}),
            live: &json!({"spec": {"list": [{"name": "a"}, {"name": "c"}], "old": 1, "same": 1, "other": 1}}),
        };
        assert_eq!(Json::from(patch(None, states)), json!({"spec": {"list": [{"name": "b"}], "old": null}}));
    }
}
