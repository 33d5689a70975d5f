//! Background maintenance of cluster images (those uploaded with `minictl image load`) on a node: reconciles the files
//! on disk with the *table*, the API server's list of these images and of the nodes that store them, and *scrubs* the
//! stored blobs, slowly re-reading them to detect corruption.

use std::sync::Arc;

use minipod_cluster_images::{ImageBlob, ImageTable};
use minipod_component_base::lock;
use minipod_component_base::report::chain;
use minipod_fs::replace::{Fsync, ReadableBy, replace};

use super::ClusterImageStore;
use crate::ImageError;
use crate::error::io_error;

/// The first scrub begins this long after the node agent starts, when its pods are up.
pub(super) const FIRST_SCRUB_MS: u64 = 3_600_000;
/// The interval between the starts of two scrubs.
const SCRUB_EVERY_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Debug)]
pub(super) struct MaintenanceState {
    /// The table that was last saved to disk and applied to the image names.
    applied: Arc<ImageTable>,
    /// The blobs that the current scrub has not read yet.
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
    /// Whether any image on the node gained or lost a name.
    pub has_renamed: bool,
    /// Whether a blob that the table assigns to this node is missing.
    pub has_missing_blobs: bool,
    /// Whether nothing needs to be done before [`ClusterImageStore::changed`] returns.
    pub is_idle: bool,
}

impl ClusterImageStore {
    /// Waits until [`Self::reconcile`] has new work. Cancel safe.
    pub async fn changed(&self) {
        self.blobs.changed.notified().await;
    }

    /// Removes expired blobs, saves the table, and updates the names of the unpacked images to match it. The next call
    /// retries a failed step. `now_ms` is the time since boot. Blocks.
    pub fn reconcile(&self, now_ms: u64) -> MaintenanceOutcome {
        // The removal comes first, because the other steps may need the disk space.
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

    /// Verifies the next blob, if a scrub is due. This detects corruption while the other node that stores the blob
    /// still has a good copy. Blocks.
    pub fn scrub(&self, now_ms: u64) {
        let mut state = lock(&self.maintenance);
        if state.unchecked.is_empty() && now_ms >= state.next_scrub_ms {
            state.unchecked = self.table().kept_by(&self.node).into_iter().collect();
            state.next_scrub_ms = now_ms + SCRUB_EVERY_MS;
        }
        if let Some(blob) = state.unchecked.pop() {
            // The blob store logs corruption, and `reconcile` reports the missing blob.
            let _ = self.blobs.verify(&blob);
        }
    }
}

fn logged(result: Result<bool, ImageError>) -> Option<bool> {
    result.inspect_err(|error| tracing::warn!(error = chain(error), "follow the table of the cluster's images")).ok()
}
