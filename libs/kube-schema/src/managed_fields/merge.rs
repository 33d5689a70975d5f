//! The merge step of server-side apply: merges the applied object into the stored one, and removes the fields that the
//! manager has stopped applying.

use std::collections::{HashMap, HashSet};

use serde_json::Value as Json;

use super::set::{FieldSet, Part, parts};
use crate::Schema;

/// Returns `stored`, overlaid with all fields that `applied` sets.
pub fn merge(schema: Schema, stored: &Json, applied: &Json) -> Json {
    match (stored, applied, parts(schema, stored), parts(schema, applied)) {
        // A templated manifest has null where a map or a list was left empty. The stored content is kept.
        (_, Json::Null, Some(parts), _) if !parts.is_empty() => stored.clone(),
        (Json::Object(old), Json::Object(new), Some(_), Some(_)) => {
            let mut merged = old.clone();
            for (name, value) in new {
                merged.insert(name.clone(), merge(schema.member(name).0, &stored[name], value));
            }
            merged.into()
        }
        (Json::Array(_), Json::Array(_), Some(stored), Some(applied)) => merge_lists(&stored, &applied),
        _ => applied.clone(),
    }
}

/// Merges two lists. The applied elements keep their order. An element that is only in `stored` stays before the
/// applied element that it preceded there.
fn merge_lists(stored: &[Part], applied: &[Part]) -> Json {
    let positions: HashMap<&str, usize> =
        stored.iter().enumerate().rev().map(|(at, part)| (part.step.as_str(), at)).collect();
    let is_applied: HashSet<&str> = applied.iter().map(|part| part.step.as_str()).collect();
    let mut merged = Vec::new();
    let mut taken = 0;

    // Each group consists of new elements, followed by one element that is also in `stored`. The last group may lack
    // that element. The empty group at the end copies the rest of `stored`.
    for group in applied.split_inclusive(|part| positions.contains_key(part.step.as_str())).chain([&[][..]]) {
        let position = group.last().and_then(|part| positions.get(part.step.as_str())).copied();
        let end = position.filter(|position| *position >= taken).unwrap_or(stored.len());
        let others = stored[taken..end].iter().filter(|part| !is_applied.contains(part.step.as_str()));
        merged.extend(others.map(|part| part.value.clone()));
        taken = end;
        merged.extend(group.iter().map(|part| match positions.get(part.step.as_str()) {
            Some(position) => merge(part.schema, stored[*position].value, part.value),
            None => part.value.clone(),
        }));
    }

    merged.into()
}

/// Removes from `value` the fields that the manager applied last time (`before`), unless some manager still owns them
/// (`owned`). A field declared in the schema counts as part of a set if the set contains any of its descendants.
pub fn prune(schema: Schema, value: &mut Json, before: &FieldSet, owned: Option<&FieldSet>) {
    let Some(parts) = parts(schema, value) else { return };
    let parts: Vec<_> = parts.into_iter().map(|part| (part.step, part.schema, part.is_named)).collect();
    let mut parts = parts.into_iter();
    let mut stays = |value: &mut Json| {
        let Some((step, schema, is_named)) = parts.next() else { return true };
        let Some(before) = before.children.get(&step) else { return true };
        let owned = owned.and_then(|owned| owned.children.get(&step));
        let has_it = |set: &FieldSet| set.is_member || is_named;
        prune(schema, value, before, owned);
        !has_it(before) || owned.is_some_and(has_it)
    };
    match value {
        Json::Object(members) => members.retain(|_, value| stays(value)),
        Json::Array(list) => list.retain_mut(stays),
        _ => {}
    }
}

/// The part of `value` that is in `fields`.
pub fn extract(schema: Schema, value: &Json, fields: &FieldSet) -> Json {
    let Some(parts) = parts(schema, value) else { return value.clone() };
    let extracted = parts.iter().map(|part| Some(extract(part.schema, part.value, fields.children.get(&part.step)?)));
    match value {
        Json::Object(members) => members.keys().zip(extracted).filter_map(|(name, part)| Some((name, part?))).collect(),
        _ => extracted.flatten().collect(),
    }
}

/// The path of the first element that occurs twice in its list, anywhere in `value`.
pub fn duplicate(schema: Schema, value: &Json) -> Option<String> {
    let mut seen = HashSet::new();
    parts(schema, value)?.into_iter().find_map(|Part { step, schema, value, .. }| {
        let below = if seen.insert(step.clone()) { duplicate(schema, value)? } else { String::new() };
        let here = FieldSet {
            is_member: false,
            children: [(step, FieldSet { is_member: true, ..FieldSet::default() })].into(),
        };
        Some(here.paths("").concat() + &below)
    })
}
