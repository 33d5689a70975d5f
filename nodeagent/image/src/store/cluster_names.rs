//! Tags and untags unpacked images with the names of *cluster images* (those uploaded with `minictl image load`).
//!
//! A pod's image reference is looked up in the API server's list (*table*) of cluster images first, so pods never
//! depend on these names. They exist for `image ls`, `image save`, `image rm` and the node's status.

use minipod_cluster_images::{ImageTable, ImageVersion};
use minipod_component_base::lock;

use super::ImageStore;
use crate::access::Access;
use crate::record::{NameOrigin, architecture, platform_warning};
use crate::{Digest, ImageError, ImageRecord, Reference};

/// The name and manifest digests that identify a version of a cluster image.
#[derive(Debug)]
pub(crate) struct ClusterName {
    pub(crate) reference: Reference,
    pub(crate) manifests: Vec<Digest>,
    /// Whether the name resolves to this version. Otherwise only `repository@digest` does.
    pub(crate) takes_name: bool,
}

impl ImageStore {
    /// Whether `name` resolves to the cluster's current version, although an image of this node may have the name.
    pub(crate) fn prefers_cluster_version(&self, name: &str, current: &ImageVersion) -> bool {
        let overrides = NameOrigin::overriding(current);
        let is_overridden = self.find(name).is_some_and(|own| own.name_origins.get(name) == Some(&overrides));
        !is_overridden && self.check_platform_of(name, current).is_ok()
    }

    /// Rejects a version for another architecture if an image that runs here has the name, as a load does.
    pub(crate) fn check_platform_of(&self, name: &str, version: &ImageVersion) -> Result<(), ImageError> {
        match platform_warning(&version.architecture) {
            Some(warning) if self.find(name).is_some_and(|own| own.platform_warning().is_none()) => {
                Err(ImageError::WouldNotRun { name: name.to_owned(), warning })
            }
            _ => Ok(()),
        }
    }

    /// Registers an unpacked image as a version of a cluster image. `None` if the image is not on the node, or only
    /// some pods may use it. Blocks.
    pub(crate) fn adopt(&self, id: &Digest, name: &ClusterName) -> Result<Option<ImageRecord>, ImageError> {
        let _records_guard = lock(&self.records_lock);
        let found = self.find(id.as_str()).filter(|record| record.is_for_all_pods());
        found.map(|record| self.publish_version(ImageRecord::clone(&record), name)).transpose()
    }

    /// The caller holds `records_lock`.
    pub(super) fn publish_version(
        &self,
        mut record: ImageRecord,
        name: &ClusterName,
    ) -> Result<ImageRecord, ImageError> {
        // `publish` adds the names and permissions that the image has so far.
        (record.names, record.name_origins, record.access) = (Vec::new(), Default::default(), Access::default());
        record.loaded_wall_ms = minipod_component_base::clock::wall_ms();
        record.access.grant(&record.id, &name.reference.repository, None);
        let digests = record.digests.entry(name.reference.repository.clone()).or_default();
        for manifest in &name.manifests {
            digests.insert(manifest.clone());
        }

        if let Some(name) = name.reference.name().filter(|_| name.takes_name) {
            // A name from a node-local load must outlive the cluster image: a datastore restored from before that image
            // existed has workloads that rely on the name.
            let was_own = self.find(&name).is_some_and(|old| {
                old.name_origins.get(&name) != Some(&NameOrigin::Cluster) && !old.pulled.contains_key(&name)
            });
            if !was_own {
                record.name_origins.insert(name.clone(), NameOrigin::Cluster);
            }
            record.names.push(name);
        }

        self.publish(record)
    }

    /// Updates the names of the unpacked images to match the table. Returns whether a record has changed. Blocks.
    pub(crate) fn sync_names(&self, table: &ImageTable) -> Result<bool, ImageError> {
        let mut has_changed = false;
        for row in table.rows.values() {
            let Some(current) = row.current(architecture()) else { continue };
            let (Some(record), Ok(reference)) = (self.find(&current.id), Reference::parse(&row.image)) else {
                continue;
            };
            if !record.names.contains(&row.image) && self.prefers_cluster_version(&row.image, current) {
                let manifests = current.manifests.iter().filter_map(|digest| Digest::parse(digest)).collect();
                let name = ClusterName { reference, manifests, takes_name: true };
                has_changed |= self.adopt(&record.id, &name)?.is_some();
            }
        }

        for id in self.all().iter().filter(|image| !image.name_origins.is_empty()).map(|image| &image.id) {
            let _records_guard = lock(&self.records_lock);
            if let Some(record) = self.find(id.as_str()).and_then(|record| without_withdrawn_names(&record, table)) {
                self.write_record(&record)?;
                has_changed = true;
            }
        }

        Ok(has_changed)
    }
}

/// The record without the names that the cluster has withdrawn. `None` if nothing changes.
fn without_withdrawn_names(old: &ImageRecord, table: &ImageTable) -> Option<ImageRecord> {
    let mut record = old.clone();
    for (name, origin) in &old.name_origins {
        let is_from_cluster = *origin == NameOrigin::Cluster;
        let current = table.find(name, architecture()).map(|(_, version)| version);
        if current.is_some_and(|current| !is_from_cluster || current.id == old.id.as_str()) {
            continue;
        }
        record.name_origins.remove(name);
        if is_from_cluster && !old.pulled.contains_key(name) {
            record.names.retain(|other| other != name);
        }
    }

    (record.name_origins.len() < old.name_origins.len()).then_some(record)
}
