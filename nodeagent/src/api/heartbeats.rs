//! Decides when the agent sends its heartbeats, and when the API server has been silent for too long.

use std::time::Duration;

use minipod_component_base::clock::wall_us;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// The agent sends heartbeats at multiples of this time on the wall clock, so the heartbeats of many nodes arrive
/// together. That saves CPU time on the API server, where waking up for a heartbeat costs more than answering it.
const GRID_US: u64 = 100_000;

/// Returns a timer that ticks once for each heartbeat. The first tick comes within a tenth of a second.
pub(super) fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + Duration::from_micros(GRID_US - wall_us() % GRID_US), period);
    // With `Skip`, a late tick does not shift the later ones.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// The time since the API server's last message.
pub(super) struct Silence {
    patience: Duration,
    since: Instant,
    unanswered: u32,
}

impl Silence {
    /// Time alone proves nothing, because an agent that stood still has asked for no answer.
    const MIN_UNANSWERED: u32 = 2;

    pub(super) fn new(period: Duration, now: Instant) -> Self {
        Self { patience: (period * 3).max(Duration::from_secs(3)), since: now, unanswered: 0 }
    }

    /// Records a message of the API server.
    pub(super) fn end(&mut self, now: Instant) {
        (self.since, self.unanswered) = (now, 0);
    }

    /// Counts a heartbeat that is due. Returns the length of the silence if the session should end instead.
    pub(super) fn count_heartbeat(&mut self, now: Instant) -> Option<Duration> {
        let length = now - self.since;
        let is_too_long = length > self.patience && self.unanswered >= Self::MIN_UNANSWERED;
        self.unanswered += 1;
        is_too_long.then_some(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_server_is_left_after_three_periods_but_not_for_a_stall_of_the_agent() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let verdicts = |silence: &mut Silence, ticks: [u64; 3]| {
            ticks.map(|tick| silence.count_heartbeat(at(tick)).map(|length| length.as_secs()))
        };
        let mut silence = Silence::new(Duration::from_secs(5), start);
        assert_eq!(verdicts(&mut silence, [5, 10, 16]), [None, None, Some(16)]);
        silence.end(at(20));
        assert_eq!(verdicts(&mut silence, [80, 85, 90]), [None, None, Some(70)], "the agent stood still for a minute");
    }
}
