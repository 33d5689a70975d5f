//! Health checking for the WireGuard path to a peer: schedules ICMP echo probes, and decides whether the path works.

use std::time::Duration;

use super::PathState;

/// A path is suspect when the device has been sending for this long without receiving anything. A working peer would
/// have responded.
const SUSPECT_AFTER: Duration = Duration::from_secs(3);
/// After this long without a reply, two echoes have been lost and the agents search for another path.
const FAILOVER_AFTER: Duration = Duration::from_secs(2);
/// A path is broken after this long without a reply. It allows for two lost WireGuard handshakes, which are retried
/// after 5 s.
const BROKEN_AFTER: Duration = Duration::from_secs(13);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// The delay between attempts while there are signs that the next attempt will succeed.
const SHORT_BACKOFF: Duration = Duration::from_secs(5);

/// A retry schedule. Each delay is a quarter of the time since the first attempt. So an outage lasts at most a quarter
/// longer than its cause, and a node that stays down costs little.
#[derive(Debug, Clone, Copy)]
pub(super) struct Backoff {
    first: Duration,
    last: Duration,
    pub(super) next: Duration,
}

impl Backoff {
    pub(super) fn from(first: Duration) -> Self {
        Self { first, last: first, next: first }
    }

    pub(super) fn record(&mut self, now: Duration, max_backoff: Duration) {
        self.last = now;
        self.next = now + (now.saturating_sub(self.first) / 4).clamp(MIN_BACKOFF, max_backoff);
    }

    pub(super) fn shorten_backoff(&mut self) {
        self.next = self.next.min(self.last + SHORT_BACKOFF);
    }
}

/// The results of the small echoes on one path.
#[derive(Debug)]
pub(super) struct PathHealth {
    pub(super) state: PathState,
    /// The retry schedule for echoes since the last reply. Until the first one is sent, `next` is when it is due.
    echoes: Backoff,
    is_unanswered: bool,
    /// The time since which the device has sent data and received nothing.
    unanswered_since: Option<Duration>,
}

impl PathHealth {
    pub(super) fn new(first_echo: Duration) -> Self {
        let echoes = Backoff::from(first_echo);
        Self { state: PathState::Undecided, echoes, is_unanswered: false, unanswered_since: None }
    }

    /// Whether the last echo has no reply yet.
    pub(super) fn is_unanswered(&self) -> bool {
        self.is_unanswered
    }

    /// Whether so many echoes are lost that another path is needed.
    pub(super) fn is_failing(&self, now: Duration) -> bool {
        self.is_unanswered && now >= self.echoes.first + FAILOVER_AFTER
    }

    pub(super) fn next_echo(&self) -> Duration {
        let suspect_at = self.unanswered_since.filter(|_| !self.is_unanswered).map(|since| since + SUSPECT_AFTER);
        suspect_at.map_or(self.echoes.next, |at| at.min(self.echoes.next))
    }

    pub(super) fn record_echo(&mut self, now: Duration, max_backoff: Duration) {
        if !self.is_unanswered {
            (self.echoes, self.is_unanswered) = (Backoff::from(now), true);
        }
        if now >= self.echoes.first + BROKEN_AFTER {
            self.state = PathState::Broken;
        }
        self.echoes.record(now, max_backoff);
    }

    pub(super) fn record_reply(&mut self, next_echo: Duration) {
        *self = Self { state: PathState::Works, ..Self::new(next_echo) };
    }

    /// Records the device's traffic with the peer since the last poll, on a direct path.
    pub(super) fn record_traffic(&mut self, now: Duration, has_sent_data: bool, has_received: bool) {
        if has_received {
            self.unanswered_since = None;
        } else if has_sent_data {
            self.unanswered_since.get_or_insert(now);
        }
    }

    pub(super) fn probe_now(&mut self, now: Duration) {
        self.echoes.next = self.echoes.next.min(now);
    }

    /// Shortens a long back-off between the echoes on an unresponsive path.
    pub(super) fn shorten_backoff(&mut self) {
        if self.is_unanswered {
            self.echoes.shorten_backoff();
        }
    }
}
