//! Timers that start at a stored timestamp. A clock jump neither expires them early nor stalls them.

use std::sync::{Mutex, PoisonError};
use std::time::{Instant, UNIX_EPOCH};

/// The wall clock has jumped if it gains or loses more than this on the monotonic clock between two readings.
const JUMP_MS: u64 = 5_000;
/// A timer honors a start time up to this far in the future, so that a small clock step does not repeat work.
const TOLERANCE_MS: i64 = 300_000;
/// A clock that has run for this long without a jump is trusted. Without this limit, long timers would never expire on
/// a machine that is off each night.
const TRUSTED_AFTER_MS: i64 = 6 * 3_600_000;

/// A wall clock reading from which timer expiry can be computed. Times are milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// The current time.
    pub now_ms: i64,
    /// The process has run since this time, and the clock has not jumped since.
    pub steady_since_ms: i64,
}

impl Timers {
    /// Reads the clock. Only these readings notice jumps, and the first one counts as a jump.
    #[must_use]
    pub fn now() -> Timers {
        static LAST: Mutex<Option<(Instant, Timers)>> = Mutex::new(None);
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        let now_ms = crate::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        let timers = match *last {
            Some((read_at, timers)) => timers.after(read_at.elapsed().as_millis() as i64, now_ms),
            None => Timers { now_ms, steady_since_ms: now_ms },
        };
        *last = Some((Instant::now(), timers));
        timers
    }

    /// A reading of a clock that has never jumped.
    #[must_use]
    pub fn steady(now_ms: i64) -> Timers {
        Timers { now_ms, steady_since_ms: 0 }
    }

    /// The next reading, if the process has run for `run_ms` more and the clock then shows `now_ms`.
    #[must_use]
    pub fn after(self, run_ms: i64, now_ms: i64) -> Timers {
        let has_jumped = (self.now_ms + run_ms).abs_diff(now_ms) > JUMP_MS;
        Timers { now_ms, steady_since_ms: if has_jumped { now_ms } else { self.steady_since_ms } }
    }

    /// Whether a past event's stored timestamp comes from a clock that was ahead. Nothing may wait for such a time.
    #[must_use]
    pub fn is_ahead(self, event_ms: i64) -> bool {
        event_ms > self.now_ms + TOLERANCE_MS
    }

    /// The expiry time of a timer of `seconds` that started at a stored timestamp.
    #[must_use]
    pub fn end_ms(self, start_ms: i64, seconds: i64) -> i64 {
        let length_ms = seconds.saturating_mul(1_000);
        if seconds <= 0 {
            start_ms.min(self.now_ms)
        } else if self.is_ahead(start_ms) {
            self.steady_since_ms.saturating_add(length_ms)
        } else {
            start_ms.saturating_add(length_ms).max(self.steady_since_ms + length_ms.min(TRUSTED_AFTER_MS))
        }
    }

    /// Whether a timer has [expired](Self::end_ms).
    #[must_use]
    pub fn has_ended(self, start_ms: i64, seconds: i64) -> bool {
        self.end_ms(start_ms, seconds) <= self.now_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_jump_neither_fires_nor_stalls_a_timer() {
        const START_MS: i64 = 1_800_000_000_000;
        const DAY_S: i64 = 86_400;

        // The clock jumps 10 s after the start.
        for (seconds, jump_s, remaining_s) in [
            (60, 0, 50),
            (60, 2, 48),
            (60, -100, 150),
            (60, DAY_S, 60),
            (60, -DAY_S, 60),
            (0, -100, 0),
            (0, -DAY_S, 0),
            (DAY_S, 60, DAY_S - 70),
            (DAY_S, 999 * DAY_S, 6 * 3_600),
            (DAY_S, -999 * DAY_S, DAY_S),
        ] {
            let jumped = Timers::steady(START_MS).after(10_000, START_MS + (10 + jump_s) * 1_000);
            let later = |run_s: i64| jumped.after(run_s * 1_000, jumped.now_ms + run_s * 1_000);
            let found = (0..=DAY_S).find(|run_s| later(*run_s).has_ended(START_MS, seconds));
            assert_eq!(found, Some(remaining_s), "a timer of {seconds} s and a jump of {jump_s} s");
        }
    }

    #[test]
    fn the_time_before_the_start_of_the_process_does_not_count() {
        assert!(!Timers::now().has_ended(0, 3_600));
    }
}
