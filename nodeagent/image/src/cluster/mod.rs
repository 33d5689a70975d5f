//! The node's side of *cluster images*: images that are uploaded with `minictl image load` and distributed by the
//! cluster, without a registry. See docs/design/images.md.
//!
//! The API server sends a *table* of these images over the node agent's session (its long-lived stream). Each image
//! name has
//! *versions*, and each version has *replica holders*: the nodes that store its blobs. This file maintains the table
//! and decides which version a pod gets.

mod blobs;
mod describe;
mod fetch;
mod maintenance;
mod repair;
mod retention;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use minipod_cluster_images::{ImageTable, ImageVersion, is_digest};
use minipod_component_base::clock::boot_ms;
use minipod_component_base::lock;
use minipod_proto::v1::ClusterImageChanges;
use minipod_scrub::protected::ProtectedFile;

pub use self::blobs::BlobStore;
pub use self::fetch::BlobSource;
pub use self::maintenance::MaintenanceOutcome;
use crate::layout::Layout;
use crate::record::architecture;
use crate::{Digest, ImageError, ImageRecord, ImageStore};

/// Holds the table and this node's blobs, and fetches versions into the image store.
#[derive(Debug)]
pub struct ClusterImageStore {
    /// The blobs on this node.
    pub blobs: BlobStore,
    node: String,
    store: Arc<ImageStore>,
    /// The saved table, for when the agent starts while no API server is reachable.
    table_file: ProtectedFile,
    table: Mutex<Arc<ImageTable>>,
    /// A table whose last message has not arrived yet, and whether it is a full snapshot rather than an incremental
    /// update.
    incoming_table: Mutex<Option<(ImageTable, bool)>>,
    /// Per-fetch locks, keyed by image or layer id.
    fetch_locks: Mutex<HashMap<String, fetch::WeakFetchLock>>,
    /// The table that was last saved to disk and applied to the image names.
    applied_table: Mutex<Arc<ImageTable>>,
    /// Keeps the layers of recently read archives unpacked, by the layout's directory.
    described_layouts: Mutex<HashMap<PathBuf, Layout>>,
}

/// A version of a cluster image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedVersion {
    /// The image's normalised name.
    pub image: String,
    /// The version.
    pub version: ImageVersion,
}

impl ClusterImageStore {
    /// Reads the table that an earlier agent process has saved.
    ///
    /// # Errors
    /// When the blob directory cannot be used.
    pub fn open(store: Arc<ImageStore>, node: String) -> Result<Arc<Self>, ImageError> {
        let dir = store.records_dir();
        let blobs = BlobStore::open(dir.join("blobs"), store.is_durable(), store.limits().archive_bytes)?;
        let table_file = ProtectedFile::new(dir.join("cluster-table"))
            .validated_by(|json| serde_json::from_slice::<ImageTable>(json).is_ok())
            .editable()
            .with_fsync(store.fsync());

        // The next session replaces a table that cannot be read.
        let saved = table_file.read().ok().and_then(|json| serde_json::from_slice(&json).ok());
        let table = Arc::new(saved.unwrap_or_default());
        let applied_table = Mutex::new(Arc::clone(&table));
        let (incoming_table, fetch_locks) = Default::default();
        Ok(Arc::new(Self {
            blobs,
            node,
            store,
            table_file,
            table: Mutex::new(table),
            incoming_table,
            fetch_locks,
            applied_table,
            described_layouts: Mutex::default(),
        }))
    }

    /// The current table.
    #[must_use]
    pub fn table(&self) -> Arc<ImageTable> {
        lock(&self.table).clone()
    }

    /// Applies an update from the API server, and returns whether the table changed. Does no disk I/O: that is left to
    /// [`Self::reconcile`].
    pub fn apply_changes(&self, changes: &ClusterImageChanges) -> bool {
        let mut incoming_table = lock(&self.incoming_table);
        let old = self.table();
        let (mut new, mut is_complete) = incoming_table.take().unwrap_or_else(|| (ImageTable::clone(&old), false));
        new.apply(changes);
        is_complete |= changes.is_complete;
        if changes.has_more {
            *incoming_table = Some((new, is_complete));
            return false;
        }

        lock(&self.blobs.retention).apply_table(&self.node, [&old, &new], is_complete, boot_ms());
        let has_changed = new != *old;
        *lock(&self.table) = Arc::new(new);
        self.blobs.changed.notify_one();
        has_changed
    }

    /// Call when the session closes. Pods keep using the table, but no blob is removed until the next session has sent
    /// a fresh one.
    pub fn end_session(&self) {
        *lock(&self.incoming_table) = None;
        lock(&self.blobs.retention).end_session();
    }

    /// The version that a pod's image reference resolves to. `None` if the cluster has none, or if a node-local image
    /// of that name takes precedence.
    #[must_use]
    pub fn find(&self, reference: &str) -> Option<NamedVersion> {
        let table = self.table();
        let (row, version) = table.find(reference, architecture())?;
        let counts = has_digest(reference) || self.store.prefers_cluster_version(&row.image, version);
        counts.then(|| NamedVersion { image: row.image.clone(), version: version.clone() })
    }

    /// As [`Self::find`], for a pod with this imagePullPolicy. With `Always`, the registry resolves tags.
    #[must_use]
    pub fn find_for(&self, reference: &str, policy: &str) -> Option<NamedVersion> {
        self.find(reference).filter(|_| policy != "Always" || has_digest(reference))
    }

    /// Returns the version if it is unpacked, and marks it as used. An identical image that was pulled with a pod's
    /// credentials does not qualify: the layers must then be fetched from the cluster.
    #[must_use]
    pub fn get_for_use(&self, wanted: &NamedVersion) -> Option<Arc<ImageRecord>> {
        self.store.get_for_use(&wanted.version.id).filter(|record| record.is_for_all_pods())
    }

    /// The id of the image that a pod with this reference gets, unless it pulls from a registry.
    #[must_use]
    pub fn id_of(&self, reference: &str) -> Option<Digest> {
        match self.find(reference) {
            Some(found) => Digest::parse(&found.version.id),
            None => self.store.get(reference).map(|record| record.id),
        }
    }

    /// Whether the node could fetch this image again, under each of its names.
    #[must_use]
    pub fn can_refetch(&self, image: &ImageRecord) -> bool {
        let is_same = |version: &ImageVersion| version.id == image.id.as_str();
        let table = self.table();
        let mut versions = table.rows.values().flat_map(|row| &row.versions);
        let is_refetchable = |name: &String| {
            image.pulled_as(name).is_some()
                || table.find(name, architecture()).is_some_and(|(_, current)| is_same(current))
        };
        versions.any(|version| is_same(version) && !version.nodes.is_empty()) && image.names.iter().all(is_refetchable)
    }
}

fn has_digest(reference: &str) -> bool {
    reference.contains('@') || is_digest(reference)
}
