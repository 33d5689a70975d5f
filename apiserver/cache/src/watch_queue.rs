//! The unread events of one watch. The cache fills the queue, and a [`Subscription`](crate::Subscription) reads it.
//!
//! Queued events keep their objects in memory, often decoded. So the cache *pauses* the watch of a client that does not
//! keep up: it queues no more events, and drops the queued ones if the client has stopped reading altogether. When the
//! client has read the rest, its watch continues from the history, which is encoded and shared by all watches.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use minipod_component_base::lock;
use tokio::sync::Notify;

use crate::{
    history::HistoryEntry,
    watcher::{Delivery, WatchTermination},
};

/// An empty queue keeps space for this many transactions.
const IDLE_CAPACITY: usize = 4;
/// A stalled watch whose unread objects are larger than this is paused, however few they are.
const UNPAUSED_BYTES: usize = 256 << 10;

/// The unread events of one watch.
#[derive(Default)]
pub(super) struct WatchQueue {
    unread: Mutex<Unread>,
    /// Wakes the reader.
    pub changed: Notify,
}

/// The reader gets `past`, then `live`, and then the termination or the pause.
#[derive(Default)]
struct Unread {
    /// Changes from before the watch began or continued, in revision order.
    past: VecDeque<Arc<HistoryEntry>>,
    live: VecDeque<Transaction>,
    /// The number of events in `live`.
    live_events: usize,
    /// The stored size of their objects.
    live_bytes: usize,
    termination: Option<WatchTermination>,
    /// If the watch is paused: the changes after this revision are missing from the queue.
    paused_after: Option<i64>,
    /// Whether the reader has made no progress since a stall check found unread events.
    is_suspect: bool,
}

/// The events of one transaction, or a bookmark.
struct Transaction {
    /// A reader that has everything before these events has all changes up to this revision.
    after: i64,
    deliveries: Vec<Delivery>,
}

/// What the reader gets next.
pub(super) enum Next {
    /// The changes of one past transaction.
    Past(Vec<Arc<HistoryEntry>>),
    /// The events of one transaction.
    Live(Vec<Delivery>),
    /// The watch is over.
    Terminated(WatchTermination),
    /// The watch is paused, and the reader has all changes up to this revision.
    Paused(i64),
    /// Nothing yet.
    Empty,
}

impl WatchQueue {
    /// Starts or continues the watch. The queue must be empty.
    pub fn start(&self, past: VecDeque<Arc<HistoryEntry>>) {
        *lock(&self.unread) = Unread { past, ..Unread::default() };
    }

    /// Adds events that follow the changes up to revision `after`. Returns the number of queued events, or `None`
    /// if the queue already has `limit` transactions or `max_bytes`.
    pub fn push(&self, after: i64, deliveries: Vec<Delivery>, limit: usize, max_bytes: usize) -> Option<usize> {
        let mut unread = lock(&self.unread);
        if unread.live.len() >= limit || unread.live_bytes >= max_bytes {
            return None;
        }

        unread.live_events += deliveries.len();
        unread.live_bytes += stored_bytes(&deliveries);
        unread.live.push_back(Transaction { after, deliveries });
        let count = unread.live_events;
        drop(unread);

        self.changed.notify_one();
        Some(count)
    }

    /// Ends the watch after the queued events.
    pub fn terminate(&self, termination: WatchTermination) {
        lock(&self.unread).termination = Some(termination);
        self.changed.notify_one();
    }

    /// Records that the queue lacks the changes after a revision.
    pub fn pause_after(&self, revision: i64) {
        lock(&self.unread).paused_after = Some(revision);
        self.changed.notify_one();
    }

    /// Drops the unread events and pauses the watch, if the reader has made no progress since the last call. Up to
    /// `unpaused_events` live events may stay unread.
    pub fn check_for_stall(&self, unpaused_events: usize) -> StallCheck {
        let mut unread = lock(&self.unread);
        if unread.past.is_empty() && unread.live_events <= unpaused_events && unread.live_bytes <= UNPAUSED_BYTES {
            return StallCheck::LittleUnread;
        }

        let before_past = unread.past.front().map(|change| change.revision - 1);
        let Some(read_until) = before_past.or(unread.live.front().map(|transaction| transaction.after)) else {
            return StallCheck::LittleUnread;
        };

        if !unread.is_suspect {
            unread.is_suspect = true;
            return StallCheck::Suspect;
        }
        *unread = Unread { paused_after: Some(read_until), ..Unread::default() };
        StallCheck::Paused
    }

    /// Keeps the next stall check from pausing the watch.
    pub fn note_progress(&self) {
        lock(&self.unread).is_suspect = false;
    }

    /// Takes the next transaction.
    pub fn pop(&self) -> Next {
        let mut unread = lock(&self.unread);
        unread.is_suspect = false;

        if let Some(revision) = unread.past.front().map(|change| change.revision) {
            let count = unread.past.partition_point(|change| change.revision == revision);
            return Next::Past(unread.past.drain(..count).collect());
        }
        if let Some(transaction) = unread.live.pop_front() {
            unread.live_events -= transaction.deliveries.len();
            unread.live_bytes -= stored_bytes(&transaction.deliveries);
            return Next::Live(transaction.deliveries);
        }

        unread.past.shrink_to_fit();
        unread.live.shrink_to(IDLE_CAPACITY);
        match (&unread.termination, unread.paused_after) {
            (Some(termination), _) => Next::Terminated(termination.clone()),
            (None, Some(revision)) => Next::Paused(revision),
            (None, None) => Next::Empty,
        }
    }

    /// Whether the queue has no events.
    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        let unread = lock(&self.unread);
        unread.past.is_empty() && unread.live.is_empty()
    }
}

fn stored_bytes(deliveries: &[Delivery]) -> usize {
    deliveries.iter().filter_map(|delivery| delivery.entry.as_ref()).map(|entry| entry.inner.len()).sum()
}

/// The result of [`WatchQueue::check_for_stall`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StallCheck {
    LittleUnread,
    /// The next check pauses the watch, unless the reader makes progress.
    Suspect,
    Paused,
}
