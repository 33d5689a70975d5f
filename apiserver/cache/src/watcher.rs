//! The sending side of a watch on the API server's cache: turns changes into events, queues them, and pauses or
//! terminates watches that fall behind. A [`Subscription`](crate::Subscription) reads the queue.

use std::sync::Arc;

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::v1::watch_event::Type;

use crate::{Limits, change::CacheChange, entry::CachedObject, filter::Filter, watch_queue::WatchQueue};

/// One event for one watcher.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The event type from this watcher's point of view: an object that starts to match its filter is ADDED.
    pub kind: Type,
    /// The object; `None` for a bookmark, an event that only reports a revision.
    pub entry: Option<Arc<CachedObject>>,
    /// The revision to resume from after this event; 0 before the first bookmark. Only the last event of a transaction
    /// has the transaction's revision. The others have the revision before it, so that a stream that breaks between
    /// them resumes before all of them.
    pub revision: i64,
}

/// Why the server terminated a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchTermination {
    /// The client did not read fast enough.
    Slow {
        /// The revision to resume from. All events up to it were delivered.
        resume: i64,
    },
    /// The server missed changes and had to relist the datastore, or the history no longer has the changes that a
    /// paused watch needs.
    Relisted {
        /// The oldest revision that a watch can resume from.
        oldest: i64,
    },
}

impl From<WatchTermination> for ApiError {
    fn from(termination: WatchTermination) -> ApiError {
        match termination {
            WatchTermination::Slow { resume } => ApiError::Stalled(resume),
            WatchTermination::Relisted { oldest } => expired(oldest),
        }
    }
}

pub(super) fn expired(oldest: i64) -> ApiError {
    ApiError::Expired(format!("the changes are no longer kept; list again (the oldest resumable revision is {oldest})"))
}

/// The event type for a change, given whether the object matched the watcher's filter before and after it.
pub(super) fn event(before: bool, after: bool) -> Option<Type> {
    match (before, after) {
        (false, false) => None,
        (false, true) => Some(Type::Added),
        (true, true) => Some(Type::Modified),
        // The object is deleted, or does not match any more.
        (true, false) => Some(Type::Deleted),
    }
}

/// Makes the deliveries of one transaction resumable, see [`Delivery::revision`].
pub(super) fn set_resume_revisions(deliveries: &mut [Delivery], revision: i64) {
    let count = deliveries.len();
    for (position, delivery) in deliveries.iter_mut().enumerate() {
        delivery.revision = if position + 1 == count { revision } else { revision - 1 };
    }
}

/// The side of the watch that the cache writes to.
pub(super) struct WatchSender {
    pub filter: Filter,
    /// The watcher gets only changes after this revision.
    pub from: i64,
    /// The last revision whose events are all in the queue.
    pub delivered: i64,
    pub queue: Arc<WatchQueue>,
    pub wants_bookmarks: bool,
    /// See [`Subscription::pausable`](crate::Subscription::pausable).
    pub is_pausable: bool,
    /// A paused watcher gets neither events nor bookmarks.
    pub is_paused: bool,
    /// The number of events in the queue when the last one was added.
    pub unread_events: usize,
}

impl WatchSender {
    /// Whether the changes of this revision belong in the queue.
    pub fn wants(&self, revision: i64) -> bool {
        self.from < revision && !self.is_paused
    }

    /// The event that this watcher gets for a change; `None` if it gets none. Behind `max_decoded` unread events, the
    /// object is not decoded: the queue would keep that form in memory long after the cache has dropped it.
    pub fn event_for(&self, change: &CacheChange, max_decoded: usize) -> Option<(Type, Arc<CachedObject>)> {
        let matches =
            |entry: &Option<Arc<CachedObject>>| entry.as_ref().is_some_and(|entry| self.filter.matches(entry));
        let event = event(matches(&change.before), matches(&change.after))?;

        let shown = match event {
            Type::Deleted => change.departed()?,
            _ if self.unread_events > max_decoded => change.last_undecoded(),
            _ => change.last(),
        };
        Some((event, Arc::clone(shown)))
    }

    /// Queues the events of one transaction, unless too much is unread. Returns false if the watcher has to be removed.
    pub fn offer(&mut self, deliveries: Vec<Delivery>, revision: i64, limits: Limits) -> bool {
        let max_bytes = if self.is_pausable { limits.queue_bytes } else { usize::MAX };
        if let Some(unread_events) = self.queue.push(revision - 1, deliveries, limits.queue, max_bytes) {
            self.delivered = revision;
            self.unread_events = unread_events;
        } else if self.is_pausable {
            self.is_paused = true;
            self.queue.pause_after(revision - 1);
        } else {
            self.queue.terminate(WatchTermination::Slow { resume: self.delivered });
            return false;
        }
        true
    }

    /// Queues a bookmark. A full queue needs none, because its events have revisions too.
    pub fn offer_bookmark(&mut self, revision: i64, limits: Limits) {
        if !self.wants_bookmarks || self.is_paused || self.from > revision {
            return;
        }

        let bookmark = Delivery { kind: Type::Bookmark, entry: None, revision };
        if let Some(unread_events) = self.queue.push(revision, vec![bookmark], limits.queue, usize::MAX) {
            self.delivered = revision;
            self.unread_events = unread_events;
        }
    }
}
