//! The receiving side of a watch on the API server's cache. It yields the initial objects or the replayed history
//! first, and then live events from its queue.

use std::sync::Arc;

use minipod_proto::Kind;

use crate::{
    Cache,
    filter::Filter,
    history::HistoryEntry,
    watch_queue::{Next, WatchQueue},
    watcher::{Delivery, WatchSender, WatchTermination, set_resume_revisions},
};

/// An open watch. Dropping it closes the watch.
pub struct Subscription {
    pub(super) cache: Arc<Cache>,
    pub(super) kind: Kind,
    pub(super) id: u64,
    pub(super) filter: Filter,
    /// The objects that were present when the watch began.
    pub(super) backlog: Option<Vec<Delivery>>,
    pub(super) queue: Arc<WatchQueue>,
    /// The cache's revision when the watch began. `backlog` is a snapshot at this revision.
    pub revision: i64,
}

impl Subscription {
    /// Disables periodic bookmarks, for a reader that never resumes. Each one would wake its task.
    #[must_use]
    pub fn without_bookmarks(self) -> Subscription {
        self.configure(|watcher| watcher.wants_bookmarks = false)
    }

    /// For a client's watch. If the reader falls behind or stalls, the watch is not terminated, but later continues
    /// from the history. Entries from there may have only the stored object, and for example no `committed_us`.
    #[must_use]
    pub fn pausable(self) -> Subscription {
        self.configure(|watcher| watcher.is_pausable = true)
    }

    /// Records that the reader is not stalled, although it is still sending the events of one large transaction.
    pub fn note_progress(&self) {
        self.queue.note_progress();
    }

    fn configure(self, change: fn(&mut WatchSender)) -> Subscription {
        if let Some(watcher) = self.cache.write().kinds[self.kind as usize].watchers.get_mut(&self.id) {
            change(watcher);
        }
        self
    }

    /// The next events; those of one transaction come together. Cancel safe.
    ///
    /// # Errors
    /// When the server has terminated the watch. Events that are already queued are delivered first.
    pub async fn next(&mut self) -> Result<Vec<Delivery>, WatchTermination> {
        if let Some(deliveries) = self.backlog.take() {
            return Ok(deliveries);
        }

        loop {
            // Thousands of changes may be waiting, so yield to other tasks. Cancellation here loses nothing.
            tokio::task::coop::consume_budget().await;

            match self.queue.pop() {
                Next::Live(deliveries) => return Ok(deliveries),
                Next::Past(changes) => {
                    let deliveries = self.events_of(&changes)?;
                    if !deliveries.is_empty() {
                        return Ok(deliveries);
                    }
                }
                Next::Terminated(termination) => return Err(termination),
                Next::Paused(revision) => self.cache.continue_watch(self.kind, self.id, revision),
                Next::Empty => self.queue.changed.notified().await,
            }
        }
    }

    /// The events of one past transaction, possibly none.
    fn events_of(&self, changes: &[Arc<HistoryEntry>]) -> Result<Vec<Delivery>, WatchTermination> {
        let revision = changes.first().map_or(0, |change| change.revision);
        let mut deliveries = Vec::new();
        for change in changes {
            let seen = change.event_for(&self.cache, self.kind, &self.filter).map_err(|error| {
                // This should not happen, because the cache has decoded these bytes before.
                tracing::error!(%error, "a past change cannot be told");
                WatchTermination::Relisted { oldest: self.revision }
            })?;
            deliveries.extend(seen.map(|(kind, entry)| Delivery { kind, entry: Some(entry), revision }));
        }

        set_resume_revisions(&mut deliveries, revision);
        Ok(deliveries)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.cache.write().kinds[self.kind as usize].remove(self.id);
        self.cache.metrics.watchers.add(-1);
    }
}
