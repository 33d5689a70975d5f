//! Filters [routine](crate::entry::CachedObject::is_routine) pod changes, the status updates that do not affect
//! scheduling, out of a watch. In a large cluster nearly all changes are routine, and a scheduler would decode them
//! needlessly.

use minipod_proto::v1::watch_event::Type;

use crate::Delivery;

/// After this many skipped changes the watcher gets a bookmark. Otherwise its last revision would drop out of the watch
/// cache's history, and it would have to relist all pods after a broken connection.
const BOOKMARK_AFTER: usize = 256;

/// The state of one watch that skips routine changes: pod status updates that do not affect scheduling.
#[derive(Default)]
pub struct RoutineChangeFilter {
    /// The changes that were skipped since the last bookmark.
    skipped: usize,
}

impl RoutineChangeFilter {
    /// Removes the routine changes from the events of one transaction, and may add a bookmark.
    pub fn remove_routine_pod_updates(&mut self, events: &mut Vec<Delivery>) {
        let (Some(revision), count) = (events.last().map(|last| last.revision), events.len()) else { return };
        events.retain(|event| event.kind != Type::Modified || event.entry.as_ref().is_none_or(|pod| !pod.is_routine));
        self.skipped += count - events.len();
        if self.skipped >= BOOKMARK_AFTER {
            self.skipped = 0;
            events.push(Delivery { kind: Type::Bookmark, entry: None, revision });
        }
    }
}
