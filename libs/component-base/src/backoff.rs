//! Exponential back-off: the delay before a retry doubles with each failure. Jitter ensures that a thousand nodes do
//! not retry in the same millisecond.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Computes retry delays, which double from `first` up to `limit`. Jitter then scales each to between 50 and 100 %.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    failures: u32,
}

impl Backoff {
    /// A back-off that has seen no failure.
    #[must_use]
    pub const fn new(first: Duration, limit: Duration) -> Self {
        Self { first, limit, failures: 0 }
    }

    /// Counts a failure, and returns the delay before the retry.
    pub fn next_wait(&mut self) -> Duration {
        let full = self.ceiling();
        self.failures = self.failures.saturating_add(1);
        // Each new RandomState has different keys. That is random enough here, and saves a dependency.
        let random = RandomState::new().hash_one(self.failures) % 1000;
        full / 2 + (full / 2).mul_f64(f64::from(u32::try_from(random).unwrap_or(0)) / 1000.0)
    }

    /// The current delay, before jitter.
    fn ceiling(&self) -> Duration {
        let factor = 1_u32.checked_shl(self.failures.min(31)).unwrap_or(u32::MAX);
        self.first.checked_mul(factor).unwrap_or(self.limit).min(self.limit)
    }

    /// Resets the back-off after a success: the delays start at `first` again.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_limit_and_keep_their_jitter_in_bounds() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        for full in [100, 200, 400, 800, 1600, 2000, 2000, 2000] {
            let wait = backoff.next_wait();
            let full = Duration::from_millis(full);
            assert!(wait >= full / 2 && wait <= full, "{wait:?} for {full:?}");
        }
        backoff.reset();
        assert!(backoff.next_wait() <= Duration::from_millis(100));
    }

    #[test]
    fn no_number_of_failures_overflows() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
        for _ in 0..100 {
            assert!(backoff.next_wait() <= Duration::from_secs(300));
        }
    }
}
