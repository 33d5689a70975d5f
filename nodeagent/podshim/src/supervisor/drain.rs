//! Decides when the pod supervisor (shim) stops waiting for the output of an exited process. It makes no system calls:
//! the caller passes the observations and the time.
//!
//! As long as output arrives, the supervisor waits for all of it, because a slow disk or CPU must not truncate a log.
//! It stops waiting when no output arrives for some time, or when another process keeps the pipe open for too long.

/// How long to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainLimits {
    /// The timeout while no output arrives.
    pub idle_ms: u64,
    /// The total timeout while another process keeps the pipe open.
    pub held_ms: u64,
}

/// The observed state of a process's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputState {
    /// The number of bytes that have arrived so far.
    pub bytes: u64,
    /// Whether any process can still write.
    pub held_open: bool,
}

/// Tracks the wait for a process's remaining output, which starts when it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drain {
    limits: DrainLimits,
    began_ms: u64,
    last_output_ms: u64,
    last_state: OutputState,
}

impl Drain {
    /// Starts to wait. Call it when the process has exited.
    pub fn begin(limits: DrainLimits, last_state: OutputState, now_ms: u64) -> Self {
        Self { limits, began_ms: now_ms, last_output_ms: now_ms, last_state }
    }

    /// Updates the observed state. Returns whether the wait is over.
    pub fn is_over(&mut self, state: OutputState, now_ms: u64) -> bool {
        if state.bytes != self.last_state.bytes {
            self.last_output_ms = now_ms;
        }
        self.last_state = state;
        self.deadline_ms() <= now_ms
    }

    /// Restarts the idle timer. Call it while the receiver of the output accepts no data: that stall must not count as
    /// the end of the output.
    pub fn wait_for_reader(&mut self, now_ms: u64) {
        self.last_output_ms = now_ms;
    }

    /// The time at which the wait ends unless the output's state changes. The caller must check again by then.
    pub fn deadline_ms(&self) -> u64 {
        let idle_ms = self.last_output_ms.saturating_add(self.limits.idle_ms);
        let held_ms = self.began_ms.saturating_add(self.limits.held_ms);
        if self.last_state.held_open { idle_ms.min(held_ms) } else { idle_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry of `checks` has the time, the number of bytes so far, and whether the pipe is held open. Returns the
    /// time of the first check at which the wait was over.
    fn drain_end_ms(checks: &[(u64, u64, bool)]) -> Option<u64> {
        let limits = DrainLimits { idle_ms: 100, held_ms: 1_000 };
        let mut drain = Drain::begin(limits, OutputState { bytes: 7, held_open: true }, 50);
        checks
            .iter()
            .find(|(now_ms, bytes, open)| drain.is_over(OutputState { bytes: *bytes, held_open: *open }, *now_ms))
            .map(|look| look.0)
    }

    #[test]
    fn draining_continues_while_output_arrives() {
        for (what, checks, expected) in [
            ("nothing comes", &[(149, 7, false), (150, 7, false)][..], Some(150)),
            ("a byte now and then", &[(140, 8, false), (230, 9, false), (320, 10, false), (419, 10, false)], None),
            ("it stops", &[(140, 8, false), (239, 8, false), (240, 8, false)], Some(240)),
            (
                "it is seen to flow only when time is up",
                &[(150, 8, false), (249, 8, false), (250, 8, false)],
                Some(250),
            ),
            (
                "it flows for long and nobody else holds it",
                &[(140, 8, false), (5_000, 9, false), (9_000, 10, false)],
                None,
            ),
            (
                "another process goes on writing",
                &[(140, 8, true), (600, 9, true), (1_049, 10, true), (1_050, 11, true)],
                Some(1_050),
            ),
            ("and lets go before", &[(600, 9, true), (1_050, 11, false), (1_060, 12, false)], None),
        ] {
            assert_eq!(drain_end_ms(checks), expected, "{what}");
        }
    }

    #[test]
    fn a_slow_reader_costs_no_output() {
        let limits = DrainLimits { idle_ms: 100, held_ms: u64::MAX };
        let flow = OutputState { bytes: 0, held_open: false };
        let mut drain = Drain::begin(limits, flow, 0);
        for now_ms in (0..10_000).step_by(90) {
            drain.wait_for_reader(now_ms);
        }
        assert!(!drain.is_over(flow, 10_000));
        assert!(drain.is_over(flow, 10_090));
    }
}
