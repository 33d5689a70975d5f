//! Limits the average bandwidth of a backup storage. Each file transfers at full speed and is followed by a delay.

use std::{
    io,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{SharedStorage, Storage, total_bytes};

/// A rate limit shared by several storages and threads.
#[derive(Debug)]
pub struct RateLimiter {
    bytes_per_second: u64,
    /// The time at which all transfers so far would finish at this rate.
    busy_until: Mutex<Instant>,
}

impl RateLimiter {
    /// A rate of 0 means unlimited.
    pub fn new(bytes_per_second: u64) -> Arc<RateLimiter> {
        Arc::new(RateLimiter { bytes_per_second, busy_until: Mutex::new(Instant::now()) })
    }

    /// Accounts for a transfer and returns the earliest time at which it may complete.
    fn reserve(&self, begun: Instant, bytes: u64) -> Instant {
        let micros = bytes.saturating_mul(1_000_000).checked_div(self.bytes_per_second).unwrap_or(0);
        let mut busy_until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
        *busy_until = begun.max(*busy_until) + Duration::from_micros(micros);
        *busy_until
    }

    fn throttle(&self, begun: Instant, bytes: u64) {
        std::thread::sleep(self.reserve(begun, bytes).saturating_duration_since(Instant::now()));
    }
}

/// Throttles reads and writes with `limiter`.
pub fn rate_limited(storage: SharedStorage, limiter: Arc<RateLimiter>) -> SharedStorage {
    Arc::new(RateLimitedStorage { storage, limiter })
}

struct RateLimitedStorage {
    storage: SharedStorage,
    limiter: Arc<RateLimiter>,
}

impl Storage for RateLimitedStorage {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        self.storage.list(dir)
    }

    fn directories(&self, dir: &str) -> io::Result<Vec<String>> {
        self.storage.directories(dir)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let begun = Instant::now();
        self.storage.read(name, range).inspect(|content| self.limiter.throttle(begun, content.len() as u64))
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let begun = Instant::now();
        let bytes = total_bytes(&content);
        self.storage.write(name, content).inspect(|()| self.limiter.throttle(begun, bytes))
    }

    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let begun = Instant::now();
        let bytes = total_bytes(&content);
        self.storage.write_with_reserve(name, content).inspect(|()| self.limiter.throttle(begun, bytes))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.storage.remove(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_share_the_rate_and_save_up_no_idle_time() {
        let limiter = RateLimiter::new(1_000);
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        for (begun_ms, bytes, end_ms) in [(0, 2_000, 2_000), (0, 500, 2_500), (60_000, 1_000, 61_000)] {
            assert_eq!(limiter.reserve(at(begun_ms), bytes), at(end_ms));
        }
    }
}
