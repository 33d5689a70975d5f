//! Background maintenance of cluster images (those uploaded with `minictl image load`) on a node: reconciles the files
//! on disk with the *table*, the API server's list of these images and of the nodes that store them.

use std::sync::Arc;

use minipod_cluster_images::ImageTable;
use minipod_component_base::lock;
use minipod_component_base::report::chain;

use super::ClusterImageStore;
use crate::ImageError;
use crate::error::io_error;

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
        self.report_damaged_blobs();

        let has_session = lock(&self.blobs.retention).has_session();
        let has_missing_blobs = has_session && !table.expected_on(&self.node).iter().all(|blob| self.blobs.has(blob));
        let is_idle = has_blobs == Some(false) && has_renamed.is_some() && !has_missing_blobs;
        MaintenanceOutcome { has_renamed: has_renamed != Some(false), has_missing_blobs, is_idle }
    }

    fn apply_table(&self, table: &Arc<ImageTable>) -> Result<bool, ImageError> {
        let mut applied = lock(&self.applied_table);
        if Arc::ptr_eq(&applied, table) {
            return Ok(false);
        }

        if *applied != *table {
            let json = serde_json::to_vec(&**table).unwrap_or_default();
            self.table_file.write(&json).map_err(io_error("write", self.table_file.path()))?;
        }

        let has_renamed = self.store.sync_names(table)?;
        *applied = table.clone();
        Ok(has_renamed)
    }
}

fn logged(result: Result<bool, ImageError>) -> Option<bool> {
    result.inspect_err(|error| tracing::warn!(error = chain(error), "follow the table of the cluster's images")).ok()
}
