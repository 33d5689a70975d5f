//! Repairs unpacked layers and stored blobs from the replicas of *cluster images* (those uploaded with `minictl image
//! load`).

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

use minipod_cluster_images::ImageBlob;
use minipod_component_base::lock;
use minipod_component_base::report::chain;
use minipod_scrub::Pass;

use super::blobs::parse_digest;
use super::{BlobSource, ClusterImageStore};
use crate::error::io_error;
use crate::layout::{Layout, run_blocking};
use crate::progress::Progress;
use crate::{Digest, ImageError};

impl ClusterImageStore {
    /// The blobs of cluster images that unpack to this layer. Those on this node come first.
    #[must_use]
    pub fn blobs_of_layer(&self, layer: &Digest) -> Vec<ImageBlob> {
        let table = self.table();
        let layers = table.rows.values().flat_map(|row| &row.versions).flat_map(|version| &version.layers);
        let blobs: BTreeSet<ImageBlob> =
            layers.filter(|listed| listed.diff_id == layer.as_str()).map(|listed| listed.blob()).collect();

        let mut blobs = Vec::from_iter(blobs);
        blobs.sort_by_cached_key(|blob| !self.blobs.has(blob));
        blobs
    }

    /// Makes the node's copy of a layer equal to `blob`. `room_bytes` limits the temporary copy.
    ///
    /// # Errors
    /// [`ImageError::NotFetched`] when no replica holder delivers the blob, or an error of the disk.
    pub async fn repair_layer(
        self: &Arc<Self>,
        layer: &Digest,
        blob: &ImageBlob,
        source: &dyn BlobSource,
        room_bytes: u64,
    ) -> Result<(), ImageError> {
        let layout = self.collect_one(blob, source).await?;
        let origin = if self.blobs.has(blob) { "the image's blob on this node" } else { "another node's replica" };
        self.store.repair_layer(layer, layout, &parse_digest(&blob.digest)?, origin.to_owned(), room_bytes).await
    }

    /// Reads the blobs that this node keeps for the cluster, and returns those that are damaged or missing. Blocks.
    ///
    /// # Errors
    /// When a blob could not be read for a reason other than damage.
    pub fn find_lost_blobs(&self, pass: &Pass) -> Result<Vec<ImageBlob>, ImageError> {
        let mut lost = Vec::new();
        for blob in self.table().kept_by(&self.node) {
            // The table may have changed during the slow reading.
            if !self.blobs.scrub(&blob, pass)? && self.table().kept_by(&self.node).contains(&blob) {
                lost.push(blob);
            }
        }
        Ok(lost)
    }

    /// Fetches a lost blob from another node, or records in `pass` that it stays lost.
    pub async fn repair_blob(self: &Arc<Self>, blob: &ImageBlob, source: &dyn BlobSource, pass: &Pass) {
        if let Err(error) = self.fetch_blob(blob, source).await
            && !self.blobs.has(blob)
        {
            self.record_blob(blob, Some(&chain(&error)), pass);
        }
        run_blocking(|| self.report_damaged_blobs());
    }

    /// Tells the scrubber which blobs were found damaged, and which of them have been replaced since. Blocks.
    pub(super) fn report_damaged_blobs(&self) {
        let found_damaged = std::mem::take(&mut *lock(&self.blobs.found_damaged));
        if found_damaged.is_empty() {
            return;
        }

        let pass = Pass::unlimited();
        for blob in self.table().kept_by(&self.node) {
            let Some(is_reported) = found_damaged.get(&blob.digest) else { continue };
            let is_replaced = self.blobs.has(&blob);
            if is_replaced || !is_reported {
                self.record_blob(&blob, None, &pass);
            }
            if !is_replaced {
                lock(&self.blobs.found_damaged).insert(blob.digest, true);
            }
        }

        self.store.publish_findings(&pass);
    }

    /// Records a blob that was damaged, as repaired if the node has it again. `obstacle` says why a repair has failed.
    fn record_blob(&self, blob: &ImageBlob, obstacle: Option<&str>, pass: &Pass) {
        let Ok(path) = self.blobs.path(&blob.digest) else { return };
        let Some(image) = self.image_with(blob) else { return };

        let mut damage = format!("of the loaded image {image} is damaged or missing");
        if self.blobs.has(blob) {
            return pass.repaired(&path, damage, "another replica, or a new load");
        }

        if let Some(obstacle) = obstacle {
            damage = format!("{damage} (the repair failed: {obstacle})");
        }
        let remedy = format!(
            "load the image again with `minictl image load ARCHIVE`. If a node has unpacked it, `minictl image save \
             {image} -o ARCHIVE` makes an archive"
        );
        pass.unrepaired(&path, damage, remedy);
    }

    async fn fetch_blob(self: &Arc<Self>, blob: &ImageBlob, source: &dyn BlobSource) -> Result<(), ImageError> {
        let layout = self.collect_one(blob, source).await?;
        let path = layout.blob_file(&parse_digest(&blob.digest)?);
        run_blocking(|| self.blobs.add(File::open(&path).map_err(io_error("open", &path))?, Some(blob))).map(drop)
    }

    async fn collect_one(self: &Arc<Self>, blob: &ImageBlob, source: &dyn BlobSource) -> Result<Layout, ImageError> {
        let layout = run_blocking(|| Layout::create(&self.store))?;
        self.collect(&layout, BTreeSet::from([blob.clone()]), source, &Progress::default()).await?;
        Ok(layout)
    }

    /// The name of a cluster image that has this blob.
    fn image_with(&self, blob: &ImageBlob) -> Option<String> {
        let table = self.table();
        let row = table.rows.values().find(|row| row.versions.iter().any(|version| version.blobs().contains(blob)));
        row.map(|row| row.image.clone())
    }
}
