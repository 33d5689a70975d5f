//! Applies strategic merge patches, which `kubectl apply`, `edit` and `patch` send.
//!
//! Such a patch is a JSON merge patch with two additions. Some lists change element by element, and a *merge key* such
//! as `name` identifies the element. Fields that begin with `$` are *directives*, which delete, replace or order.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value as Json};

use crate::table::{Field, Message, Shape};

/// The directive `$patch: delete` removes the object that contains it. `$patch: replace` replaces that object, or the
/// whole list if the directive is in a list element.
pub(crate) const PATCH: &str = "$patch";
/// Lists the only fields that the object keeps.
pub(crate) const RETAIN_KEYS: &str = "$retainKeys";
/// The prefix of a directive such as `$setElementOrder/containers`, which gives the order of that list's elements.
pub(crate) const ORDER: &str = "$setElementOrder/";
/// The prefix of a directive such as `$deleteFromPrimitiveList/finalizers`, which lists the values to remove from that
/// list of scalars.
pub(crate) const DELETE_VALUES: &str = "$deleteFromPrimitiveList/";

type Object = Map<String, Json>;

/// Applies a patch to `object`, whose type is `message`.
///
/// # Errors
/// When the patch is not an object, a directive is invalid, or an element of a list lacks its merge key.
pub fn apply(message: &'static Message, object: Json, patch: Json) -> Result<Json, String> {
    let Json::Object(patch) = patch else { return Err("the patch is no JSON object".into()) };
    Ok(merge_object(Some(message), object, patch)?.unwrap_or_else(|| Object::new().into()))
}

/// The patched object; `None` if the patch deletes it. `message` is `None` for a map with arbitrary keys.
fn merge_object(message: Option<&'static Message>, old: Json, mut patch: Object) -> Result<Option<Json>, String> {
    let directive = patch.swap_remove(PATCH).unwrap_or_else(|| "merge".into());
    let mut object = match (directive.as_str(), old) {
        (Some("delete"), _) => return Ok(None),
        (Some("merge"), Json::Object(object)) => object,
        (Some("merge" | "replace"), _) => Object::new(),
        _ => return Err(format!("{PATCH}: want merge, replace or delete")),
    };
    if let Some(kept) = patch.swap_remove(RETAIN_KEYS) {
        let kept: HashSet<&str> = list(&kept, RETAIN_KEYS)?.iter().filter_map(Json::as_str).collect();
        object.retain(|name, _| kept.contains(name.as_str()));
    }

    let (directives, mut changes): (Object, Object) =
        patch.into_iter().partition(|(name, _)| name.starts_with(DELETE_VALUES) || name.starts_with(ORDER));
    for (name, values) in &directives {
        if let Some(name) = name.strip_prefix(DELETE_VALUES) {
            let deleted: HashSet<&Json> = list(values, name)?.iter().collect();
            if let Some(Json::Array(list)) = object.get_mut(name) {
                list.retain(|value| !deleted.contains(value));
            }
        } else if let Some(name) = name.strip_prefix(ORDER) {
            // A patch may change only the order. Add an empty change, so that `merge_list` still runs for this list.
            if object.contains_key(name) && message.and_then(|message| message.field(name)).is_some_and(is_merged) {
                changes.entry(name).or_insert_with(|| Json::Array(Vec::new()));
            }
        }
    }

    for (name, change) in changes {
        let field = message.and_then(|message| message.field(&name));
        let is_replaced = field.is_some_and(|field| field.patch_strategy == "replace");
        let old = object.swap_remove(&name).filter(|_| !is_replaced).unwrap_or_default();
        let new = match (change, field) {
            (Json::Null, _) => Ok(None),
            (Json::Object(change), _) => {
                merge_object(field.filter(|field| field.shape == Shape::One).and_then(Field::message), old, change)
            }
            (Json::Array(change), Some(field)) if is_merged(field) => {
                merge_list(field, old, change, directives.get(&format!("{ORDER}{name}"))).map(Some)
            }
            (change, _) => Ok(Some(change)),
        };
        if let Some(new) = new.map_err(|why| format!("{}: {why}", name.escape_debug()))? {
            object.insert(name, new);
        }
    }

    Ok(Some(object.into()))
}

/// Whether a patch changes this list element by element.
pub(crate) fn is_merged(field: &Field) -> bool {
    field.shape == Shape::List && field.patch_strategy.split(',').any(|strategy| strategy == "merge")
}

