//! Keeps the embedded datastore within its quota between two polls of its members, because a client can write the whole
//! quota in less time. The history is compacted early, and then growth is refused.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

use crate::{ADVICE, Storage, error::ApiError, space::StoreSpace};

/// An update may add this much to a nearly full datastore: enough for a finalizer, a label or a replica count.
const SMALL_GROWTH_BYTES: usize = 256;

/// What a write adds to the datastore's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// A new object.
    Object,
    /// This many bytes to an existing one.
    Bytes(usize),
}

/// The size of the embedded datastore with its history, and the smallest quota of its members.
#[derive(Debug, Clone, Copy)]
struct Usage {
    used_bytes: u64,
    quota_bytes: u64,
    /// The size when this server started. It is above the quota if that was lowered.
    first_bytes: u64,
}

impl Usage {
    fn is_above(self, percent: u64) -> bool {
        self.used_bytes >= self.quota_bytes / 100 * percent
    }

    /// Whether so much was written since the last compaction, which left `compacted_bytes`, that the next cannot wait.
    fn needs_compaction(self, compacted_bytes: u64) -> bool {
        self.is_above(50) && self.used_bytes >= compacted_bytes + self.quota_bytes / 32
    }

    fn allows(self, growth: Growth) -> bool {
        match growth {
            Growth::Bytes(0) => true,
            Growth::Bytes(..=SMALL_GROWTH_BYTES) => self.used_bytes < self.quota_bytes.max(self.first_bytes) / 10 * 11,
            Growth::Object | Growth::Bytes(_) => !self.is_above(95),
        }
    }
}

/// The state of the early compactions.
#[derive(Debug, Default)]
pub(crate) struct EarlyCompaction {
    /// The revision of the last one. Locked while one runs.
    revision: tokio::sync::Mutex<i64>,
    /// The datastore's smallest size since then.
    compacted_bytes: AtomicU64,
    /// Its size before the first write.
    first_bytes: OnceLock<u64>,
}

impl Storage {
    /// `None` with etcd, and without a quota.
    fn usage(&self) -> Option<Usage> {
        let (used_bytes, own_quota) = self.embedded.as_ref()?.usage();
        let quota_bytes = [own_quota, self.space.smallest_quota()].into_iter().filter(|quota| *quota > 0).min()?;
        Some(Usage {
            used_bytes,
            quota_bytes,
            first_bytes: *self.early_compaction.first_bytes.get_or_init(|| used_bytes),
        })
    }

    /// Compacts the history if it has grown too much. Each write waits for that.
    pub(crate) async fn make_room(&self) {
        let needs_compaction = |usage: Usage| {
            usage.needs_compaction(self.early_compaction.compacted_bytes.fetch_min(usage.used_bytes, Ordering::Relaxed))
        };
        self.compact_if(needs_compaction).await;
    }

    /// Compacts the history of a datastore that seems nearly full, so that only its objects count.
    pub async fn compact_if_nearly_full(&self) {
        self.compact_if(|usage| usage.is_above(80)).await;
    }

    async fn compact_if(&self, is_needed: impl Fn(Usage) -> bool) {
        if !self.usage().is_some_and(&is_needed) {
            return;
        }

        // Boxed, so that it does not enlarge the future of every write.
        let compact = Box::pin(async {
            let mut compacted = self.early_compaction.revision.lock().await;
            let revision = self.revision().await?;
            if revision > *compacted && self.usage().is_some_and(&is_needed) {
                self.compact_now(revision).await?;
                *compacted = revision;
                let used_bytes = self.usage().map_or(0, |usage| usage.used_bytes);
                self.early_compaction.compacted_bytes.store(used_bytes, Ordering::Relaxed);
            }
            Ok::<(), crate::StoreError>(())
        });
        if let Err(error) = compact.await {
            tracing::debug!(%error, "the datastore's history is not compacted early");
        }
    }

    /// Checks whether the datastore and this server's memory have room for a write. It is measured only if room is short.
    ///
    /// # Errors
    /// [`ApiError::StoreFull`] if they have not, with advice.
    pub async fn admit(&self, measure: impl FnOnce() -> Growth) -> Result<(), ApiError> {
        if self.usage().is_none_or(|usage| usage.allows(Growth::Object)) && self.space.unhealthy_reason().is_none() {
            return Ok(());
        }

        let growth = measure();
        let is_large = !matches!(growth, Growth::Bytes(..=SMALL_GROWTH_BYTES));
        self.compact_if(|usage| !usage.allows(growth)).await;

        let refusal = match self.usage() {
            Some(usage @ Usage { used_bytes, quota_bytes, .. }) if !usage.allows(growth) => {
                StoreSpace::Scarce { advice: ADVICE, used_bytes, quota_bytes }.refusal()
            }
            _ if !is_large => None,
            Some(_) => self.space.memory_refusal(),
            None => self.space.unhealthy_reason(),
        };
        refusal.map_or(Ok(()), |reason| Err(ApiError::StoreFull(reason)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(percent: u64) -> Usage {
        Usage { used_bytes: percent * 1_000, quota_bytes: 100_000, first_bytes: 0 }
    }

    #[test]
    fn a_full_datastore_refuses_growth_but_never_what_shrinks_it() {
        for (growth, last_percent) in [
            (Growth::Object, 94),
            (Growth::Bytes(SMALL_GROWTH_BYTES + 1), 94),
            (Growth::Bytes(SMALL_GROWTH_BYTES), 109),
        ] {
            assert!(at(last_percent).allows(growth), "{growth:?}");
            assert!(!at(last_percent + 1).allows(growth), "{growth:?}");
        }
        assert!(at(200).allows(Growth::Bytes(0)));
        assert!(Usage { first_bytes: 200_000, ..at(200) }.allows(Growth::Bytes(SMALL_GROWTH_BYTES)));
    }

    #[test]
    fn the_history_is_compacted_early_only_if_that_can_free_something() {
        assert!(!at(49).needs_compaction(0));
        assert!(at(50).needs_compaction(0));
        assert!(!at(92).needs_compaction(90_000));
        assert!(at(94).needs_compaction(90_000));
    }
}
