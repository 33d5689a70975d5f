//! Access rules (`AccessRules` in the routing table): source ranges, rate and concurrency limits, and authentication. A
//! request must pass them before its route's action runs.

pub mod basic;
pub mod connections;
pub mod external;
pub mod publishing;
pub mod rate;

use std::net::IpAddr;

use http::StatusCode;
use minipod_routing::route::AccessRules;

use crate::message::{forwarded::is_in, local_reply::LocalReply};

/// Checks the source ranges. A denied range takes precedence over an allowed one. Returns whether the client must
/// authenticate.
pub fn check_ranges(guards: &AccessRules, client: IpAddr) -> Result<bool, LocalReply> {
    let is_listed = is_in(&guards.allowed, client);
    let has_auth = guards.basic.is_some() || guards.external.is_some();
    let may_proceed = is_listed || guards.allowed.is_empty() || (guards.is_any_enough && has_auth);
    if is_in(&guards.denied, client) || !may_proceed {
        return Err(LocalReply::new(StatusCode::FORBIDDEN, "the route does not allow the client's address"));
    }
    Ok(has_auth && !(guards.is_any_enough && is_listed))
}
