//! Divides the memory that the API server may use. See `docs/design/control-plane-memory.md`.

use minipod_apiserver_auth::shares::RequestLimits;
use minipod_apiserver_cache::Limits;
use minipod_component_base::memory_limit;

/// The quota of the embedded datastore on a large machine, as etcd's.
const MAX_STORE_QUOTA_BYTES: u64 = 2 << 30;
/// A smaller quota would not hold the objects of a cluster.
pub const MIN_STORE_QUOTA_BYTES: u64 = 16 << 20;

/// The memory that the API server may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    /// All of it.
    pub bytes: u64,
}

impl MemoryBudget {
    /// The budget of a machine on which it limits nothing that the defaults allow.
    pub const AMPLE: MemoryBudget = MemoryBudget { bytes: 12 << 30 };

    /// Half of the machine's memory, because pods need the rest, or the cgroup's limit if that is lower.
    #[must_use]
    pub fn of_this_process() -> MemoryBudget {
        let limits = [memory_limit::machine_bytes().map(|bytes| bytes / 2), memory_limit::cgroup_bytes()];
        limits.into_iter().flatten().min().map_or(MemoryBudget::AMPLE, |bytes| MemoryBudget { bytes })
    }

    /// A snapshot may hold the datastore a second time, and the cache adds to each object.
    #[must_use]
    pub fn store_quota_bytes(self) -> u64 {
        ((self.bytes / 6) >> 20 << 20).clamp(MIN_STORE_QUOTA_BYTES, MAX_STORE_QUOTA_BYTES)
    }

    /// The limits of the watch cache.
    #[must_use]
    pub fn cache_limits(self) -> Limits {
        let ample = Limits::default();
        Limits {
            history_bytes: ample.history_bytes.min(self.part(32)),
            queue_bytes: ample.queue_bytes.min(self.part(64)),
            decoded_bytes: ample.decoded_bytes.min(self.part(128)),
            pods_bytes: self.part(4),
            ..ample
        }
    }

    /// The limits of the requests in progress.
    #[must_use]
    pub fn request_limits(self) -> RequestLimits {
        RequestLimits { buffer_bytes: self.part(8), work_bytes: self.part(4) }
    }

    /// Above this usage, the server frees what it can decode again.
    #[must_use]
    pub fn tight_bytes(self) -> u64 {
        self.bytes / 2
    }

    /// Above this usage, the server refuses growth. The rest is for requests, deletions and the next start.
    #[must_use]
    pub fn exhausted_bytes(self) -> u64 {
        self.bytes / 100 * 65
    }

    fn part(self, divisor: u64) -> usize {
        usize::try_from(self.bytes / divisor).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_follows_the_budget() {
        for (budget_mib, quota_mib) in [(64, 16), (256, 42), (2_048, 341), (12_288, 2_048), (65_536, 2_048)] {
            assert_eq!(MemoryBudget { bytes: budget_mib << 20 }.store_quota_bytes(), quota_mib << 20);
        }
    }
}
