//! Lists in custom resources whose elements have an identity: `x-kubernetes-list-type` `set` and `map`.

use std::collections::{HashMap, HashSet};

use minipod_kube_schema::{elements, text};
use minipod_proto::problem::{MAX_PROBLEMS, Problem};
use serde_json::Value as Json;

use crate::{path::Path, shape::member};

pub const LIST_TYPE: &str = "x-kubernetes-list-type";
pub const MAP_KEYS: &str = "x-kubernetes-list-map-keys";

fn keys<'a>(schema: &Json, element: &'a Json) -> Vec<&'a Json> {
    elements(&schema[MAP_KEYS]).iter().map(|key| &element[text(key)]).collect()
}

/// For each element of `list`, the element of the list `old` that has the same keys. Only a list of the type `map` has
/// such pairs.
pub fn predecessors<'a>(schema: &Json, old: Option<&'a Json>, list: &[Json]) -> Vec<Option<&'a Json>> {
    let Some(old) = old.filter(|_| schema[LIST_TYPE] == "map") else { return vec![None; list.len()] };
    let positions: HashMap<_, _> = elements(old).iter().enumerate().map(|(at, one)| (keys(schema, one), at)).collect();
    list.iter().map(|element| positions.get(&keys(schema, element)).map(|at| &old[*at])).collect()
}

/// Finds duplicate elements in all lists within a value.
pub fn find_duplicates(problems: &mut Vec<Problem>, at: Path, schema: &Json, value: &Json) {
    match value {
        Json::Object(members) => {
            for (name, value) in members {
                if let Some(inner) = member(schema, name) {
                    find_duplicates(problems, at.field(name), inner, value);
                }
            }
        }
        Json::Array(list) => {
            let mut seen = HashSet::new();
            for (index, element) in list.iter().enumerate() {
                let shown = match text(&schema[LIST_TYPE]) {
                    _ if problems.len() >= MAX_PROBLEMS => return,
                    "set" if !seen.insert(vec![element]) => Some(element.clone()),
                    "map" if !seen.insert(keys(schema, element)) => {
                        let names = elements(&schema[MAP_KEYS]).iter().map(text);
                        Some(names.map(|name| (name, element[name].clone())).collect())
                    }
                    _ => None,
                };
                problems.extend(shown.map(|shown| Problem::duplicate(at.index(index), shown)));
                find_duplicates(problems, at.index(index), &schema["items"], element);
            }
        }
        _ => {}
    }
}
