//! Estimates from above how many bytes a route takes in one site.
//!
//! The table repeats a rule's filters for each backend and each match. So a small route can become large.
//! The API server checks this estimate before it makes the copies.

use serde::Deserialize;
use serde_json::Value as Json;

use crate::objects::{self, WithSpec};

/// The names of the fields of a route, or of its way to one backend.
const FIELD_BYTES: usize = 300;
/// A byte of a path may become an escape.
const GROWTH: usize = 3;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    matches: Vec<Json>,
    filters: Vec<Json>,
    backend_refs: Vec<Json>,
}

/// `content` is the JSON of a route.
pub(super) fn of_route(name: &str, content: &str) -> usize {
    let bytes = |items: &[Json]| GROWTH * items.iter().map(|item| item.to_string().len()).sum::<usize>();
    let of_rule = |rule: &Rule| {
        let action = rule.backend_refs.len().max(1) * (FIELD_BYTES + bytes(&rule.filters)) + bytes(&rule.backend_refs);
        bytes(&rule.matches) + rule.matches.len().max(1) * (FIELD_BYTES + name.len() + action)
    };
    objects::read::<WithSpec<Spec>>(content).unwrap_or_default().spec.rules.iter().map(of_rule).sum()
}
