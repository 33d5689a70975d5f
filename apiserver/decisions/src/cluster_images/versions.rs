//! Maintains the versions of a cluster image (an image that the cluster replicates itself, without a registry). A
//! *load* is one `minictl image load`, which adds a version for each of its architectures.

use minipod_cluster_images::{ClusterImage, ClusterImageStatus, ImageExpiry, ImageVersion};
use minipod_proto::{images, v1::Node};

/// Each rebuild of an unchanged image may produce a different index. A version remembers this many of the newest
/// digests.
const MAX_MANIFESTS: usize = 32;

/// Makes the versions of one load current. Each lists the nodes that hold a replica. A version replaces the current one
/// of its architecture, and one without an architecture applies to all.
pub fn add_load(status: &mut ClusterImageStatus, loaded: &[ImageVersion]) {
    let is_current = |new: &ImageVersion| status.versions.iter().any(|old| old.current && old.id == new.id);
    let is_change = !loaded.iter().all(is_current);
    let load = status.versions.iter().map(|version| version.load).max().unwrap_or(0) + 1;
    for old in status.versions.iter_mut().filter(|old| is_change && loaded.iter().any(|new| replaces(new, old))) {
        old.current = false;
    }

    for new in loaded {
        let mut new = ImageVersion { load, current: true, ..new.clone() };
        match status.versions.iter_mut().find(|old| old.id == new.id) {
            Some(old) => {
                inherit(&mut new, old);
                new.load = if is_change { load } else { old.load };
                *old = new;
            }
            None => status.versions.push(new),
        }
    }

    status.versions.sort_by_key(|version| version.load);
}

fn replaces(new: &ImageVersion, old: &ImageVersion) -> bool {
    new.architecture == old.architecture || new.architecture.is_empty() || old.architecture.is_empty()
}

/// The same content may come with other manifests, and with differently compressed layers.
fn inherit(new: &mut ImageVersion, old: &ImageVersion) {
    if new.blobs() == old.blobs() {
        new.damaged_nodes = old.damaged_nodes.iter().filter(|node| !new.nodes.contains(node)).cloned().collect();
        new.nodes.retain(|node| !old.nodes.contains(node));
        new.nodes.splice(..0, old.nodes.iter().cloned());
    }
    let earlier = Vec::from_iter(old.manifests.iter().filter(|digest| !new.manifests.contains(digest)).cloned());
    new.manifests.splice(..0, earlier);
    new.manifests.drain(..new.manifests.len().saturating_sub(MAX_MANIFESTS));
}

/// Removes and returns the versions that `reference` selects: all of them for the image's name, or those of one load
/// for a digest.
pub fn remove_named(image: &mut ClusterImage, reference: &str) -> Vec<ImageVersion> {
    if images::key(reference) == images::key(&image.spec.image) {
        return std::mem::take(&mut image.status.versions);
    }
    let removed: Vec<ImageVersion> = image.named_by(reference).into_iter().cloned().collect();
    image.status.versions.retain(|version| !removed.contains(version));
    removed
}

/// Sets when an image expires, as each load does. Without `after_seconds` it never expires.
pub fn renew_expiry(status: &mut ClusterImageStatus, after_seconds: u32) {
    let renewals = status.expiry.map_or(0, |expiry| expiry.renewals.wrapping_add(1));
    status.expiry = (after_seconds > 0).then_some(ImageExpiry { after_seconds, renewals });
}

/// A node's architecture, such as `amd64`.
#[must_use]
pub fn architecture_of(node: &Node) -> &str {
    node.status().node_info.as_ref().map_or("", |info| &info.architecture)
}

/// Whether a version is for this architecture, or for any.
#[must_use]
pub fn fits(version: &ImageVersion, architecture: &str) -> bool {
    version.architecture.is_empty() || version.architecture == architecture
}

/// Whether a load has nothing for any node, although nodes can run what the name stands for now. The first load of a
/// name is never mistaken: some builders write a wrong architecture, and a kernel may emulate others.
#[must_use]
pub fn is_mistaken_load(image: &ClusterImage, loaded: &[ImageVersion], nodes: &[&Node]) -> bool {
    let runs = |version: &ImageVersion| nodes.iter().any(|node| fits(version, architecture_of(node)));
    if loaded.iter().any(runs) {
        return false;
    }

    let current = image.named_by(&image.spec.image);
    if current.is_empty() {
        nodes.iter().any(|node| images::is_on(node, &image.spec.image))
    } else {
        current.into_iter().any(runs)
    }
}
