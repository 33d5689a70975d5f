//! Schedules MTU probes (large ICMP echoes) on the WireGuard path to a peer, and feeds the results into path MTU
//! discovery.

use std::time::Duration;

use crate::path_mtu::MtuSearch;

/// How long a round of probes waits for replies.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between MTU checks on a path that carries traffic.
const CHECK_EVERY: Duration = Duration::from_secs(30);
/// How much traffic makes a check due, in full-size packets. The checks of both ends stay below this, so they do not
/// trigger each other.
const TRAFFIC_PACKETS: u64 = 6;

/// The MTU of one path.
#[derive(Debug)]
pub(super) struct MtuProber {
    search: MtuSearch,
    /// The current round's deadline, and the sizes of its replies so far.
    round: Option<(Duration, Vec<u32>)>,
    /// Whether a search has finished since the agent started.
    pub(super) is_measured: bool,
    next_check: Duration,
    sent_bytes: u64,
}

impl MtuProber {
    pub(super) fn new(full: u32) -> Self {
        let search = MtuSearch::new(full, None);
        Self { search, round: None, is_measured: false, next_check: Duration::ZERO, sent_bytes: 0 }
    }

    pub(super) fn mtu(&self) -> Option<u32> {
        self.search.mtu()
    }

    pub(super) fn full(&self) -> u32 {
        self.search.full()
    }

    pub(super) fn round_end(&self) -> Option<Duration> {
        self.round.as_ref().map(|(end, _)| *end)
    }

    /// Marks the result as unconfirmed, because the path or the device's MTU has changed.
    pub(super) fn renew(&mut self, full: u32) {
        (self.search, self.round) = (MtuSearch::new(full, self.mtu()), None);
    }

    pub(super) fn record_sent(&mut self, bytes: u64) {
        self.sent_bytes = self.sent_bytes.saturating_add(bytes);
    }

    /// Begins a round if the search needs one. Returns the sizes of the echoes to send, as the next functions do.
    pub(super) fn continue_search(&mut self, now: Duration) -> Vec<u32> {
        if self.search.is_undecided() { self.begin_round(now) } else { Vec::new() }
    }

    /// Begins a round if a check is due. The device does not count the traffic of a relayed path, so that always counts
    /// as busy.
    pub(super) fn check(&mut self, now: Duration, is_relayed: bool) -> Vec<u32> {
        if now < self.next_check {
            return Vec::new();
        }
        self.next_check = now + CHECK_EVERY;
        let is_busy = std::mem::take(&mut self.sent_bytes) > TRAFFIC_PACKETS * u64::from(self.full());
        if is_busy || is_relayed { self.begin_round(now) } else { Vec::new() }
    }

    pub(super) fn record_reply(&mut self, now: Duration, size: u32) -> Vec<u32> {
        let Some((end, answered)) = &mut self.round else { return self.continue_search(now) };
        if !answered.contains(&size) && self.search.sizes().contains(&size) {
            answered.push(size);
        }
        if size == self.search.full() {
            *end = now;
        }
        self.end_round(now)
    }

    /// Finishes the round if its deadline has passed.
    pub(super) fn end_round(&mut self, now: Duration) -> Vec<u32> {
        let Some((_, answered)) = self.round.take_if(|(end, _)| now >= *end) else { return Vec::new() };
        self.search.record(&answered);
        self.is_measured |= answered.is_empty() || !self.search.is_undecided();
        // An unresponsive peer gets no more large echoes until it replies to a small one.
        if answered.is_empty() { Vec::new() } else { self.continue_search(now) }
    }

    fn begin_round(&mut self, now: Duration) -> Vec<u32> {
        if self.round.is_some() {
            return Vec::new();
        }
        self.round = Some((now + ROUND_TIMEOUT, Vec::new()));
        self.next_check = now + CHECK_EVERY;
        self.search.sizes()
    }
}
