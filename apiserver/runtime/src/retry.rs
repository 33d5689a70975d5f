//! Retries a background task's step until it succeeds, for example while the datastore has no leader.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use minipod_apiserver_write::registry::Registry;
use minipod_component_base::backoff::Backoff;

/// The initial and the maximum delay between attempts.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Failures are not logged for this long, because a datastore that is starting has no leader yet.
const QUIET_START: Duration = Duration::from_secs(1);

/// Repeats an attempt until it succeeds. Logs `warning` with each error that differs from the last logged one.
pub async fn retry<T, E, F>(warning: &str, attempt: impl Fn() -> F) -> T
where
    E: Display,
    F: Future<Output = Result<T, E>>,
{
    let begun = Instant::now();
    let mut logged = String::new();
    let mut pauses = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        match attempt().await.map_err(|error| error.to_string()) {
            Ok(value) => return value,
            Err(reason) if reason != logged && begun.elapsed() > QUIET_START => {
                tracing::warn!(reason, "{warning}");
                logged = reason;
            }
            Err(_) => {}
        }
        tokio::time::sleep(pauses.next_wait()).await;
    }
}

/// Waits until the cache has everything that was in the datastore when this server started. Before that, the cache is
/// empty or shows a past revision. A route or Service table built from it could lack entries, and the node agents would
/// remove them.
pub async fn caught_up(registry: &Registry) {
    registry.cache.wait_past_revision(0).await;
    retry("a table for the nodes waits for the datastore", || registry.catch_up()).await;
}
