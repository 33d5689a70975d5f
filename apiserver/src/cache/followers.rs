//! Passes the changes of all kinds to tasks of this server, each with the state before it. A watch has neither.

use std::sync::{Arc, Mutex, PoisonError};

use minipod_proto::Kind;
use tokio::sync::Notify;

use super::{Cache, Change};
use crate::entry::Entry;

/// Maximum number of changes that wait for a follower. Beyond that, it has to read all objects again.
const MAX_WAITING: usize = 50_000;

/// Says whether a follower wants the changes of a kind. The second argument says whether a NetworkPolicy exists.
pub type Interest = fn(Kind, bool) -> bool;

/// The states of an object before and after a change.
pub type States = (Option<Arc<Entry>>, Option<Arc<Entry>>);

/// The changes that one task has not read yet.
pub struct Follower {
    wants: Interest,
    /// `None`: the follower has missed changes.
    waiting: Mutex<Option<Vec<States>>>,
    more: Notify,
}

impl Follower {
    pub(super) fn offer(&self, kind: Kind, change: &Change, has_policies: bool) {
        if (self.wants)(kind, has_policies) {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.iter_mut().for_each(|waiting| waiting.push((change.before.clone(), change.after.clone())));
            waiting.take_if(|waiting| waiting.len() > MAX_WAITING);
            self.more.notify_one();
        }
    }

    pub(super) fn miss(&self) {
        *self.waiting.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.more.notify_one();
    }

    /// Waits for changes. `None` says that some are missing, and is the first result. Cancel safe.
    pub async fn next(&self) -> Option<Vec<States>> {
        self.more.notified().await;
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).replace(Vec::new())
    }
}

impl Cache {
    /// Adds a follower for the life of the cache.
    pub fn follow(&self, wants: Interest) -> Arc<Follower> {
        let follower = Arc::new(Follower { wants, waiting: Mutex::default(), more: Notify::new() });
        follower.miss();
        self.write().followers.push(Arc::clone(&follower));
        follower
    }
}
