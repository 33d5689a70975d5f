//! The checks that a request must pass before its route's action.

pub mod basic;
pub mod external;
pub mod rate;

use std::net::IpAddr;

use http::StatusCode;
use minipod_routing::route::Guards;

use crate::message::{forwarded::is_in, refusal::Refusal};

/// Checks the source ranges. A denied range counts before an allowed one.
pub fn check_ranges(guards: &Guards, client: IpAddr) -> Result<(), Refusal> {
    if is_in(&guards.denied, client) || !(guards.allowed.is_empty() || is_in(&guards.allowed, client)) {
        return Err(Refusal::new(StatusCode::FORBIDDEN, "the route does not allow the client's address"));
    }
    Ok(())
}
