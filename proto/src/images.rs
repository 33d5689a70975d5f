//! Finds the images that objects refer to, and compares image references.

use std::fmt;

use crate::{
    sidecars::{Revision, Sidecar},
    templates,
    v1::{Container, ImageUser, ImageUsers, Node, Object, PinnedImage, PodSpec, Volume},
};

/// The event reason with which a node reports that it removed an image.
pub const REMOVED: &str = "ImageRemoved";
/// The advice in messages about a full disk.
pub const FREE_SPACE_HINT: &str = "minictl image prune --unused-tags removes the loaded images that nothing uses";

/// A normalized key that is the same for all spellings of a reference. If the reference has a digest, that is the key.
pub fn key(reference: &str) -> String {
    if let Some((_, digest)) = reference.split_once('@') {
        return digest.to_owned();
    }
    let name = reference.strip_prefix("docker.io/").or_else(|| reference.strip_prefix("index.docker.io/"));
    let name = name.unwrap_or(reference);
    let name = name.strip_prefix("library/").unwrap_or(name);
    name.strip_suffix(":latest").unwrap_or(name).to_owned()
}

/// A reference without its tag and digest, normalized as by [`key`].
pub fn repository(reference: &str) -> String {
    let name = reference.split_once('@').map_or(reference, |(name, _)| name);
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => key(repository),
        _ => key(name),
    }
}

impl ImageUsers {
    /// Whether nothing uses the image.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.others == 0
    }
}

/// Formats the users for a message, such as `CronJob shop/report and 2 more`.
impl fmt::Display for ImageUsers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_NAMED: usize = 10;

        let mut names = Vec::new();
        for ImageUser { kind, namespace, name } in self.listed.iter().take(MAX_NAMED) {
            let separator = if namespace.is_empty() { "" } else { "/" };
            names.push(format!("{kind} {namespace}{separator}{name}"));
        }

        let others = self.listed.len() - names.len() + self.others as usize;
        match others {
            0 if names.is_empty() => write!(formatter, "nothing"),
            1 if names.is_empty() => write!(formatter, "a workload that you may not list"),
            _ if names.is_empty() => write!(formatter, "{others} workloads that you may not list"),
            0 => write!(formatter, "{}", names.join(", ")),
            _ => write!(formatter, "{} and {others} more", names.join(", ")),
        }
    }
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

/// The [`key`] of each image that a pod, a workload's template or a Sidecar (an object that injects a container into
/// pods) refers to.
pub fn keys_in(object: &Object) -> Vec<String> {
    let mut keys = Vec::new();
    let template = templates::pod_of(object);
    if let Some(pod) = object.as_pod().or(template.as_ref()) {
        keys.extend(keys_of_spec(pod.spec()));
    }

    if let Some(Sidecar { spec, status, .. }) = object.as_document().and_then(Sidecar::read) {
        // A failed rollout rolls back to the stable revision.
        let revisions = [status.find(status.revision), status.find(status.stable_revision)];
        keys.extend(revisions.into_iter().flatten().flat_map(keys_of_revision));
        keys.extend(of_parts([&spec.template.container], &spec.template.volumes).map(|(image, _)| key(image)));
    }

    keys
}

/// The [`key`] of each image in a pod, including the exact images that its injected sidecars (`helpers`) are pinned to.
pub fn keys_of_spec(spec: &PodSpec) -> Vec<String> {
    let mut keys: Vec<String> = of_spec(spec).map(|(image, _)| key(image)).collect();
    for pin in spec.helpers.iter().filter_map(|sidecar| sidecar.pinned_image.as_ref()) {
        keys.extend(keys_of_pin(pin));
    }
    keys
}

/// Like [`keys_of_spec`], for a revision of a Sidecar.
pub fn keys_of_revision(revision: &Revision) -> Vec<String> {
    let named = of_parts([&revision.template.container], &revision.template.volumes).map(|(image, _)| key(image));
    named.chain(revision.image.iter().flat_map(keys_of_pin)).collect()
}

/// On another architecture, the image has the same digest but a different id.
fn keys_of_pin(pin: &PinnedImage) -> Vec<String> {
    [&pin.id, &pin.digest].into_iter().filter(|key| !key.is_empty()).cloned().collect()
}
