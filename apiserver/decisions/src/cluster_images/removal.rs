//! Decides from [`ImageUsage`] which loaded images may be removed.

use std::collections::{HashMap, HashSet};

use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_proto::{
    images,
    v1::{ImageInfo, Node, image_list_summary::PerNode},
};

use super::versions::{architecture_of, fits, remove_named};
use crate::consumers::{ImageConsumers, ImageUsage, lookup_key};

/// The references that select a version: the digests of all versions of its load, and the tag while it is current.
#[must_use]
pub fn version_references<'a>(image: &'a ClusterImage, version: &ImageVersion) -> Vec<&'a String> {
    let of_load = image.status.versions.iter().filter(|other| other.load == version.load);
    of_load.flat_map(ImageVersion::digests).chain(version.current.then_some(&image.spec.image)).collect()
}

/// The references that select an unpacked image.
pub fn unpacked_references(image: &ImageInfo) -> impl Iterator<Item = &String> {
    image.names.iter().chain(&image.manifests).chain([&image.digest])
}

/// The older versions that nothing uses.
#[must_use]
pub fn unused_versions<'a>(image: &'a ClusterImage, usage: &ImageUsage) -> Vec<&'a ImageVersion> {
    if usage.may_need_every_version(&image.spec.image) {
        return Vec::new();
    }

    let older = image.status.versions.iter().filter(|version| !version.current);
    older.filter(|version| usage.users(version_references(image, version)).is_empty()).collect()
}

/// The images of which nothing uses the tag or any version.
#[must_use]
pub fn unused_tags<'a>(images: &'a [ClusterImage], usage: &ImageUsage) -> Vec<&'a ClusterImage> {
    let mut unused = Vec::new();
    for image in images.iter().filter(|image| !image.status.versions.is_empty()) {
        let digests = image.status.versions.iter().flat_map(ImageVersion::digests);
        if usage.users(digests.chain([&image.spec.image])).is_empty() {
            unused.push(image);
        }
    }
    unused
}

/// The ids of a node's images that were only copies of the `removed` cluster images.
#[must_use]
pub fn leftover_ids(unpacked: &[ImageInfo], removed: &[ClusterImage], remaining: &[ClusterImage]) -> Vec<String> {
    let names: HashSet<&String> = removed.iter().map(|image| &image.spec.image).collect();
    let ids = &version_ids(removed) - &version_ids(remaining);
    unpacked
        .iter()
        .filter(|image| ids.contains(&image.digest) && image.names.iter().all(|name| names.contains(name)))
        .map(|image| image.digest.clone())
        .collect()
}

/// The size of the blobs that only the `removed` images among `all` have.
#[must_use]
pub fn exclusive_bytes(removed: &[ClusterImage], all: &[ClusterImage]) -> u64 {
    let names: HashSet<&String> = removed.iter().map(|image| &image.metadata.name).collect();
    let mut blobs: HashSet<_> =
        removed.iter().flat_map(|image| &image.status.versions).flat_map(ImageVersion::blobs).collect();

    let remaining = all.iter().filter(|image| !names.contains(&image.metadata.name));
    for blob in remaining.flat_map(|image| &image.status.versions).flat_map(ImageVersion::blobs) {
        blobs.remove(&blob);
    }
    blobs.iter().map(|blob| blob.bytes).fold(0, u64::saturating_add)
}

fn version_ids(images: &[ClusterImage]) -> HashSet<&String> {
    images.iter().flat_map(|image| &image.status.versions).map(|version| &version.id).collect()
}

/// All known copies of images.
#[derive(Debug, Clone)]
pub struct ImageCopies<'a> {
    /// The images with replicas.
    pub cluster: Vec<ClusterImage>,
    /// The unpacked images of the nodes that have responded.
    pub unpacked: Vec<PerNode>,
    /// All nodes.
    pub nodes: &'a [&'a Node],
}

/// For each reference, the ids of the images that it selects on some node.
type IdsByReference = HashMap<String, HashSet<String>>;

impl ImageCopies<'_> {
    /// Plays `image rm`. Returns the first reference whose removal takes the last copy of an image from a workload.
    /// Without `nodes`, the removal covers all nodes and the cluster's replicas.
    #[must_use]
    pub fn first_needed<'r, 'u>(
        mut self,
        references: &'r [String],
        nodes: &[String],
        usage: &'u ImageUsage,
    ) -> Option<(&'r str, ImageConsumers<'u>)> {
        let replicated_before = self.replicated();
        let unpacked_before = self.loaded_on_nodes();

        for reference in references {
            self.remove(reference, nodes);
            let replicated = self.replicated();
            let unpacked = self.loaded_on_nodes();

            // An unpacked copy does not replace a replica, because other nodes cannot fetch it.
            let lost_unpacked = lost(&unpacked_before, &unpacked).filter(|key| !replicated.contains_key(*key));
            let users = usage.users(lost(&replicated_before, &replicated).chain(lost_unpacked));
            if !users.is_empty() {
                return Some((reference, users));
            }
        }
        None
    }

    fn remove(&mut self, reference: &str, nodes: &[String]) {
        if nodes.is_empty() {
            for image in &mut self.cluster {
                remove_named(image, reference);
            }
        }

        let key = images::key(reference);
        for node in self.unpacked.iter_mut().filter(|node| nodes.is_empty() || nodes.contains(&node.node)) {
            node.images.retain_mut(|image| {
                let had_names = !image.names.is_empty();
                image.names.retain(|name| images::key(name) != key);
                let has_lost_last_name = had_names && image.names.is_empty();
                !has_lost_last_name && image.digest != key && !image.manifests.contains(&key)
            });
        }
    }

    fn replicated(&self) -> IdsByReference {
        let architectures: HashSet<&str> = self.nodes.iter().copied().map(architecture_of).collect();
        let runs = |version: &ImageVersion| architectures.iter().any(|architecture| fits(version, architecture));

        let mut ids = IdsByReference::new();
        for image in &self.cluster {
            let name = &image.spec.image;
            // Nodes fall back to a version for another architecture only if they have none of their own.
            let has_native = image.named_by(name).into_iter().any(runs);
            for version in &image.status.versions {
                if !version.nodes.is_empty() && (runs(version) || !has_native) {
                    let qualified = version.digests().map(|digest| format!("{name}@{digest}"));
                    for reference in version_references(image, version).into_iter().cloned().chain(qualified) {
                        ids.entry(lookup_key(&reference)).or_default().insert(version.id.clone());
                    }
                }
            }
        }
        ids
    }

    fn loaded_on_nodes(&self) -> IdsByReference {
        let mut ids = IdsByReference::new();
        for image in self.unpacked.iter().flat_map(|node| &node.images).filter(|image| !image.is_pulled) {
            for reference in unpacked_references(image) {
                ids.entry(lookup_key(reference)).or_default().insert(image.digest.clone());
            }
        }
        ids
    }
}

/// The references that no longer select all that they did.
fn lost<'a>(before: &'a IdsByReference, after: &'a IdsByReference) -> impl Iterator<Item = &'a String> {
    before
        .iter()
        .filter(|(reference, ids)| after.get(*reference).is_none_or(|left| !left.is_superset(ids)))
        .map(|(reference, _)| reference)
}
