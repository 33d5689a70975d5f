//! The state of one worker thread, and the state that all threads share.

use std::{
    cell::Cell,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::time::Instant;

use crate::{
    back::pool::Pools,
    client::Pressure,
    guards::{basic::Passwords, rate::Buckets},
    limits::Limits,
    report::stats::{Registry, Stats},
    table::CurrentTable,
    tls,
};

/// Makes the span of a request that has a route. It gets the headers for the backend, and the source of the
/// route. The gateway records the fields `http.request.method`, `http.response.status_code`, `server.address` and
/// `network.peer.address`, and drops the span when it has the head of the answer.
pub type Tracer = Arc<dyn Fn(&mut http::HeaderMap, &str) -> tracing::Span + Send + Sync>;

/// The state that all threads share.
pub struct Shared {
    /// The limits.
    pub limits: Limits,
    /// The newest table.
    pub table: Arc<CurrentTable>,
    /// The server's side of TLS.
    pub tls: tls::Server,
    /// The counters and logs of all Ingresses.
    pub registry: Arc<Registry>,
    /// The counters of the requests without a route.
    pub unrouted: Arc<Stats>,
    /// The state of all rate limits.
    pub buckets: Buckets,
    /// Checks passwords.
    pub passwords: Passwords,
    /// Makes spans.
    pub tracer: Option<Tracer>,
    /// Whether the gateway cannot accept another connection.
    pub is_crowded: AtomicBool,
}

/// The state of one worker thread.
pub struct Worker {
    /// The state of all threads.
    pub shared: Arc<Shared>,
    /// The connections to endpoints.
    pub pools: Rc<Pools>,
    /// The start of the drain.
    pub draining_since: Cell<Option<Instant>>,
}

impl Worker {
    /// The reasons to close unused connections sooner.
    pub fn pressure(&self) -> Pressure {
        let is_crowded = self.shared.is_crowded.load(Ordering::Relaxed);
        Pressure { draining_since: self.draining_since.get(), is_crowded }
    }
}
