//! Computes an upper bound on the size of a Gateway API route in the routing table row of one hostname.
//!
//! The table repeats a rule's filters for each backend and each match. So a small route can become large. The API
//! server checks this estimate before it makes the copies.

use serde_json::Value as Json;

/// The size of the field names of a route, or of its forwarding to one backend.
const FIELD_BYTES: usize = 300;
/// A path byte may be percent-encoded.
const GROWTH: usize = 3;

/// `content` is the JSON of a route, because the estimate counts the bytes of its text.
pub(super) fn of_route(name: &str, content: &Json) -> usize {
    let bytes = |items: &[Json]| GROWTH * items.iter().map(|item| item.to_string().len()).sum::<usize>();
    let of_rule = |rule: &Json| {
        let [matches, filters, backends] = ["matches", "filters", "backendRefs"].map(|field| items(&rule[field]));
        let action = backends.len().max(1) * (FIELD_BYTES + bytes(filters)) + bytes(backends);
        bytes(matches) + matches.len().max(1) * (FIELD_BYTES + name.len() + action)
    };
    items(&content["spec"]["rules"]).iter().map(of_rule).sum()
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}
