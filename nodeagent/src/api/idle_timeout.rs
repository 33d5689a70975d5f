//! The idle timeout of the node agent's session, its stream to an API server: detects a server that has stopped
//! responding to heartbeats.

use std::time::Duration;

use tokio::time::Instant;

/// The time since the API server's last message.
pub(super) struct IdleTimeout {
    time_limit: Duration,
    since: Instant,
    unanswered: u32,
}

impl IdleTimeout {
    /// Elapsed time alone proves nothing: if the agent itself was stalled, it sent no heartbeats to respond to.
    const MIN_UNANSWERED: u32 = 2;

    pub(super) fn new(period: Duration, now: Instant) -> Self {
        Self { time_limit: (period * 3).max(Duration::from_secs(3)), since: now, unanswered: 0 }
    }

    /// Records a message from the API server.
    pub(super) fn reset(&mut self, now: Instant) {
        (self.since, self.unanswered) = (now, 0);
    }

    /// Counts a heartbeat that is due. Returns the idle time if the session should be closed instead.
    pub(super) fn count_heartbeat(&mut self, now: Instant) -> Option<Duration> {
        let length = now - self.since;
        let is_too_long = length > self.time_limit && self.unanswered >= Self::MIN_UNANSWERED;
        self.unanswered += 1;
        is_too_long.then_some(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_times_out_after_three_idle_periods_unless_the_agent_stalled() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let verdicts = |idle_timeout: &mut IdleTimeout, ticks: [u64; 3]| {
            ticks.map(|tick| idle_timeout.count_heartbeat(at(tick)).map(|length| length.as_secs()))
        };

        let mut idle_timeout = IdleTimeout::new(Duration::from_secs(5), start);
        assert_eq!(verdicts(&mut idle_timeout, [5, 10, 16]), [None, None, Some(16)]);
        idle_timeout.reset(at(20));
        assert_eq!(
            verdicts(&mut idle_timeout, [80, 85, 90]),
            [None, None, Some(70)],
            "the agent stood still for a minute"
        );

        idle_timeout.reset(at(100));
        assert_eq!(verdicts(&mut idle_timeout, [105, 110, 115]), [None; 3], "three periods are still in time");
    }
}
