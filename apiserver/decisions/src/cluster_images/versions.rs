//! Maintains the versions of a cluster image (an image that the cluster replicates itself, without a registry). A
//! *load* is one `minictl image load`, which adds a version for each of its architectures.

use std::collections::HashSet;

use minipod_cluster_images::{ClusterImage, ClusterImageStatus, ImageVersion, is_digest};
use minipod_proto::{images, v1::Object};

/// The length of `sha256:` with its hex digits.
const DIGEST_BYTES: usize = 71;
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

/// The digests that a running pod or a JSON-encoded object refers to. The whole JSON text is searched, so that each
/// earlier revision of a workload or a Sidecar (an object that injects a container into pods) keeps its image.
#[must_use]
pub fn digests_in(object: &Object) -> Vec<String> {
    let mut texts: Vec<&str> = object.meta().annotations.values().map(String::as_str).collect();
    texts.extend(object.as_document().map(|document| document.content.as_str()));
    let mut keys = Vec::new();
    if let Some(pod) = object.as_pod() {
        if pod.is_terminal() {
            return Vec::new();
        }
        keys = images::keys_of_spec(pod.spec());
        let statuses = pod.status().container_statuses.iter().chain(&pod.status().init_container_statuses);
        texts.extend(statuses.map(|status| status.image_id.as_str()));
    }

    let candidates = texts.into_iter().chain(keys.iter().map(String::as_str)).flat_map(|text| {
        text.match_indices("sha256:").filter_map(move |(start, _)| text.get(start..start + DIGEST_BYTES))
    });
    candidates.filter(|text| is_digest(text)).map(str::to_owned).collect()
}

/// The older versions that no digest in `named` refers to. A digest covers all versions of its load.
#[must_use]
pub fn unneeded<'a>(status: &'a ClusterImageStatus, named: &HashSet<String>) -> Vec<&'a ImageVersion> {
    let needed = status.versions.iter().filter(|version| version.digests().any(|digest| named.contains(digest)));
    let loads: HashSet<u64> = needed.map(|version| version.load).collect();
    status.versions.iter().filter(|version| !version.current && !loads.contains(&version.load)).collect()
}
