//! Locks that order this API server's writes of each node's ledger, the record of the node's resources in use.
//!
//! Correctness does not depend on the locks: a transaction fails if the ledger has changed since it was read. The locks
//! only keep the calls of one server from making each other's transactions fail.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::OwnedMutexGuard;

use super::Ledger;

/// Above this number of locks, the server removes those that nobody holds, because their nodes may be gone. A removed
/// lock is created again when it is needed.
const LOCKS_LIMIT: usize = 100_000;

/// One lock for each node, and the ledgers that this server wrote last.
#[derive(Default)]
pub struct WriteLocks {
    locks: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// The last written ledger of each node, with its revision. It stays here until the server's cache of the datastore
    /// has caught up, so the next write need not read the datastore first.
    recent: Mutex<HashMap<String, (Arc<Ledger>, i64)>>,
}

impl WriteLocks {
    /// Locks the ledger of a node; waiting callers are served in their order. A caller that locks several ledgers must
    /// do so in the order of the nodes' names, so that two callers cannot deadlock.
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
