//! In-process async locks, keyed by name. Volume jobs use them for exclusive access to PVCs
//! and backup repositories.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex},
};

use minipod_component_base::lock;
use tokio::sync::oneshot;

/// The names that jobs have locked or are waiting for.
#[derive(Clone, Default)]
pub struct NamedLocks(Arc<Mutex<LockTable>>);

#[derive(Default)]
struct LockTable {
    taken: HashSet<String>,
    /// Keyed by ticket number, in arrival order. A waiting job holds none of its locks.
    waiting: BTreeMap<u64, (Vec<String>, oneshot::Sender<()>)>,
    last_ticket: u64,
}

/// Holds a set of named locks until dropped. Correctness must not depend on it, because it is local to this server.
pub struct NamedLockGuard {
    locks: NamedLocks,
    names: Vec<String>,
    ticket: u64,
}

impl NamedLocks {
    /// Locks all these names, unless one of them is already locked.
    pub fn try_take(&self, names: Vec<String>) -> Option<NamedLockGuard> {
        let (guard, granted) = self.enqueue(names);
        granted.is_none().then_some(guard)
    }

    /// Waits until all these names can be locked. Jobs that want the same names are served in FIFO order. Cancel safe.
    pub async fn take(&self, names: Vec<String>) -> NamedLockGuard {
        let (guard, granted) = self.enqueue(names);
        if let Some(granted) = granted {
            // Cannot fail: the sender stays in the queue until it has sent.
            let _ = granted.await;
        }
        guard
    }

    /// Whether this name is locked.
    pub fn is_taken(&self, name: &str) -> bool {
        lock(&self.0).taken.contains(name)
    }

    /// Returns a receiver if the job has to wait.
    fn enqueue(&self, names: Vec<String>) -> (NamedLockGuard, Option<oneshot::Receiver<()>>) {
        let mut table = lock(&self.0);
        table.last_ticket += 1;
        let guard = NamedLockGuard { locks: self.clone(), names, ticket: table.last_ticket };
        if take_if_free(&mut table.taken, &guard.names) {
            return (guard, None);
        }
        let (sender, granted) = oneshot::channel();
        table.waiting.insert(guard.ticket, (guard.names.clone(), sender));
        (guard, Some(granted))
    }
}

fn take_if_free(taken: &mut HashSet<String>, names: &[String]) -> bool {
    let is_free = names.iter().all(|name| !taken.contains(name));
    if is_free {
        taken.extend(names.iter().cloned());
    }
    is_free
}

impl Drop for NamedLockGuard {
    fn drop(&mut self) {
        let mut table = lock(&self.locks.0);
        let LockTable { taken, waiting, .. } = &mut *table;
        if waiting.remove(&self.ticket).is_some() {
            return;
        }
        for name in &self.names {
            taken.remove(name);
        }
        for (_, (_, sender)) in waiting.extract_if(.., |_, (names, _)| take_if_free(taken, names)) {
            // A job that is being cancelled releases the locks when it drops its guard.
            let _ = sender.send(());
        }
    }
}
