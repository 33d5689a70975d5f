//! The work on the disk that follows from the table, and the slow check of the kept blobs.

use std::sync::Arc;

use minipod_cluster_images::{ImageBlob, ImageTable};
use minipod_component_base::lock;
use minipod_component_base::report::chain;
use minipod_fs::replace::{Fsync, ReadableBy, replace};

use super::ClusterImageStore;
use crate::ImageError;
use crate::error::io_error;

/// The first check of all blobs begins this long after the agent's start, when its pods have started.
pub(super) const FIRST_SCRUB_MS: u64 = 3_600_000;
/// The time between the beginnings of two checks of all blobs.
const SCRUB_EVERY_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Debug)]
pub(super) struct MaintenanceState {
    /// The table that the file and the names of the images follow.
    applied: Arc<ImageTable>,
    /// The blobs that the running check has not read yet.
    unchecked: Vec<ImageBlob>,
    next_scrub_ms: u64,
}

impl MaintenanceState {
    pub(super) fn new(saved: Arc<ImageTable>, now_ms: u64) -> Self {
        Self { applied: saved, unchecked: Vec::new(), next_scrub_ms: now_ms + FIRST_SCRUB_MS }
    }
}

/// The result of [`ClusterImageStore::reconcile`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MaintenanceOutcome {
    /// Whether images of the node have got or lost names.
    pub has_renamed: bool,
    /// Whether the cluster counts on a blob that the node lacks.
    pub has_missing_blobs: bool,
    /// Whether nothing needs to be done before [`ClusterImageStore::changed`] returns.
    pub is_idle: bool,
}

impl ClusterImageStore {
    /// Waits until [`Self::reconcile`] has new work. Cancel safe.
    pub async fn changed(&self) {
        self.blobs.changed.notified().await;
    }

    /// Removes the blobs whose time is over, saves the table, and lets the names of the unpacked images follow
    /// it. The next call repeats a step that fails. `now_ms` is on the boot clock. Blocks.
    pub fn reconcile(&self, now_ms: u64) -> MaintenanceOutcome {
        // The removal comes first, because the other steps may need its room.
        let has_blobs = logged(self.blobs.remove_expired(now_ms));
        let table = self.table();
        let has_renamed = logged(self.apply_table(&table));
        let has_session = lock(&self.blobs.retention).has_session();
        let has_missing_blobs = has_session && !table.expected_on(&self.node).iter().all(|blob| self.blobs.has(blob));
        let is_idle = has_blobs == Some(false) && has_renamed.is_some() && !has_missing_blobs;
        MaintenanceOutcome { has_renamed: has_renamed != Some(false), has_missing_blobs, is_idle }
    }

    fn apply_table(&self, table: &Arc<ImageTable>) -> Result<bool, ImageError> {
        let mut state = lock(&self.maintenance);
        if Arc::ptr_eq(&state.applied, table) {
            return Ok(false);
        }

        if state.applied != *table {
            let path = &self.table_file;
            let json = serde_json::to_vec(&**table).unwrap_or_default();
            let fsync = if self.store.is_durable() { Fsync::ContentAndName } else { Fsync::Nothing };
            replace(path, &path.with_extension("new"), &json, ReadableBy::Owner, fsync)
                .map_err(io_error("write", path))?;
        }

        let has_renamed = self.store.sync_names(table)?;
        state.applied = table.clone();
        Ok(has_renamed)
    }

    /// Reads the next kept blob, if a check is due. So the node notices damage while the other keeper still has a good
    /// copy. Blocks.
    pub fn scrub(&self, now_ms: u64) {
        let mut state = lock(&self.maintenance);
        if state.unchecked.is_empty() && now_ms >= state.next_scrub_ms {
            state.unchecked = self.table().kept_by(&self.node).into_iter().collect();
            state.next_scrub_ms = now_ms + SCRUB_EVERY_MS;
        }
        if let Some(blob) = state.unchecked.pop() {
            // The blob store logs damage, and `tidy` finds the lack.
            let _ = self.blobs.verify(&blob);
        }
    }
}

fn logged(result: Result<bool, ImageError>) -> Option<bool> {
    result.inspect_err(|error| tracing::warn!(error = chain(error), "follow the table of the cluster's images")).ok()
}
