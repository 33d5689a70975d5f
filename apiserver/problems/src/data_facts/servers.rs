//! Tracks each API server's clock skew and failing background work, for `minictl problems` and alerts. Each server
//! (replica) regularly publishes both in its *summary*, a record in the datastore.

use std::sync::Mutex;

use minipod_apiserver_cache::{ObservedReplica, ReplicaSummary, ServerFailure};
use minipod_apiserver_problem_rules::data::{ApiServerFacts, OFF_SECONDS, OngoingFailure};
use minipod_apiserver_tunnels::{servers::name, sessions::Identity};
use minipod_component_base::lock;
use minipod_proto::v1::{DiskReport, Time};
use tokio::sync::watch;

/// This server's failing background work. Other servers learn of it from its summary in the datastore.
pub struct LocalFailures {
    scrub: watch::Receiver<Option<DiskReport>>,
    snapshot: Mutex<Option<OngoingFailure>>,
    renewal: Mutex<Option<OngoingFailure>>,
}

impl LocalFailures {
    /// `scrub` has the findings of the server's scrubber.
    pub fn new(scrub: watch::Receiver<Option<DiskReport>>) -> Self {
        Self { scrub, snapshot: Mutex::default(), renewal: Mutex::default() }
    }

    /// Records the result of a scheduled snapshot. `reason` is `None` after a success.
    pub fn note_snapshot(&self, reason: Option<String>) {
        note(&self.snapshot, reason);
    }

    /// Records the result of renewing the serving certificate and the kubeconfigs that the server writes.
    pub fn note_renewal(&self, reason: Option<String>) {
        note(&self.renewal, reason);
    }

    /// Adds the failures and the current time to a summary.
    pub fn add_to(&self, summary: ReplicaSummary, now: Time) -> ReplicaSummary {
        let [snapshot_failure, renewal_failure] = [&self.snapshot, &self.renewal].map(|failure| {
            lock(failure)
                .clone()
                .map(|failure| ServerFailure { since_s: failure.since.seconds, reason: failure.reason })
        });
        let scrub = self.scrub.borrow().clone().map(Box::new);
        ReplicaSummary { written_ms: now.unix_ms(), snapshot_failure, renewal_failure, scrub, ..summary }
    }
}

fn note(failure: &Mutex<Option<OngoingFailure>>, reason: Option<String>) {
    let mut failure = lock(failure);
    *failure = OngoingFailure::after(failure.as_ref(), reason, minipod_clock::now().into());
}

/// The health of this server and of the `others`. `before` is the previous result.
pub(super) fn all(
    own: &Identity,
    failures: &LocalFailures,
    others: &[ObservedReplica],
    before: &[ApiServerFacts],
    now: Time,
) -> Vec<ApiServerFacts> {
    let [snapshot_failure, renewal_failure] =
        [&failures.snapshot, &failures.renewal].map(|failure| lock(failure).clone());
    let address = name(&own.secure, &own.relay);
    let scrub = failures.scrub.borrow().clone();
    let own = ApiServerFacts { address, clock: None, snapshot_failure, renewal_failure, scrub };
    std::iter::once(own).chain(others.iter().map(|seen| of_other(seen, before, now))).collect()
}

fn of_other(seen: &ObservedReplica, before: &[ApiServerFacts], now: Time) -> ApiServerFacts {
    let [snapshot_failure, renewal_failure] = [&seen.snapshot_failure, &seen.renewal_failure].map(|failure| {
        failure
            .clone()
            .map(|failure| OngoingFailure { since: Time::from_unix(failure.since_s, 0), reason: failure.reason })
    });

    let arrived_ms = now.unix_ms() - i64::try_from(seen.at.elapsed().as_millis()).unwrap_or(0);
    // A record without a time says nothing about the clock.
    let ahead_seconds = if seen.written_ms == 0 { 0 } else { seen.written_ms.saturating_sub(arrived_ms) / 1_000 };
    let address = name(&seen.secure, &seen.relay);
    let known = before.iter().find(|server| server.address == address).and_then(|server| server.clock);
    let scrub = seen.scrub.clone();
    ApiServerFacts { address, clock: clock(known, ahead_seconds, now), snapshot_failure, renewal_failure, scrub }
}

/// Keeps the known clock skew while new measurements are close to it, so that jitter causes no updates.
fn clock(known: Option<(i64, Time)>, ahead_seconds: i64, now: Time) -> Option<(i64, Time)> {
    match known {
        Some((seconds, _)) if seconds.abs_diff(ahead_seconds) < OFF_SECONDS.unsigned_abs() / 2 => known,
        _ if ahead_seconds.saturating_abs() < OFF_SECONDS => None,
        _ => Some((ahead_seconds, known.map_or(now, |(_, since)| since))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_keeps_its_start_time_until_the_clocks_agree() {
        let mut known = None;
        let rows = [(59, None), (60, Some((60, 1))), (45, Some((60, 1))), (-900, Some((-900, 1))), (1, None)];
        for (second, (ahead_seconds, want)) in (0..).zip(rows) {
            known = clock(known, ahead_seconds, Time::from_unix(second, 0));
            assert_eq!(known.map(|(seconds, since)| (seconds, since.seconds)), want, "{ahead_seconds}");
        }
    }
}
