//! Turns CPU time counters into usage rates. The agent measures only on request, so a rate is the average since an
//! earlier request.

use std::collections::HashMap;
use std::time::Duration;

/// The shortest averaging window. It covers five of the periods in which the kernel enforces a CPU limit.
pub(super) const MIN_WINDOW: Duration = Duration::from_millis(500);
/// An average over a longer window does not reflect current usage.
const MAX_WINDOW: Duration = Duration::from_secs(150);

/// The last counters and rates, by the path of the cgroup.
#[derive(Debug, Default)]
pub(super) struct CpuRates {
    /// When `counters` was sampled, as time since boot.
    at: Option<Duration>,
    counters: HashMap<String, Duration>,
    nano_cores: HashMap<String, u64>,
}

impl CpuRates {
    /// Records new counters. Returns `false` if there are no rates, so that the caller has to measure again.
    pub fn update(&mut self, now: Duration, counters: HashMap<String, Duration>) -> bool {
        let window = self.at.map_or(Duration::MAX, |at| now.saturating_sub(at));
        if window >= MIN_WINDOW {
            self.nano_cores.clear();
            for (path, counter) in counters.iter().filter(|_| window <= MAX_WINDOW) {
                let Some(used) = self.counters.get(path).and_then(|before| counter.checked_sub(*before)) else {
                    continue;
                };
                self.nano_cores.insert(path.clone(), (used.div_duration_f64(window) * 1e9) as u64);
            }
            self.at = Some(now);
            self.counters = counters;
        }

        !self.nano_cores.is_empty()
    }

    /// A cgroup's CPU usage, in nanocores.
    pub fn nano_cores(&self, path: &str) -> Option<u64> {
        self.nano_cores.get(path).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_rate_window_has_a_minimum_and_a_maximum() {
        let mut rates = CpuRates::default();
        for (now_ms, used_ms, milli_cores) in [
            (1_000, 700, None),
            (1_100, 800, None),
            (2_000, 950, Some(250)),
            (2_001, 999, Some(250)),
            (4_000, 4_950, Some(2_000)),
            (900_000, 5_000, None),
            (900_500, 5_000, Some(0)),
        ] {
            let counters = HashMap::from([("a".to_owned(), Duration::from_millis(used_ms))]);
            assert_eq!(rates.update(Duration::from_millis(now_ms), counters), milli_cores.is_some(), "{now_ms}");
            assert_eq!(rates.nano_cores("a"), milli_cores.map(|milli| milli * 1_000_000), "{now_ms}");
        }
    }
}
