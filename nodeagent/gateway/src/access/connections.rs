//! Limits the number of concurrent requests per client.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use http::StatusCode;
use minipod_routing::route::ConnectionLimit;

use super::rate::limit_key;
use crate::{
    message::{forwarded::is_in, local_reply::LocalReply},
    weak_map::WeakMap,
};

/// The in-flight requests per client and Ingress. The counts survive route changes.
#[derive(Default)]
pub struct ConcurrencyLimiter(WeakMap<AtomicU32>);

/// Counts as an open request until it is dropped.
pub struct RequestSlot(Arc<AtomicU32>);

impl ConcurrencyLimiter {
    /// Counts a request of `client` for the Ingress `source`, or refuses it. `None`: the client has no limit.
    pub fn take(
        &self,
        guard: &ConnectionLimit,
        source: &str,
        client: IpAddr,
    ) -> Result<Option<RequestSlot>, LocalReply> {
        if is_in(&guard.exempt, client) {
            return Ok(None);
        }
        let slot = RequestSlot(self.0.get(&format!("{source} {}", limit_key(client))));
        if slot.0.fetch_add(1, Ordering::Relaxed) >= guard.limit {
            let reason = "the client has more open requests than the route allows";
            return Err(LocalReply::new(StatusCode::TOO_MANY_REQUESTS, reason));
        }
        Ok(Some(slot))
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
