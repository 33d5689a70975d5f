//! Prunes the unknown fields of a custom resource, and applies its schema's defaults.

use minipod_kube_schema::{ProblemCollector, check::remove_unknown_metadata};
use serde_json::Value as Json;

use crate::embedded::EMBEDDED;

/// The keyword that keeps the fields that a schema does not list.
pub const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// The names and the schemas of an object's fields.
pub fn fields(schema: &Json) -> impl Iterator<Item = (&String, &Json)> {
    schema["properties"].as_object().into_iter().flatten()
}

/// The schema of a member of an object; `None` if the object's schema does not know the member.
pub fn member<'a>(schema: &'a Json, name: &str) -> Option<&'a Json> {
    schema["properties"].get(name).or(Some(&schema["additionalProperties"]).filter(|others| others.is_object()))
}

/// Removes unknown fields, and records them in `trail`. If `is_resource` is true, the value is a whole object, which
/// may have `apiVersion`, `kind` and `metadata` even if the schema does not list them.
pub fn remove_unknown(trail: &mut ProblemCollector, schema: &Json, value: &mut Json, is_resource: bool) {
    prune(trail, schema, value, is_resource, false);
}

/// `is_preserved` is true for the elements of a list that preserves unknown fields.
fn prune(trail: &mut ProblemCollector, schema: &Json, value: &mut Json, is_resource: bool, is_preserved: bool) {
    let is_preserved = is_preserved || schema[PRESERVE] == true;
    // With `false`, schema validation rejects all fields.
    let refuses_all = schema["additionalProperties"] == false && schema["properties"].is_null() && !is_resource;
    let keeps_all = is_preserved || refuses_all || schema["additionalProperties"] == true;
    let is_resource = is_resource || schema[EMBEDDED] == true;

    match value {
        Json::Object(members) => members.retain(|name, value| {
            trail.field(name, |trail| {
                match (name.as_str(), member(schema, name)) {
                    ("apiVersion" | "kind", _) if is_resource => {}
                    ("metadata", _) if is_resource => remove_unknown_metadata(trail, value),
                    (_, Some(inner)) => remove_unknown(trail, inner, value, false),
                    (_, None) if keeps_all => {}
                    (_, None) => {
                        let known: Vec<&str> = fields(schema).map(|(name, _)| name.as_str()).collect();
                        trail.unknown(name, known.into_iter());
                        return false;
                    }
                }
                true
            })
        }),
        Json::Array(list) if schema["items"].is_object() => {
            for (index, value) in list.iter_mut().enumerate() {
                trail.element(index, |trail| prune(trail, &schema["items"], value, false, is_preserved));
            }
        }
        _ => {}
    }
}

/// The integer that a number such as `1`, `1.0` or `1e3` stands for, if it fits into 64 bits.
pub fn as_integer(value: &Json) -> Option<i64> {
    let whole = || value.as_f64().filter(|number| number.fract() == 0.0);
    value.as_i64().or_else(|| format!("{:.0}", whole()?).parse().ok())
}

/// Turns `1.0` into `1`, as Go writes it: Go clients read only that into an integer, and their updates must not count
/// as changes.
pub fn normalize_numbers(value: &mut Json) {
    match value {
        Json::Object(members) => members.values_mut().for_each(normalize_numbers),
        Json::Array(list) => list.iter_mut().for_each(normalize_numbers),
        Json::Number(number) if number.is_f64() => {
            if let Some(integer) = as_integer(value) {
                *value = integer.into();
            }
        }
        _ => {}
    }
}

/// Sets the defaults. Null counts as an absent value, unless its schema is `nullable`.
pub fn set_defaults(schema: &Json, value: &mut Json) {
    if value.is_null() && schema["nullable"] != true {
        value.clone_from(&schema["default"]);
    }

    match value {
        Json::Object(members) => {
            for (name, inner) in fields(schema) {
                if !inner["default"].is_null() && !members.contains_key(name) {
                    members.insert(name.clone(), inner["default"].clone());
                }
            }

            members.retain(|name, value| {
                let Some(inner) = member(schema, name) else { return true };
                set_defaults(inner, value);
                !value.is_null() || inner["nullable"] == true
            });
            if let Some(Json::Object(metadata)) = members.get_mut("metadata").filter(|_| schema[EMBEDDED] == true) {
                metadata.retain(|_, value| !value.is_null());
            }
        }
        Json::Array(list) => list.iter_mut().for_each(|value| set_defaults(&schema["items"], value)),
        _ => {}
    }
}
