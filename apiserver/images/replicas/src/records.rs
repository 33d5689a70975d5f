//! Reads and writes ClusterImage objects, which record the nodes that hold each blob of a cluster image (one from
//! `minictl image load`). They are stored as JSON (`Document`).

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Instant,
};

use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_decisions::cluster_images::{HolderState, HolderStates};
use minipod_proto::{Kind, v1::Object};

/// Manages the replicas of cluster images on the nodes.
#[derive(Clone)]
pub struct ImageReplicas {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
    /// When each node last reported a disk error. Clones share this map.
    pub(crate) disk_failures: Arc<Mutex<HashMap<String, Instant>>>,
}

impl ImageReplicas {
    /// Create only one per server and clone it, so that all components avoid the same failed disks.
    pub fn new(registry: &Arc<Registry>, tunnels: &Arc<Tunnels>) -> ImageReplicas {
        ImageReplicas { registry: Arc::clone(registry), tunnels: Arc::clone(tunnels), disk_failures: Arc::default() }
    }

    /// All ClusterImages in the cache.
    pub fn images(&self) -> Vec<ClusterImage> {
        self.images_with("")
    }

    /// The ClusterImage with this object name, from the cache.
    pub(crate) fn image(&self, name: &str) -> Option<ClusterImage> {
        ClusterImage::read(&self.registry.cache.get(Kind::ClusterImage, name)?.object)
    }

    /// The images whose JSON contains this string. Searching is much faster than parsing.
    fn images_with(&self, text: &str) -> Vec<ClusterImage> {
        let mut entries = self.registry.cache.all(Kind::ClusterImage);
        entries.retain(|entry| entry.object.as_document().is_some_and(|document| document.content.contains(text)));
        entries.iter().filter_map(|entry| ClusterImage::read(&entry.object)).collect()
    }

    pub(crate) fn versions_with(&self, digest: &str) -> Vec<ImageVersion> {
        let versions = self.images_with(digest).into_iter().flat_map(|image| image.status.versions);
        versions.filter(|version| version.blobs().iter().any(|blob| blob.digest == digest)).collect()
    }

    /// The distinct replica holders of all image versions that contain this blob. Ready nodes with a complete replica
    /// come first.
    pub(crate) fn holders(&self, digest: &str) -> Vec<String> {
        self.holders_of(&self.versions_with(digest))
    }

    pub(crate) fn holders_of(&self, versions: &[ImageVersion]) -> Vec<String> {
        let mut holders: Vec<String> = versions.iter().flat_map(ImageVersion::replica_holders).cloned().collect();
        holders.retain(|node| self.registry.cache.has(Kind::Node, node));
        holders.sort();
        holders.dedup();
        let is_whole = |node: &String| versions.iter().any(|version| version.nodes.contains(node));
        holders.sort_by_cached_key(|node| (!self.is_ready(node), !is_whole(node)));
        holders
    }

    fn is_ready(&self, node: &str) -> bool {
        let entry = self.registry.cache.get(Kind::Node, node);
        entry.is_some_and(|entry| entry.object.as_node().is_some_and(|node| node.is_ready()))
    }

    /// The states of all nodes, ignoring how long they have been unavailable.
    pub(crate) fn states(&self) -> HolderStates {
        let nodes = self.registry.cache.all(Kind::Node);
        nodes
            .iter()
            .filter_map(|entry| Some((entry.key.clone(), HolderState::of(entry.object.as_node()?, false))))
            .collect()
    }

    /// The ready nodes that can hold replicas.
    pub(crate) fn ready_nodes(&self) -> Vec<String> {
        self.states().into_iter().filter(|(_, state)| state.is_reachable()).map(|(node, _)| node).collect()
    }

    /// Updates an image's status, and waits until the cache reflects the result. `change` may run several times. An
    /// image that loses its last version is removed, unless it has finalizers.
    pub(crate) async fn edit(
        &self,
        name: &str,
        change: &mut (dyn FnMut(&mut ClusterImage) + Send),
    ) -> Result<ClusterImage, ApiError> {
        let mut edited = ClusterImage::default();
        let decide = |stored: &Object| {
            let unreadable = || ApiError::Precondition(format!("ClusterImage {name} cannot be read: delete it"));
            let old = ClusterImage::read(stored).ok_or_else(unreadable)?;
            edited = old.clone();
            change(&mut edited);
            Ok(if edited == old {
                UpdateDecision::Keep
            } else if edited.status.versions.is_empty() && edited.metadata.finalizers.is_empty() {
                UpdateDecision::Delete
            } else {
                UpdateDecision::put(edited.to_object())
            })
        };
        let written = self.registry.modify_without_admission(Kind::ClusterImage, name, decide).await?;
        self.registry.cache.wait_for_revision(written.revision).await?;
        Ok(edited)
    }

    /// Records that a node has all blobs of a version, unless the version's blobs have changed meanwhile.
    pub(crate) async fn record_copy(&self, name: &str, copied: &ImageVersion, node: &str) -> Result<(), ApiError> {
        let mut add = |image: &mut ClusterImage| {
            for version in image.status.versions.iter_mut().filter(|version| version.blobs() == copied.blobs()) {
                version.damaged_nodes.retain(|holder| holder != node);
                if !version.nodes.iter().any(|holder| holder == node) {
                    version.nodes.push(node.to_owned());
                }
            }
        };
        self.edit(name, &mut add).await.map(drop)
    }
}
