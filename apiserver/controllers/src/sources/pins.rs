//! Pins the cluster images (from `minictl image load`) of a guarded Deployment's ReplicaSet, so that its pods keep
//! their version when the tag is loaded again. A *guarded* Deployment rolls back failed updates automatically.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::rollout_sources::{PINNED_IMAGES, pinned_images};
use minipod_cluster_images::{ClusterImage, can_hold_replicas, object_name};
use minipod_proto::{
    Kind, defaults, images, manifest,
    v1::{ObjectMeta, PodSpec},
};
use serde_json::Value as Json;

use crate::ClusterView;

/// Whether an image may be pinned. A pod with the pull policy `Always` wants the registry's version.
fn follows_loads(image: &str, policy: &str) -> bool {
    let policy = if policy.is_empty() { defaults::pull_policy(image) } else { policy };
    policy != "Always" && !image.contains(['@', ',', '='])
}

/// The image references that may resolve to cluster images.
pub(super) fn loadable_images(spec: &PodSpec) -> BTreeSet<&str> {
    images::of_spec(spec).filter(|(image, policy)| follows_loads(image, policy)).map(|(image, _)| image).collect()
}

/// Writes the pins of a ReplicaSet with this template into its metadata. A pin stays as long as the cluster has its
/// version, so a load alone changes no ReplicaSet. Without `is_guarded`, this removes the pins.
pub(crate) fn note_pins(set: &mut ObjectMeta, template: &Json, is_guarded: bool, view: &dyn ClusterView) {
    let pod = is_guarded.then(|| manifest::from_value(Kind::Pod, template.clone()).ok()).flatten();
    let named = pod.as_ref().and_then(|pod| pod.as_pod()).map(|pod| loadable_images(pod.spec())).unwrap_or_default();
    let stored: BTreeMap<&str, &str> = pinned_images(set).collect();
    let pins: Vec<String> = named
        .into_iter()
        .filter_map(|image| Some(format!("{image}={}", id_for(image, stored.get(image).copied(), view)?)))
        .collect();

    set.annotations.remove(PINNED_IMAGES);
    if !pins.is_empty() {
        set.annotations.insert(PINNED_IMAGES.to_owned(), pins.join(","));
    }
}

fn id_for(image: &str, pinned: Option<&str>, view: &dyn ClusterView) -> Option<String> {
    let loaded = ClusterImage::read(&*view.get(Kind::ClusterImage, &object_name(image))?)?;
    if let Some(kept) = loaded.status.versions.iter().find(|version| Some(version.id.as_str()) == pinned) {
        return Some(kept.id.clone());
    }

    let current = loaded.named_by(image);
    let first = current.first()?;

    // An image id covers the other architectures only if they were loaded together. An older node agent would try to
    // pull the id from a registry.
    let is_understood = current.iter().all(|version| version.load == first.load)
        && !view
            .list(Kind::Node, "")
            .iter()
            .filter_map(|node| node.as_node())
            .any(|node| node.is_ready() && !can_hold_replicas(node));
    is_understood.then(|| first.id.clone())
}

/// Applies the ReplicaSet's pins to a new pod.
pub(super) fn pin(spec: &mut PodSpec, set: &ObjectMeta) {
    let pins: BTreeMap<&str, &str> = pinned_images(set).collect();
    let containers = spec.init_containers.iter_mut().chain(&mut spec.containers);
    let of_containers = containers.map(|container| (&mut container.image, &container.image_pull_policy));
    let volumes = spec.volumes.iter_mut().filter_map(|volume| volume.image.as_mut());
    for (image, policy) in of_containers.chain(volumes.map(|source| (&mut source.reference, &source.pull_policy))) {
        if let Some(id) = pins.get(image.as_str()).filter(|_| follows_loads(image, policy)) {
            *image = format!("{image}@{id}");
        }
    }
}
