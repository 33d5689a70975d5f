//! Limits the rate at which all passes of a daemon read.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use minipod_component_base::lock;

/// About a fifth of what an SD card delivers.
pub(crate) const BYTES_PER_SECOND: u64 = 8 << 20;
/// Shorter delays add up before a thread sleeps.
const MIN_SLEEP: Duration = Duration::from_millis(20);

/// The read budget that the passes share.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// When the bytes read so far are paid for.
    paid_at: Mutex<Option<Instant>>,
    /// Whether a user is waiting for the result.
    is_lifted: AtomicBool,
}

impl Throttle {
    pub fn set_lifted(&self, is_lifted: bool) {
        self.is_lifted.store(is_lifted, Ordering::Relaxed);
    }

    pub fn is_lifted(&self) -> bool {
        self.is_lifted.load(Ordering::Relaxed)
    }

    /// How long a thread must sleep after it has read these bytes.
    pub fn delay_after(&self, bytes: u64, now: Instant) -> Duration {
        if self.is_lifted() {
            return Duration::ZERO;
        }

        let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_SECOND);
        let mut paid_at = lock(&self.paid_at);
        let end = paid_at.map_or(now, |paid_at| paid_at.max(now)) + cost;
        *paid_at = Some(end);

        let delay = end - now;
        if delay < MIN_SLEEP { Duration::ZERO } else { delay }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_of_any_size_keep_to_the_rate_and_idle_time_earns_nothing() {
        for chunk in [4 << 10, 256 << 10, 8 << 20] {
            let throttle = Throttle::default();
            throttle.delay_after(1, Instant::now());

            let start = Instant::now() + Duration::from_hours(1);
            let mut now = start;
            for _ in 0..10 * BYTES_PER_SECOND / chunk {
                now += throttle.delay_after(chunk, now);
            }

            assert!((9_950..=10_000).contains(&(now - start).as_millis()), "{chunk}: {:?}", now - start);
        }
    }

    #[test]
    fn a_waiting_user_lifts_the_limit() {
        let throttle = Throttle::default();
        throttle.set_lifted(true);
        assert_eq!(throttle.delay_after(1 << 30, Instant::now()), Duration::ZERO);
    }
}
