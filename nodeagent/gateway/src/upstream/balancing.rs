//! Load balancing: chooses among a route's weighted actions, between a backend and its canary, and among a backend's
//! endpoints.

use std::net::SocketAddr;

use http::HeaderMap;
use minipod_routing::route::{Action, ActionWithHeaderEdits, Canary, Forward, RequestPart};
use ring::digest::{Context, SHA256};

use crate::{
    message::{cookies, variables::TemplateValues},
    table::{Endpoint, Table},
};

/// Chooses the action for one request, and collects the header edits that apply to it.
pub fn action(mut action: &Action) -> (&Action, Vec<&ActionWithHeaderEdits>) {
    let mut edits = Vec::new();
    loop {
        action = match action {
            Action::Edit(edited) => {
                edits.push(&**edited);
                &edited.action
            }
            Action::Split(shares) => {
                let total: u64 = shares.iter().map(|share| u64::from(share.weight)).sum();
                let lot = fastrand::u64(..total.max(1));
                let mut end = 0;
                let chosen = shares.iter().find(|share| {
                    end += u64::from(share.weight);
                    lot < end
                });
                chosen.map_or(&Action::Refuse, |share| &share.action)
            }
            last => return (last, edits),
        };
    }
}

/// The canary, if it gets this request. `token` identifies the endpoint that the sticky cookie pins.
pub fn canary<'a>(forward: &'a Forward, table: &Table, headers: &HeaderMap, token: Option<u64>) -> Option<&'a Canary> {
    let canary = forward.canary.as_ref()?;
    let endpoints = |name: &str| table.backend(name).map_or(&[][..], |backend| &backend.endpoints);
    let is_pinned_to = |name: &str| token.is_some() && endpoints(name).iter().any(|it| Some(it.token) == token);
    let by_weight = || {
        // A weight of 0% or 100% moves sticky clients too, so that a rollout can finish.
        let is_open = 0 < canary.weight && canary.weight < canary.total;
        if is_open && (is_pinned_to(&canary.backend) || is_pinned_to(&forward.backend)) {
            return is_pinned_to(&canary.backend);
        }
        fastrand::u32(..canary.total.max(1)) < canary.weight
    };

    // A canary without a ready pod must not make a share of all requests fail.
    let can_serve = table.backend(&canary.backend).is_some_and(|it| !it.endpoints.is_empty() || it.wake.is_some());
    let is_chosen = client_preference(canary, headers).unwrap_or_else(|| can_serve && by_weight());
    is_chosen.then_some(canary)
}

/// Whether the client wants the canary, if it says so.
fn client_preference(canary: &Canary, headers: &HeaderMap) -> Option<bool> {
    let parse_preference = |value: &[u8]| match value {
        b"always" => Some(true),
        b"never" => Some(false),
        _ => None,
    };

    let header = canary.header.as_ref().and_then(|name| headers.get(name));
    let by_header = header.and_then(|value| match &canary.header_value {
        Some(wanted) => (value == wanted).then_some(true),
        None => parse_preference(value.as_bytes()),
    });
    by_header.or_else(|| parse_preference(cookies::find(headers, canary.cookie.as_ref()?)?))
}

/// The token of the endpoint for all requests with the same `parts`. Every node chooses the same endpoint. When an
/// endpoint is added or removed, only its own requests move (rendezvous hashing).
pub fn hashed(
    endpoints: &[Endpoint],
    parts: &[RequestPart],
    values: &TemplateValues<'_>,
    headers: &HeaderMap,
) -> Option<u64> {
    let parameter = |name: &str| {
        let mut pairs = values.uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_bytes())
    };

    let mut hash = Context::new(&SHA256);
    for part in parts {
        match part {
            RequestPart::Variable(name) => hash.update(values.expand(name).as_bytes()),
            RequestPart::Parameter(name) => hash.update(parameter(name).unwrap_or_default()),
            RequestPart::Header(name) => hash.update(headers.get(name).map(|it| it.as_bytes()).unwrap_or_default()),
            RequestPart::Cookie(name) => hash.update(cookies::find(headers, name).unwrap_or_default()),
        }
    }

    let key = u64::from_be_bytes(*hash.finish().as_ref().first_chunk()?);
    // Both numbers are hashes. An odd factor keeps different tokens apart.
    endpoints.iter().map(|endpoint| endpoint.token).max_by_key(|token| token.wrapping_mul(key | 1))
}

/// Chooses the endpoint for the round-robin counter `turn`. Never returns one that has `failed` for this request, and
/// returns one that recently failed to connect only if no other is left.
pub fn endpoint(
    endpoints: &[Endpoint],
    round_robin: usize,
    token: Option<u64>,
    failed: &[SocketAddr],
    is_avoided: impl Fn(SocketAddr) -> bool,
) -> Option<Endpoint> {
    let is_left = |endpoint: &&Endpoint| !failed.contains(&endpoint.address);
    let is_good = |endpoint: &&Endpoint| is_left(endpoint) && !is_avoided(endpoint.address);
    let stuck = token.and_then(|token| endpoints.iter().find(|endpoint| endpoint.token == token));
    let next = endpoints.get(round_robin.checked_rem(endpoints.len())?);
    if let Some(endpoint) = stuck.filter(is_good).or(next.filter(is_good)) {
        return Some(*endpoint);
    }

    let mut others: Vec<&Endpoint> = endpoints.iter().filter(is_good).collect();
    if others.is_empty() {
        others.extend(endpoints.iter().filter(is_left));
    }

    // Spread a bad endpoint's requests over all others. Otherwise the next endpoint would get twice its load.
    Some(*others[(round_robin / endpoints.len()).checked_rem(others.len())?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_traffic_of_a_failed_endpoint_is_spread_over_the_others() {
        let endpoints = [0, 1, 2].map(|port| Endpoint { address: ([10; 4], port).into(), token: port.into() });
        let counts = |token, failed: &[usize], avoided: &[u16]| {
            let failed: Vec<_> = failed.iter().map(|index| endpoints[*index].address).collect();
            let mut counts = [0; 3];
            for round_robin in 0..12 {
                if let Some(chosen) =
                    endpoint(&endpoints, round_robin, token, &failed, |it| avoided.contains(&it.port()))
                {
                    counts[usize::from(chosen.address.port())] += 1;
                }
            }
            counts
        };
        assert_eq!(counts(None, &[], &[]), [4, 4, 4]);
        assert_eq!(counts(None, &[], &[0]), [0, 6, 6]);
        assert_eq!(counts(None, &[0], &[1, 2]), [0, 6, 6]);
        assert_eq!(counts(None, &[0, 1, 2], &[]), [0, 0, 0]);
        assert_eq!(counts(Some(1), &[], &[]), [0, 12, 0]);
        assert_eq!(counts(Some(1), &[1], &[]), [6, 0, 6]);
        assert_eq!(counts(Some(9), &[], &[]), [4, 4, 4]);
        assert!(endpoint(&[], 0, None, &[], |_| false).is_none());
    }
}
