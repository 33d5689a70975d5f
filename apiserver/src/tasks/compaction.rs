//! Compacts the datastore's MVCC history, and that of the watch cache. Compaction is idempotent, so several servers may
//! run it.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::{KeyWrite, PREFIX, Storage, StoreError};

/// The number of compaction rounds per retention period.
const ROUNDS: u32 = 5;

/// Compacts the datastore up to the revision that it had `keep` ago. So each change is retained for at least `keep`,
/// and at most one round longer.
pub async fn run(storage: Storage, cache: Arc<Cache>, keep: Duration) {
    let mut revisions = VecDeque::new();
    let mut compacted = 0;
    loop {
        match revision_to_keep(&storage, &cache).await {
            Ok(now) => revisions.push_back(now),
            Err(error) => tracing::debug!(%error, "the datastore's past is not compacted"),
        }

        if revisions.len() > ROUNDS as usize
            && let Some(revision) = revisions.pop_front().filter(|revision| *revision != compacted)
        {
            cache.compact_history(revision);
            match storage.compact(revision).await {
                Ok(()) => compacted = revision,
                Err(error) => tracing::warn!(%error, "the datastore's past is not compacted"),
            }
        }
        tokio::time::sleep(keep / ROUNDS).await;
    }
}

/// The datastore's current revision. If a client holds a continue token for it, a dummy write advances the revision
/// first, so that tokens expire in an idle cluster as they do in a busy one. Kubernetes clients expect that.
async fn revision_to_keep(storage: &Storage, cache: &Cache) -> Result<i64, StoreError> {
    let now = storage.revision().await?;
    if cache.paged_revision.load(Ordering::Relaxed) != now {
        return Ok(now);
    }

    let mark = KeyWrite::Put(mark_key(), now.to_string().into_bytes());
    // A full datastore rejects the write, and needs the compaction all the more.
    if let Err(error) = storage.txn(Vec::new(), vec![mark]).await {
        tracing::debug!(%error, "a continue token expires only after the next write");
    }
    storage.revision().await
}

/// The key that is written only to raise the revision.
pub(super) fn mark_key() -> Vec<u8> {
    format!("{PREFIX}compaction").into_bytes()
}
