//! Connects cluster images to the node agent's session (its control stream to an API server), its pods and its eviction
//! thresholds. Cluster images are loaded with `minictl image load`, and nodes hold replicas of their blobs (layers and
//! configs). `image::cluster` has the implementation.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use minipod_proto::v1::ClusterImageChanges;

use super::images::Images;
use crate::clock::boot_ms;
use crate::image::cluster::NamedVersion;
use crate::image::pull::Progress;
use crate::image::{ImageError, ImageRecord};
use crate::node::machine::FileSystem;
use crate::node::pressure::thresholds::Signal;

/// The longest interval between maintenance passes on a node that has blobs. Each pass reports any loss again.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);

impl Images {
    /// Applies changes from `server` to the table that lists the cluster images. Pods that arrive later get the new
    /// image versions.
    pub fn apply_table(&self, server: &str, changes: &ClusterImageChanges) {
        self.blob_client.use_server(Some(server));
        if self.cluster.apply_changes(changes) {
            self.start_inputs.send_replace(());
        }
    }

    /// Call this when a session has closed.
    pub fn end_session(&self) {
        self.blob_client.use_server(None);
        self.cluster.end_session();
    }

    /// Unpacks an image version for a pod.
    ///
    /// # Errors
    /// When no replica holder provides it, or the node cannot unpack it.
    pub async fn fetch(&self, wanted: &NamedVersion, progress: &Progress) -> Result<Arc<ImageRecord>, ImageError> {
        let image = self.cluster.fetch(wanted, &self.blob_client, progress).await?;
        self.notify_loaded();
        self.suspect_reused_layers(&image);
        Ok(image)
    }

    /// How many more bytes of blobs fit on the disk before the node evicts pods. Blocks.
    #[must_use]
    pub fn available_bytes(&self) -> u64 {
        let Some(disk) = FileSystem::of(&self.dir) else { return 0 };
        let is_about_bytes = |signal| matches!(signal, Signal::NodefsAvailable | Signal::ImagefsAvailable);
        let thresholds = self.eviction_thresholds.iter().filter(|threshold| is_about_bytes(threshold.signal));
        let reserved_bytes = thresholds.map(|threshold| threshold.amount.of(disk.capacity_bytes)).max();
        (disk.available_bytes + self.reclaimable_bytes()).saturating_sub(reserved_bytes.unwrap_or(0))
    }

    /// The space of the deleted volumes, if they are on the disk of the images.
    fn reclaimable_bytes(&self) -> u64 {
        let device_of = |dir: &std::path::Path| dir.metadata().ok().map(|found| found.dev());
        if device_of(&self.claims) == device_of(&self.dir) {
            crate::volumes::trash::reclaimable_bytes(&self.claims)
        } else {
            0
        }
    }

    /// Reconciles the disk with the image table, and reports lost blobs. Returns only when the runtime shuts down.
    pub async fn maintain_cluster_images(&self) {
        let mut is_idle = true;
        loop {
            tokio::select! {
                // Cancel safe, as its documentation says.
                () = self.cluster.changed() => {}
                () = tokio::time::sleep(MAINTENANCE_INTERVAL), if !is_idle => {}
            }

            let cluster = self.cluster.clone();
            let round = tokio::task::spawn_blocking(move || cluster.reconcile(boot_ms()));
            let Ok(findings) = round.await else { return };
            is_idle = findings.is_idle;
            if findings.has_renamed {
                self.node.report_changed_status();
            }

            if findings.has_missing_blobs
                && let Err(status) = self.blob_client.report_loss().await
            {
                tracing::warn!(
                    error = status.message(),
                    "report that this node has lost blobs of the cluster's images"
                );
            }
        }
    }
}
