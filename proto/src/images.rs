//! Finds the images that objects name, and compares their references.

use crate::{
    sidecars::Sidecar,
    templates,
    v1::{Container, Node, Object, PodSpec, Volume},
};

/// The reason of a node's event about an image that it has removed.
pub const REMOVED: &str = "ImageRemoved";

/// A text that is equal for all spellings of a reference. For a reference with a digest, it is that digest.
pub fn key(reference: &str) -> String {
    if let Some((_, digest)) = reference.split_once('@') {
        return digest.to_owned();
    }
    let name = reference.strip_prefix("docker.io/").or_else(|| reference.strip_prefix("index.docker.io/"));
    let name = name.unwrap_or(reference);
    let name = name.strip_prefix("library/").unwrap_or(name);
    name.strip_suffix(":latest").unwrap_or(name).to_owned()
}

/// Whether a node's status lists an image. A node with many images lists only some of them.
pub fn is_on(node: &Node, reference: &str) -> bool {
    let wanted = key(reference);
    node.status().images.iter().flat_map(|image| &image.names).any(|name| key(name) == wanted)
}

/// The images of a pod's containers and volumes, each with its pull policy.
pub fn of_spec(spec: &PodSpec) -> impl Iterator<Item = (&str, &str)> {
    of_parts(spec.all_containers(), &spec.volumes)
}

fn of_parts<'a>(
    containers: impl IntoIterator<Item = &'a Container>,
    volumes: &'a [Volume],
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let of_containers =
        containers.into_iter().map(|container| (container.image.as_str(), container.image_pull_policy.as_str()));
    let of_volumes = volumes.iter().filter_map(|volume| volume.image.as_ref());
    of_containers.chain(of_volumes.map(|image| (image.reference.as_str(), image.pull_policy.as_str())))
}

/// The [`key`] of each image that a pod, a workload's template or a Sidecar names.
pub fn keys_in(object: &Object) -> Vec<String> {
    let mut keys = Vec::new();
    let template = templates::pod_of(object);
    if let Some(pod) = object.as_pod().or(template.as_ref()) {
        keys.extend(of_spec(pod.spec()).map(|(image, _)| key(image)));
        keys.extend(pod.spec().helpers.iter().filter_map(|helper| Some(helper.pinned_image.as_ref()?.id.clone())));
    }
    if let Some(Sidecar { spec, status, .. }) = object.as_document().and_then(Sidecar::read) {
        // A release that fails goes back to the stable revision.
        let revisions = [status.find(status.revision), status.find(status.stable_revision)];
        keys.extend(revisions.iter().flatten().filter_map(|revision| Some(revision.image.as_ref()?.id.clone())));
        for template in revisions.iter().flatten().map(|revision| &revision.template).chain([&spec.template]) {
            keys.extend(of_parts([&template.container], &template.volumes).map(|(image, _)| key(image)));
        }
    }
    keys
}
