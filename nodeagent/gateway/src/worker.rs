//! The per-thread and shared state of the gateway (the node's ingress proxy).

use std::{
    cell::Cell,
    net::IpAddr,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use minipod_routing::{matching::host_name, route::Route};
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    access::{
        basic::PasswordVerifier,
        connections::{ConcurrencyLimiter, RequestSlot},
        rate::RateLimiter,
    },
    client::{Client, Pressure},
    limits::Limits,
    lookup,
    message::local_reply::LocalReply,
    report::{
        log_buffer::{LogBuffer, LogDetails},
        stats::{Registry, RequestOutcome, RequestRecord, Stats},
    },
    table::{CurrentTable, Table},
    tls,
    upstream::{
        gap::{GapQueue, GapRequest},
        pool::Pools,
    },
};

/// Creates the span of a request that has a route. It gets the headers for the backend, and the key of the Ingress or
/// Gateway API route. The gateway records the fields `http.request.method`, `http.response.status_code`,
/// `server.address` and `network.peer.address`, and drops the span when it has the response headers.
pub type Tracer = Arc<dyn Fn(&mut http::HeaderMap, &str) -> tracing::Span + Send + Sync>;

/// The state that all threads share.
pub struct Shared {
    /// The limits.
    pub limits: Limits,
    /// The latest routing table.
    pub table: Arc<CurrentTable>,
    /// The TLS server configuration.
    pub tls: tls::Server,
    /// The counters and logs of all Ingresses.
    pub registry: Arc<Registry>,
    /// The counters of the requests without a route.
    pub unrouted: Arc<Stats>,
    /// The state of all rate limits.
    pub buckets: RateLimiter,
    /// The state of all concurrency limits.
    pub slots: ConcurrencyLimiter,
    /// The requests that wait for a backend's next pod.
    pub gaps: GapQueue,
    /// The buffered lines for the access log file.
    pub lines: LogBuffer,
    /// The unused bytes of [`Limits::h2_spare_bytes`].
    pub spare_window: Semaphore,
    /// Checks passwords.
    pub passwords: PasswordVerifier,
    /// Creates spans.
    pub tracer: Option<Tracer>,
    /// Whether the gateway cannot accept another connection.
    pub is_overloaded: AtomicBool,
}

impl Shared {
    /// See [`GapQueue::wait`].
    pub async fn wait_in_gap(&self, request: GapRequest<'_>, table: &Table) -> Result<Option<Arc<Table>>, LocalReply> {
        self.gaps.wait(request, table, &self.table, &self.limits).await
    }

    /// Counts a request against its route's rate and concurrency limits, or rejects it.
    pub fn admit(&self, route: &Route, client: IpAddr) -> Result<Option<RequestSlot>, LocalReply> {
        if let Some(rate) = &route.guards.rate {
            self.buckets.admit(rate, &route.source, client)?;
        }
        route.guards.connections.as_ref().map_or(Ok(None), |guard| self.slots.take(guard, &route.source, client))
    }

    /// Counts a request, and adds it to the logs.
    pub fn record(&self, table: &Table, stats: &Stats, record: &RequestRecord<'_>, details: Option<&LogDetails>) {
        stats.record(record);
        if let Some(format) = table.settings.access_log {
            self.lines.add(format, stats.source(), record, details.unwrap_or(&LogDetails::default()));
        }
    }

    /// Records a request that was rejected before routing. Its method, host and path may be empty.
    pub fn record_early(&self, client: &Client, [method, host, path]: [&str; 3], local_reply: &LocalReply) {
        let table = self.table.get();
        let host = host_name(client.server_name.get().filter(|_| host.is_empty()).map_or(host, String::as_str));
        let stats = lookup::nearest(&table, client, &host, path).map_or(&self.unrouted, |route| &route.stats);
        self.record(
            &table,
            stats,
            &RequestRecord::brief(client.peer, [method, &host, path], RequestOutcome::of(local_reply)),
            None,
        );
    }
}

/// The state of one worker thread.
pub struct Worker {
    /// The state shared by all threads.
    pub shared: Arc<Shared>,
    /// The connections to endpoints.
    pub pools: Rc<Pools>,
    /// The start of the drain.
    pub draining_since: Cell<Option<Instant>>,
}

impl Worker {
    /// The reasons to close idle connections sooner.
    pub fn pressure(&self) -> Pressure {
        let is_overloaded = self.shared.is_overloaded.load(Ordering::Relaxed);
        Pressure { draining_since: self.draining_since.get(), is_overloaded }
    }
}
