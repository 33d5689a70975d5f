//! The sending side of a watch on the API server's cache: turns changes into events, queues them, and terminates
//! watches that fall behind. A [`Subscription`](crate::Subscription) reads the queue.

use std::sync::{Arc, Mutex, PoisonError};

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::v1::watch_event::Type;
use tokio::sync::mpsc;

use crate::{change::CacheChange, entry::CachedObject, filter::Filter};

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
    /// The server missed changes and had to relist the datastore.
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

/// The event that a watcher with this filter gets for a change; `None` if it gets none.
pub(super) fn event_for_change(filter: &Filter, change: &CacheChange) -> Option<(Type, Arc<CachedObject>)> {
    let matches = |entry: &Option<Arc<CachedObject>>| entry.as_ref().is_some_and(|entry| filter.matches(entry));
    let event = event(matches(&change.before), matches(&change.after))?;
    let shown = if event == Type::Deleted { change.departed()? } else { change.last() };
    Some((event, Arc::clone(shown)))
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
    pub queue: mpsc::Sender<Vec<Delivery>>,
    pub end: Arc<Mutex<Option<WatchTermination>>>,
    pub wants_bookmarks: bool,
}

impl WatchSender {
    /// Queues the events of one transaction. Returns false if the watcher has to be removed.
    pub fn offer(&mut self, deliveries: Vec<Delivery>, revision: i64) -> bool {
        match self.queue.try_send(deliveries) {
            Ok(()) => {
                self.delivered = revision;
                true
            }
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.terminate(WatchTermination::Slow { resume: self.delivered });
                false
            }
            // The receiver is closed, because its subscription is being dropped.
            Err(mpsc::error::TrySendError::Closed(_)) => false,
        }
    }

    pub fn terminate(&self, termination: WatchTermination) {
        *self.end.lock().unwrap_or_else(PoisonError::into_inner) = Some(termination);
    }
}