fn merge_list(field: &Field, old: Json, mut changes: Vec<Json>, order: Option<&Json>) -> Result<Json, String> {
    let key_of = |element: &Json| match field.merge_key {
        "" => Ok(element.clone()),
        key => element.get(key).cloned().ok_or_else(|| format!("an element lacks {key}, by which it is found")),
    };

    let is_replaced = changes.extract_if(.., |change| change[PATCH] == "replace").count() > 0;
    let mut elements: Vec<Option<Json>> = match old {
        Json::Array(old) if !is_replaced => old.into_iter().map(Some).collect(),
        _ => Vec::new(),
    };
    let mut old_count = elements.len();

    // If several elements share a key, such as the same port for TCP and UDP, a patch matches the first.
    let keys = elements.iter().enumerate().rev().filter_map(|(at, one)| Some((key_of(one.as_ref()?).ok()?, at)));
    let mut positions: HashMap<Json, usize> = keys.collect();
    let mut named = Vec::new();
    for change in changes {
        let key = key_of(&change)?;
        let is_new = is_replaced || !positions.contains_key(&key);
        if is_new {
            positions.insert(key.clone(), elements.len());
            elements.push(None);
        }

        let at = positions[&key];
        elements[at] = match change {
            Json::Object(change) => merge_object(field.message(), elements[at].take().unwrap_or_default(), change)?,
            plain => Some(plain),
        };
        named.push(at);
    }

    if let Some(order) = order {
        let keys: Vec<Json> = list(order, ORDER)?.iter().map(key_of).collect::<Result<_, _>>()?;
        named.splice(..0, keys.iter().filter_map(|key| positions.get(key).copied()));
        // For each deleted element, Kubernetes orders one new element as if it had been at the end of the old list.
        old_count += elements[..old_count].iter().filter(|element| element.is_none()).count();
    }

    Ok(ordered(elements, old_count, named).into())
}

/// Orders the elements. `named` has the indices of the elements that the patch mentions, in the desired order. Each
/// other element comes before the next named element that it preceded in the old list, which had `old_count` elements.
/// So new elements come first, as in Kubernetes.
fn ordered(mut elements: Vec<Option<Json>>, old_count: usize, named: Vec<usize>) -> Vec<Json> {
    let named: Vec<(usize, Json)> = named.into_iter().filter_map(|at| Some((at, elements[at].take()?))).collect();
    let mut others = elements.into_iter().enumerate().filter_map(|(at, one)| Some((at, one?))).peekable();
    let mut all = Vec::new();
    for (at, element) in named {
        while let Some((_, other)) = others.next_if(|(other, _)| *other < at && at < old_count) {
            all.push(other);
        }
        all.push(element);
    }

    all.extend(others.map(|(_, other)| other));
    all
}

fn list<'a>(value: &'a Json, name: &str) -> Result<&'a Vec<Json>, String> {
    value.as_array().ok_or_else(|| format!("{}: want a list", name.escape_debug()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patched(pod: &Json, patch: &Json) -> Result<Json, String> {
        apply(Message::of_kind("v1", "Pod").expect("a pod"), pod.clone(), patch.clone())
    }

    /// Each line has a pod, a patch, and the result of `kubectl patch --local` in version 1.33.4.
    #[test]
    fn patches_give_the_results_of_kubernetes() {
        for line in include_str!("../testdata/strategic.txt").lines() {
            let parts: Vec<Json> = line.split(" | ").map(|part| serde_json::from_str(part).expect(part)).collect();
            assert_eq!(patched(&parts[0], &parts[1]).as_ref(), Ok(&parts[2]), "{line}");
        }
    }

    #[test]
    fn the_selector_of_a_budget_is_replaced() {
        let budget = Message::of_kind("policy/v1", "PodDisruptionBudget").expect("a budget");
        let [old, new] = ["a", "b"].map(|key| json!({"spec": {"selector": {"matchLabels": {key: "c"}}}}));
        assert_eq!(apply(budget, old, new.clone()), Ok(new));
    }

    #[test]
    fn invalid_patches_are_reported() {
        for (patch, why) in [
            (json!([]), "no JSON object"),
            (json!({"spec": {"containers": [{"image": "a"}]}}), "spec: containers: an element lacks name"),
            (json!({"spec": {"$patch": "drop"}}), "want merge"),
            (json!({"$retainKeys": 1}), "want a list"),
        ] {
            assert!(patched(&json!({}), &patch).is_err_and(|error| error.contains(why)), "{patch}");
        }
    }

    #[test]
    fn a_patch_with_an_element_order_can_produce_any_list() {
        let mut random = fastrand::Rng::with_seed(21);
        for _ in 0..500 {
            let [old, new] = [(); 2].map(|()| {
                let mut list: Vec<Json> = (0..8).map(|name| json!({"name": name, "image": random.u8(..3)})).collect();
                random.shuffle(&mut list);
                list.split_off(random.usize(..8))
            });
            let removed = old.iter().filter(|old| new.iter().all(|new| new["name"] != old["name"]));
            let deletions = removed.map(|old| json!({"name": old["name"], "$patch": "delete"}));
            let changes: Vec<Json> = new.iter().filter(|new| !old.contains(new)).cloned().chain(deletions).collect();
            let patch = json!({"spec": {"containers": changes, "$setElementOrder/containers": new}});
            let [old, new] = [old, new].map(|list| json!({"spec": {"containers": list}}));
            assert_eq!(patched(&old, &patch).as_ref(), Ok(&new), "{old} {patch}");
            assert_eq!(patched(&new, &patch), Ok(new), "the second time");
        }
    }
}
