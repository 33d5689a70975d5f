//! A watch of all keys for a reader in the datastore's process. It hands out the versions of the revision log
//! themselves, so the reader shares their bytes with the datastore.

use super::EtcdApi;
use super::watch::LEADER_CHECK;
use crate::etcd_error::EtcdError;
use crate::machine::Replicator;
use crate::mvcc::Version;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::time::{Instant, sleep_until};

/// A batch ends with the revision in which it reaches this many versions, so that the next write need not wait long.
const BATCH_VERSIONS: usize = 512;
/// Or this many bytes, because the reader decodes a whole batch at once.
const BATCH_BYTES: usize = 1 << 20;

/// All changes of the datastore, in order and without gaps.
///
/// Compacted versions stay in memory until every feed has read them, so the owner must keep reading, or drop the feed.
#[derive(Debug)]
pub struct Feed<R> {
    api: Arc<EtcdApi<R>>,
    /// The next revision to read.
    next: Arc<AtomicI64>,
    /// The number of snapshots that had replaced the state at the last read.
    restores: u64,
}

/// The changes of one or more whole revisions.
#[derive(Debug)]
pub struct FeedBatch {
    /// The changes, in order.
    pub versions: Vec<Version>,
    /// The feed has now delivered all changes up to this revision.
    pub revision: i64,
}

impl<R: Replicator> EtcdApi<R> {
    /// Opens a feed of the changes from revision `from` on.
    ///
    /// # Errors
    /// When that revision is compacted, or this member is a learner or has no leader.
    pub fn feed(self: &Arc<Self>, from: i64) -> Result<Feed<R>, EtcdError> {
        let status = self.replicator.status();
        if status.is_learner {
            return Err(EtcdError::NotSupportedForLearner);
        }
        if status.leader_id == 0 {
            return Err(EtcdError::NoLeader);
        }

        let restores = self.shared.restores();
        Ok(Feed { api: Arc::clone(self), next: self.shared.add_feed(from)?, restores })
    }
}

impl<R: Replicator> Feed<R> {
    /// Waits for the next changes. Cancel safe.
    ///
    /// # Errors
    /// When the server stops, when a snapshot without the next changes has replaced the state, or when this member has
    /// no leader. Without that last error, a member that has lost quorum would look like an idle one.
    pub async fn next(&mut self) -> Result<FeedBatch, EtcdError> {
        tokio::task::coop::consume_budget().await;

        let api = Arc::clone(&self.api);
        let mut next_check = Instant::now() + LEADER_CHECK;
        let mut had_leader = true;
        loop {
            let changed = api.shared.changed();
            if let Some(batch) = self.read()? {
                return Ok(batch);
            }

            // All arms only wait.
            tokio::select! {
                () = changed => {}
                () = api.stopping() => return Err(EtcdError::Stopped),
                () = sleep_until(next_check) => {
                    let has_leader = api.replicator.status().leader_id != 0;
                    if !has_leader && !had_leader {
                        return Err(EtcdError::NoLeader);
                    }
                    had_leader = has_leader;
                    next_check = Instant::now() + LEADER_CHECK;
                }
            }
        }
    }

    /// The changes that have not been delivered yet; `None` if there are none.
    fn read(&mut self) -> Result<Option<FeedBatch>, EtcdError> {
        let shared = &self.api.shared;
        let store = shared.read();
        let next = self.next.load(Ordering::Acquire);
        let was_behind_compaction = next < store.compacted();
        if was_behind_compaction && self.restores != shared.restores() {
            return Err(EtcdError::Compacted);
        }

        self.restores = shared.restores();
        if store.revision() < next {
            return Ok(None);
        }

        let mut batch = FeedBatch { versions: Vec::new(), revision: store.revision() };
        let mut bytes = 0;
        for version in store.history(next) {
            let revision = version.at.main;
            let is_full = batch.versions.len() >= BATCH_VERSIONS || bytes >= BATCH_BYTES;
            if is_full && batch.versions.last().is_some_and(|last| last.at.main < revision) {
                batch.revision = revision - 1;
                break;
            }
            bytes += version.encoded().len();
            batch.versions.push(version);
        }

        self.next.store(batch.revision + 1, Ordering::Release);
        if was_behind_compaction {
            shared.wake();
        }
        Ok(Some(batch))
    }
}

impl<R> Drop for Feed<R> {
    fn drop(&mut self) {
        self.api.shared.remove_feed(&self.next);
    }
}
