//! Whether an app's images would survive the loss of a machine. A pulled image is in its registry. A *cluster image*,
//! from `minictl image load`, has replicas on nodes, and cluster backups have it.

use std::collections::{BTreeSet, HashSet};

use minipod_api_types::ClusterView;
use minipod_cluster_images::{BUNDLED_IMAGES, ClusterImage, ImageVersion, node_local_names};
use minipod_proto::{
    Kind, Phase, images,
    v1::{Node, RecoveryCopy, recovery_copy, recovery_gap::Effect, recovery_part},
};

use crate::{
    apps::App,
    commands::minictl,
    context::Context,
    need::{Content, Need},
    report::{Gap, GapReason, Part, copy_at},
};

/// Where the cluster's images come from.
pub(crate) struct ImageSources {
    cluster_images: Vec<ClusterImage>,
    /// The [`images::key`] of each image that was loaded onto particular nodes.
    node_local: HashSet<String>,
    /// The key of each image that some node has.
    present: HashSet<String>,
}

impl ImageSources {
    pub fn new(view: &dyn ClusterView) -> ImageSources {
        let objects = view.list(Kind::ClusterImage, "");
        let cluster_images: Vec<_> = objects.iter().filter_map(|object| ClusterImage::read(object)).collect();

        let objects = view.list(Kind::Node, "");
        let nodes: Vec<&Node> = objects.iter().filter_map(|object| object.as_node()).collect();
        let node_local =
            node_local_names(nodes.iter().copied(), &cluster_images).into_iter().map(images::key).collect();
        let names = nodes.iter().flat_map(|node| &node.status().images).flat_map(|image| &image.names);

        ImageSources { node_local, present: names.map(|name| images::key(name)).collect(), cluster_images }
    }

    /// One part for each image of an app, and for each architecture of a cluster image.
    pub fn assess(&self, context: &Context<'_>, app: &App) -> Vec<Part> {
        let used = app.pods().flat_map(|pod| images::of_spec(pod.spec()));
        let references: BTreeSet<&str> = used.map(|(reference, _policy)| reference).collect();

        // A pod may name the same image as its template, with a digest.
        let mut seen = HashSet::new();
        let mut parts = Vec::new();
        for reference in references {
            let versions = self.versions(reference);
            let name = minipod_proto::image_pins::without_digest(reference);
            if versions.is_empty() && seen.insert(images::key(name)) {
                parts.push(self.assess_unmanaged(context, app, reference));
            }

            for version in versions.into_iter().filter(|version| seen.insert(version.id.clone())) {
                parts.push(assess_version(context, app, name, version));
            }
        }

        parts
    }

    fn versions(&self, reference: &str) -> Vec<&ImageVersion> {
        self.cluster_images.iter().flat_map(|image| image.named_by(reference)).collect()
    }

    /// Whether a node has a pod's version of this image, which may be pinned to a digest. A running pod counts, because
    /// a node with many images lists only some of them.
    fn was_pulled(&self, app: &App, reference: &str) -> bool {
        app.pods().any(|pod| {
            let mut used = images::of_spec(pod.spec()).map(|(image, _policy)| image);
            used.any(|image| {
                let is_same = image == reference || minipod_proto::image_pins::without_digest(image) == reference;
                is_same && (pod.phase() == Phase::Running || self.present.contains(&images::key(image)))
            })
        })
    }

    /// An image that the cluster does not replicate.
    fn assess_unmanaged(&self, context: &Context<'_>, app: &App, reference: &str) -> Part {
        let mut part = Part::new(recovery_part::Kind::Image, reference, None);
        let key = images::key(reference);
        let registry = registry_of(reference);

        if BUNDLED_IMAGES.contains(&key.as_str()) {
            part.copies.push(copy_at(recovery_copy::Kind::Bundled, ""));
        } else if self.node_local.contains(&key) {
            part.gaps.push(node_local_gap(context, app, reference));
        } else if is_loopback(registry) {
            let cause =
                format!("image {reference} comes from a registry on its own node; protect that registry's data");
            part.gaps.push(Gap::new(Effect::Unknown, GapReason::ImageSourceUnknown, cause, Vec::new()));
        } else if self.present.contains(&key) || self.was_pulled(app, reference) {
            part.copies.push(copy_at(recovery_copy::Kind::Registry, registry));
        } else {
            let cause = format!("no node has image {reference}, so nothing shows that its registry has it");
            let pull = minictl(&["image", "pull", reference]);
            part.gaps.push(Gap::new(Effect::Unknown, GapReason::ImageSourceUnknown, cause, vec![pull]));
        }

        part
    }
}

fn assess_version(context: &Context<'_>, app: &App, name: &str, version: &ImageVersion) -> Part {
    let holders: Vec<(&String, &Node)> =
        version.nodes.iter().filter_map(|holder| Some((holder, context.ready_node(holder)?))).collect();
    let only_holder = match holders[..] {
        [(holder, _)] => Some(holder.as_str()),
        _ => None,
    };

    let label = format!("image {name}");
    let need = Need {
        content: Content::Image(&version.id),
        label: &label,
        namespace: app.namespace(),
        created: app.created,
        node: only_holder,
    };

    let mut part = Part::new(recovery_part::Kind::Image, name, only_holder);
    if only_holder.is_none() {
        part.copies.extend(holders.iter().map(|(holder, node)| RecoveryCopy {
            verified_at: node.status().images_verified_at,
            ..copy_at(recovery_copy::Kind::ImageReplica, holder)
        }));
    }
    part.copies.extend(context.backups(&need));

    if part.copies.is_empty() {
        let mut gap = context.missing_backup(&need);
        if holders.len() < version.nodes.len() {
            gap.reason = GapReason::CopyUnavailable;
            gap.cause = format!("a node with a replica of {label} is not ready, and {}", gap.cause);
        }
        part.gaps.push(gap);
    } else if holders.is_empty() {
        let restore = minictl(&["backup", "restore", "latest", "--from", &part.copies[0].location, "--cluster"]);
        part.gaps.extend(context.last_copy(&need, &part.copies, restore));
    }

    part
}

/// No other node can get such an image, however many have it.
fn node_local_gap(context: &Context<'_>, app: &App, reference: &str) -> Gap {
    let need =
        Need { content: Content::Objects, label: "", namespace: app.namespace(), created: app.created, node: None };
    let commands =
        vec![minictl(&["image", "save", reference, "-o", "image.tar"]), minictl(&["image", "load", "image.tar"])];

    let cause = format!("image {reference} exists only on nodes, so cluster backups lack it");
    let gap = Gap::new(Effect::Loss, GapReason::ImageOnlyOnNodes, cause, commands);
    Gap { is_unexpected: !context.destinations.is_empty(), ..gap }.despite(context.plan_that_ran(&need))
}

/// As in Docker, the first component of a name is a registry if it looks like a host.
fn registry_of(reference: &str) -> &str {
    match reference.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => host,
        _ => "docker.io",
    }
}

fn is_loopback(registry: &str) -> bool {
    registry.split(':').next() == Some("localhost") || registry.starts_with("127.") || registry.starts_with("[::1]")
}
