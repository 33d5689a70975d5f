//! Holds a request during a *planned gap*, in which its backend's last ready pod is being replaced.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::StatusCode;
use minipod_routing::table::Gap;
use tokio::time::timeout;

use crate::{
    client::Client,
    limits::Limits,
    message::local_reply::LocalReply,
    table::{Backend, CurrentTable, Table},
};

/// How many backends can use their full [`Limits::gap_requests`] at once.
const FULL_BACKENDS: usize = 4;

/// The requests that wait on this node.
#[derive(Default)]
pub struct GapQueue {
    /// Their number, by backend id.
    counts: Mutex<HashMap<u64, usize>>,
}

/// Counts one request until it is dropped.
struct Place<'a> {
    queue: &'a GapQueue,
    backend: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut counts = self.queue.counts();
        if let Some(count @ 2..) = counts.remove(&self.backend) {
            counts.insert(self.backend, count - 1);
        }
    }
}

/// A request for a backend that may be in a gap.
#[derive(Clone, Copy)]
pub struct GapRequest<'a> {
    /// The backend's name.
    pub backend: &'a str,
    /// The connection.
    pub client: &'a Client,
    /// The client's address, which a trusted proxy may have reported.
    pub sender: IpAddr,
}

impl GapRequest<'_> {
    /// The backend and its gap, if the request has to wait.
    fn gap_in<'t>(&self, table: &'t Table) -> Option<(&'t Backend, &'t Gap)> {
        let backend = table.backend(self.backend)?;
        let gap = backend.gap.as_ref().filter(|gap| !gap.exempt_clients.contains(&self.sender))?;
        Some((backend, gap))
    }
}

impl GapQueue {
    /// If the backend is in a gap in `table`, waits for a routing table in which that has ended, and returns it.
    pub async fn wait(
        &self,
        request: GapRequest<'_>,
        table: &Table,
        current: &CurrentTable,
        limits: &Limits,
    ) -> Result<Option<Arc<Table>>, LocalReply> {
        let Some((backend, gap)) = request.gap_in(table) else { return Ok(None) };
        let _place = self.take_place(backend.id, limits.gap_requests)?;

        // The box keeps the state of this rare step out of each connection's memory.
        let end = current.until(|table| request.gap_in(table).is_none());
        let Ok(table) = Box::pin(timeout(Duration::from_millis(gap.timeout_ms), end)).await else {
            return Err(unavailable("the Service's next pod has not become ready in time"));
        };

        request.client.check_presence().await;
        Ok(Some(table))
    }

    fn take_place(&self, backend: u64, limit: usize) -> Result<Place<'_>, LocalReply> {
        let mut counts = self.counts();
        let own = counts.get(&backend).copied().unwrap_or(0);
        if own >= limit || counts.values().sum::<usize>() >= limit * FULL_BACKENDS {
            return Err(unavailable("too many requests wait for the Service's next pod"));
        }

        counts.insert(backend, own + 1);
        Ok(Place { queue: self, backend })
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<u64, usize>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unavailable(reason: &'static str) -> LocalReply {
    LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_backend_and_the_node_have_a_limited_number_of_places() {
        let queue = GapQueue::default();
        let fill = |backend| Vec::from_iter((0..3).filter_map(|_| queue.take_place(backend, 2).ok()));

        let places = [1, 2, 3, 4, 5].map(fill);
        assert_eq!(places.each_ref().map(Vec::len), [2, 2, 2, 2, 0]);

        drop(places);
        assert!(queue.counts().is_empty());
    }
}
