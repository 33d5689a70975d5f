//! Strategic patches: a list of named elements changes element by element.
//!
//! This is simpler than Kubernetes' patch: it replaces lists such as `finalizers`, and puts new elements last. Scripts
//! rely on that behaviour. So `patch` uses Kubernetes' own rules only for the kinds that minipod added later
//! (`Kind::is_open`).

use serde_json::Value;

/// The lists in which a strategic patch finds elements by a key. Each pair has the list's name and that key
/// (`patchMergeKey` in Kubernetes' types).
const MERGE_KEYS: [(&str, &str); 13] = [
    ("containers", "name"),
    ("initContainers", "name"),
    ("ephemeralContainers", "name"),
    ("volumes", "name"),
    ("env", "name"),
    ("imagePullSecrets", "name"),
    ("ports", "containerPort"),
    ("volumeMounts", "mountPath"),
    ("volumeDevices", "devicePath"),
    ("hostAliases", "ip"),
    ("topologySpreadConstraints", "topologyKey"),
    ("conditions", "type"),
    ("addresses", "type"),
];
/// An element of a list in `MERGE_KEYS` is removed if the patch gives it `$patch: delete`.
const DIRECTIVE: &str = "$patch";

/// Turns a strategic patch into a merge patch for this object. A merge patch can only replace a whole list. So for each
/// list in [`MERGE_KEYS`] the result has all elements of `live`, with the changes of the patch. `field` is the name
/// of the patched field.
pub fn to_merge_patch(field: &str, live: Option<&Value>, patch: &Value) -> Value {
    match patch {
        Value::Object(patch) => {
            let change = |(name, value): (&String, &Value)| {
                (name.clone(), to_merge_patch(name, live.and_then(|live| live.get(name)), value))
            };
            Value::Object(patch.iter().map(change).collect())
        }
        Value::Array(elements) => {
            let key = MERGE_KEYS.iter().find(|(list, _)| *list == field).map(|(_, key)| *key);
            match (key, live.and_then(Value::as_array)) {
                (Some(key), live) => Value::Array(merge_elements(key, live.map_or(&[], Vec::as_slice), elements)),
                (None, _) => patch.clone(),
            }
        }
        other => other.clone(),
    }
}

/// The elements of `live` with the changes of a patch. `key` is the field that names an element.
fn merge_elements(key: &str, live: &[Value], patch: &[Value]) -> Vec<Value> {
    let mut all = live.to_vec();
    for element in patch {
        let found = all.iter().position(|one| one.get(key).is_some() && one.get(key) == element.get(key));
        if element.get(DIRECTIVE).and_then(Value::as_str) == Some("delete") {
            if let Some(index) = found {
                all.remove(index);
            }
            continue;
        }
        match found.and_then(|index| all.get_mut(index)) {
            Some(one) => {
                let change = to_merge_patch("", Some(one), element);
                apply(one, change);
            }
            None => all.push(to_merge_patch("", None, element)),
        }
    }
    all
}

/// Applies a merge patch (RFC 7386).
fn apply(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => {
            for (name, value) in patch {
                if value.is_null() {
                    target.remove(&name);
                } else {
                    apply(target.entry(name).or_insert(Value::Null), value);
                }
            }
        }
        (target, patch) => *target = patch,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn elements_are_found_by_their_names() {
        let live = json!({"spec": {
            "containers": [{"name": "a", "image": "x", "env": [{"name": "A", "value": "1"}]}, {"name": "b", "image": "y"}],
            "tolerations": [{"key": "k"}],
            "taints": [{"key": "k"}],
        }});
        for (patch, expected) in [
            (json!({"metadata": {"labels": {"a": null}}}), json!({"metadata": {"labels": {"a": null}}})),
            (
                json!({"spec": {"containers": [{"name": "b", "image": "z"}]}}),
                json!({"spec": {"containers": [live["spec"]["containers"][0], {"name": "b", "image": "z"}]}}),
            ),
            (
                json!({"spec": {"containers": [{"name": "a", "env": [{"name": "B", "value": "2"}]}, {"name": "b", "$patch": "delete"}]}}),
                json!({"spec": {"containers": [{"name": "a", "image": "x", "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]}]}}),
            ),
            (json!({"spec": {"tolerations": []}}), json!({"spec": {"tolerations": []}})),
            (json!({"spec": {"taints": []}}), json!({"spec": {"taints": []}})),
            (json!({"spec": {"volumes": [{"name": "v"}]}}), json!({"spec": {"volumes": [{"name": "v"}]}})),
        ] {
            assert_eq!(to_merge_patch("", Some(&live), &patch), expected, "{patch}");
        }
    }
}
