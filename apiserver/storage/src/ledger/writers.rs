//! Locks that serialize this API server's writes to each node's ledger, the record of the node's resources in use.
//!
//! Correctness does not depend on the locks: a transaction fails if the ledger has changed since it was read. The locks
//! only avoid conflicts between this server's own transactions.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::OwnedMutexGuard;

use super::Ledger;

/// Above this number of locks, unheld ones are removed, because their nodes may have been deleted. They are recreated
/// on demand.
const LOCKS_LIMIT: usize = 100_000;

/// One lock for each node, and the ledgers that this server wrote last.
#[derive(Default)]
pub struct WriteLocks {
    locks: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// The last written ledger of each node, with its revision. It stays here until the watch cache has caught up, so
    /// the next write need not read the datastore first.
    recent: Mutex<HashMap<String, (Arc<Ledger>, i64)>>,
}

impl WriteLocks {
    /// Locks a node's ledger. Waiters are served in FIFO order. To avoid deadlocks, a caller that locks several ledgers
    /// must do so in node name order.
    pub async fn lock(&self, node: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            if locks.len() > LOCKS_LIMIT {
                locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            }
            match locks.get(node) {
                Some(lock) => Arc::clone(lock),
                None => Arc::clone(locks.entry(node.to_owned()).or_default()),
            }
        };
        lock.lock_owned().await
    }

    /// The ledger from the cache or the ledger that this server wrote last, whichever is newer, with its revision.
    /// Forgets the written ledger once the cache has caught up.
    pub fn newest(&self, node: &str, cached: Option<(Arc<Ledger>, i64)>) -> Option<(Arc<Ledger>, i64)> {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let own_write =
            recent.get(node).filter(|(_, revision)| cached.as_ref().is_none_or(|cached| cached.1 < *revision));
        if own_write.is_some() {
            return own_write.cloned();
        }
        recent.remove(node);
        cached
    }

    /// Records the ledger that this server wrote at a revision; `None` if the ledger does not exist (any more).
    pub fn record_write(&self, node: &str, ledger: Option<Arc<Ledger>>, revision: i64) {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        match ledger {
            Some(ledger) => drop(recent.insert(node.to_owned(), (ledger, revision))),
            None => drop(recent.remove(node)),
        }
    }
}
