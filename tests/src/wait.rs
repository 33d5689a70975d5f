//! Functions that wait for a state, or check that a state lasts.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Maximum duration of a wait. It is enough for a busy CI machine that unpacks a large image and starts a JVM. Tests
/// that pass need a fraction of it.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The delay after an attempt that began at `began`. It grows with the attempt's duration: otherwise a test that polls
/// by running minictl would take a whole core from the cluster under test.
fn pause_after(began: Instant) -> Duration {
    (began.elapsed() * 3).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)
}

/// Repeats `attempt` until it succeeds and returns its value.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what` and the last error.
pub async fn until<T, E: Display, F: Future<Output = Result<T, E>>>(what: &str, mut attempt: impl FnMut() -> F) -> T {
    let start = Instant::now();
    loop {
        let began = Instant::now();
        match attempt().await {
            Ok(value) => return value,
            Err(last) => {
                assert!(start.elapsed() < WAIT_TIMEOUT, "waited {} s for {what}; last: {last}", WAIT_TIMEOUT.as_secs());
                tokio::time::sleep(pause_after(began)).await;
            }
        }
    }
}

/// As [`until`], for code that is not async.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what` and the last error.
pub fn blocking<T>(what: &str, attempt: impl FnMut() -> Result<T, String>) -> T {
    at_most(WAIT_TIMEOUT, what, attempt)
}

/// Like [`blocking`], with a custom timeout.
///
/// # Panics
/// After `limit`, with `what` and the last error.
pub fn at_most<T>(limit: Duration, what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        let began = Instant::now();
        match attempt() {
            Ok(value) => return value,
            Err(last) => assert!(start.elapsed() < limit, "waited {} s for {what}; last: {last}", limit.as_secs()),
        }
        std::thread::sleep(pause_after(began));
    }
}

/// Waits until `condition` holds.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what`.
pub async fn until_true(what: &str, mut condition: impl FnMut() -> bool) {
    until(what, || std::future::ready(if condition() { Ok(()) } else { Err("not yet") })).await;
}

/// Repeats `check` for the time `span`. Use it to check that something does not happen.
///
/// # Panics
/// When `check` fails, with its error.
pub async fn stays<E: Display, F: Future<Output = Result<(), E>>>(
    what: &str,
    span: Duration,
    mut check: impl FnMut() -> F,
) {
    let start = Instant::now();
    while start.elapsed() < span {
        if let Err(broken) = check().await {
            panic!("{what} did not last: {broken}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
