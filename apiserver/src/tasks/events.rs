//! Writes the events that `minipod_apiserver_write::events` has queued. Identical events are aggregated into one
//! object, and old events are deleted.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::Filter;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    events::Queue,
    request::{Operation, WriteRequest},
};
use minipod_clock::Timers;
use minipod_proto::{
    Kind,
    v1::{Object, object},
};

/// Maximum number of events that are written in a burst. After a burst, at most [`PER_SECOND`] events are written each
/// second. Both limits are a small fraction of the datastore's write throughput.
const BURST: f64 = 200.0;
const PER_SECOND: f64 = 50.0;
/// An event that precedes a pod's start waits this long, so that its write does not slow down the start.
const START_DELAY: Duration = Duration::from_millis(50);
/// Such an event waits only if no other event came for this long. In a burst, the waits would add up.
const QUIET: Duration = Duration::from_millis(100);
/// Events are kept this long after they were last seen (Kubernetes: `--event-ttl`).
const EVENT_TTL_S: i64 = 3_600;
/// How often expired events are deleted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of concurrent deletions of old events: about as many as fit into one datastore transaction.
const SWEPT_AT_ONCE: usize = 128;

/// Writes the queued events through `chain`, the API server's admission and storage pipeline.
pub async fn run(chain: Arc<WriteChain>, mut queue: Queue) {
    let mut last_event = Instant::now();
    let mut tokens = TokenBucket { level: BURST, at: last_event };
    let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        // Both arms are cancel safe: `recv` and `tick` lose nothing.
        tokio::select! {
            pending = queue.receiver.recv() => {
                let Some(pending) = pending else { return };
                if pending.precedes_start && last_event.elapsed() > QUIET {
                    tokio::time::sleep(START_DELAY).await;
                }
                last_event = Instant::now();
                if !tokens.take(last_event) {
                    queue.dropped.increment();
                } else if let Err(error) = chain.store_event(&pending).await {
                    tracing::debug!(%error, "an event is lost");
                }
            }
            _ = sweep.tick() => {
                if let Err(error) = sweep_old(&chain).await {
                    tracing::debug!(%error, "old events stay for now");
                }
            }
        }
    }
}

/// A token bucket, which limits the rate of writes. `level` is the number of tokens at the time `at`.
struct TokenBucket {
    level: f64,
    at: Instant,
}

impl TokenBucket {
    fn take(&mut self, now: Instant) -> bool {
        self.level = (self.level + now.saturating_duration_since(self.at).as_secs_f64() * PER_SECOND).min(BURST);
        self.at = now;
        let has_token = self.level >= 1.0;
        if has_token {
            self.level -= 1.0;
        }
        has_token
    }
}

/// Deletes old events. No new events are written meanwhile, so the deletions run concurrently to finish quickly.
async fn sweep_old(chain: &WriteChain) -> Result<(), ApiError> {
    let timers = Timers::now();
    let (mut old, _) = chain.registry.cache.list(Kind::Event, &Filter::everything(Kind::Event)?);
    old.retain(|entry| seen_at(&entry.object.peek(), timers).is_some_and(|at| timers.has_ended(at, EVENT_TTL_S)));
    let delete = |entry| chain.delete_entry(WriteRequest::by_server(Operation::Delete, Kind::Event), entry);
    let results: Vec<_> = stream::iter(old).map(delete).buffer_unordered(SWEPT_AT_ONCE).collect().await;
    results.into_iter().collect()
}

/// When the event last happened, in milliseconds since the epoch. If the reporter's clock is ahead, the object's
/// creation time is used.
fn seen_at(object: &Object, timers: Timers) -> Option<i64> {
    let Some(object::Kind::Event(event)) = &object.kind else { return None };
    let at = event.last_timestamp.or(event.first_timestamp).filter(|at| !timers.is_ahead(at.unix_ms()));
    Some(at.or(object.meta().creation_timestamp).map_or(0, |at| at.unix_ms()))
}
