//! Decides when the node reports clock skew relative to its API server.

use minipod_proto::v1::{ClockOffset, Time};

/// Smaller skew is harmless. The warning clears at half of this value.
const SKEW_THRESHOLD_SECONDS: i64 = 60;
/// A single response may have waited in a queue, or while the machine was suspended.
const CONSECUTIVE_SAMPLES: u8 = 3;

#[derive(Debug, Default)]
pub(super) struct ClockComparison {
    /// The number of consecutive samples that contradict the current warning, or its absence.
    contradictions: u8,
    /// The last sample.
    pub ahead_seconds: Option<i64>,
}

impl ClockComparison {
    /// Updates the warning after a response from `server`. The node's clock is `ahead_seconds` ahead of its timestamp.
    pub fn record_sample(&mut self, warning: &mut Option<ClockOffset>, server: &str, time: Time, ahead_seconds: i64) {
        self.ahead_seconds = Some(ahead_seconds);

        let limit = if warning.is_some() { SKEW_THRESHOLD_SECONDS / 2 } else { SKEW_THRESHOLD_SECONDS };
        let is_off = ahead_seconds.saturating_abs() >= limit;
        let is_known = match warning {
            Some(known) => is_off && known.server == server && is_close(known.ahead_seconds, ahead_seconds),
            None => !is_off,
        };
        self.contradictions = if is_known { 0 } else { self.contradictions + 1 };

        if self.contradictions == CONSECUTIVE_SAMPLES {
            self.contradictions = 0;
            let since = warning.as_ref().and_then(|known| known.since).filter(|since| since.seconds <= time.seconds);
            *warning =
                is_off.then(|| ClockOffset { ahead_seconds, server: server.to_owned(), since: since.or(Some(time)) });
        }
    }
}

/// A drifting clock must not cause a status update for every second of drift.
fn is_close(known_seconds: i64, seconds: i64) -> bool {
    known_seconds.abs_diff(seconds) <= (known_seconds.unsigned_abs() / 10).max(SKEW_THRESHOLD_SECONDS.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistent_clock_skew_is_reported_once() {
        for (why, answers, want) in [
            ("a small difference", &[59, -59, 59, 59][..], None),
            ("late answers", &[500, 500, 0, 500, 500], None),
            ("ahead", &[60, 60, 60], Some(60)),
            ("behind", &[-9_000, -9_000, -9_000], Some(-9_000)),
            ("it drifts", &[9_000, 9_000, 9_000, 9_100, 9_200, 9_300], Some(9_000)),
            ("it jumps again", &[90, 90, 90, 9_000, 9_000, 9_000], Some(9_000)),
            ("near the threshold", &[60, 60, 60, 40, 40, 40], Some(60)),
            ("corrected", &[9_000, 9_000, 9_000, 0, 0, 0], None),
            ("nonsense", &[i64::MIN; 4], Some(i64::MIN)),
        ] {
            let mut comparison = ClockComparison::default();
            let mut warning = None;
            for ahead_seconds in answers {
                comparison.record_sample(&mut warning, "https://a:6443", Time::default(), *ahead_seconds);
            }
            assert_eq!(warning.map(|offset| offset.ahead_seconds), want, "{why}");
        }
    }
}
