//! The receiving side of a watch on the API server's cache. It yields the initial objects or the replayed history
//! first, and then live events from its queue.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

use minipod_proto::Kind;
use tokio::sync::mpsc;

use crate::{
    Cache,
    filter::Filter,
    history::HistoryEntry,
    watcher::{Delivery, WatchTermination, set_resume_revisions},
};

/// An open watch. Dropping it closes the watch.
pub struct Subscription {
    pub(super) cache: Arc<Cache>,
    pub(super) kind: Kind,
    pub(super) id: u64,
    pub(super) filter: Filter,
    /// The objects that were present when the watch began.
    pub(super) backlog: VecDeque<Vec<Delivery>>,
    /// Changes from before the watch began, in revision order.
    pub(super) past: VecDeque<Arc<HistoryEntry>>,
    pub(super) queue: mpsc::Receiver<Vec<Delivery>>,
    pub(super) end: Arc<Mutex<Option<WatchTermination>>>,
    /// The cache's revision when the watch began. `backlog` is a snapshot at this revision.
    pub revision: i64,
}

impl Subscription {
    /// Disables periodic bookmarks, for a reader that never resumes. Each one would wake its task.
    #[must_use]
    pub fn without_bookmarks(self) -> Subscription {
        if let Some(watcher) = self.cache.write().kinds[self.kind as usize].watchers.get_mut(&self.id) {
            watcher.wants_bookmarks = false;
        }
        self
    }

    /// The next events; those of one transaction come together. Cancel safe.
    ///
    /// # Errors
    /// When the server has terminated the watch. Events that are already queued are delivered first.
    pub async fn next(&mut self) -> Result<Vec<Delivery>, WatchTermination> {
        if let Some(deliveries) = self.backlog.pop_front() {
            return Ok(deliveries);
        }

        while let Some(deliveries) = self.next_past()? {
            if !deliveries.is_empty() {
                return Ok(deliveries);
            }
            // Thousands of changes may be irrelevant to this watcher, so yield to other tasks. Cancellation here loses
            // nothing.
            tokio::task::coop::consume_budget().await;
        }

        match self.queue.recv().await {
            Some(deliveries) => Ok(deliveries),
            None => {
                let termination = self.end.lock().unwrap_or_else(PoisonError::into_inner).clone();
                Err(termination.unwrap_or(WatchTermination::Slow { resume: self.revision }))
            }
        }
    }

    /// The events of the next replayed transaction, possibly empty; `None` after the last one.
    fn next_past(&mut self) -> Result<Option<Vec<Delivery>>, WatchTermination> {
        let Some(revision) = self.past.front().map(|past| past.revision) else { return Ok(None) };
        let mut deliveries = Vec::new();
        while let Some(past) = self.past.pop_front_if(|past| past.revision == revision) {
            let seen = past.event_for(self.kind, &self.filter).map_err(|error| {
                // This should not happen, because the cache has decoded these bytes before.
                tracing::error!(%error, "a past change cannot be told");
                WatchTermination::Relisted { oldest: self.revision }
            })?;
            deliveries.extend(seen.map(|(kind, entry)| Delivery { kind, entry: Some(entry), revision }));
        }

        set_resume_revisions(&mut deliveries, revision);
        Ok(Some(deliveries))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.cache.write().kinds[self.kind as usize].remove(self.id);
        self.cache.metrics.watchers.add(-1);
    }
}
