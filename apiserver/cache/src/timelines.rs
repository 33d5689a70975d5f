//! The cache's position in the datastore's history, see `minipod_apiserver_storage::timelines`.

use minipod_apiserver_storage::timelines::{Continuity, LastRestore};
use minipod_proto::v1::HistoryPosition;

use crate::Cache;

impl Cache {
    /// The position of the cache's content. `None` until the datastore has a timeline.
    pub fn position(&self) -> Option<HistoryPosition> {
        let state = self.read();
        state.timelines.position(state.revision)
    }

    /// The revision of the datastore's last restore from a snapshot, or 0.
    pub fn restored_at(&self) -> i64 {
        self.read().timelines.restored_at()
    }

    /// The datastore's latest restore or accepted rollback.
    pub fn last_restore(&self) -> Option<LastRestore> {
        self.read().timelines.last_restore
    }

    /// Whether the cluster refuses outside clients and users until `minictl store reopen`.
    pub fn is_closed_after_restore(&self) -> bool {
        self.last_restore().is_some_and(|restore| restore.is_closed)
    }

    /// Like [`Cache::position`], but `None` unless the cache has all changes up to `seen`.
    pub fn position_after(&self, seen: &HistoryPosition) -> Option<HistoryPosition> {
        let state = self.read();
        let continues = state.timelines.continuity(seen, state.revision) == Continuity::Continues;

        if continues { state.timelines.position(state.revision) } else { None }
    }
}
