//! Problem rules for cluster images (from `minictl image load`) that have too few replicas on the nodes, or none.

use minipod_cluster_images::{AVAILABLE, ClusterImage, REDUNDANT, WANTED_COPIES, can_hold_replicas};
use minipod_proto::{Kind, Resource, v1::Node};

use super::report_unless;
use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation, nodes::is_lost, problem::minictl};

pub(super) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    let view = evaluation.view;
    for image in view.list(Kind::ClusterImage, "").iter().filter_map(|object| ClusterImage::read(object)) {
        let name = &image.spec.image;
        let object = ProblemObject::of(Kind::ClusterImage, &image.metadata);
        let command = minictl(&["image", "list"], "");
        if let Some(lack) = image.false_condition(AVAILABLE) {
            // Removing the image by name would also delete an intact current version.
            let lost = image.status.versions.iter().find(|version| version.nodes.is_empty());
            let removal = lost.map(|version| {
                format!(" (minictl image save may still work), or give it up with minictl image rm {}", version.id)
            });
            let cause = format!("image {name} is not available: {}{}", lack.message, removal.unwrap_or_default());
            let comes_back = lost.is_none()
                && image.status.versions.iter().flat_map(|version| &version.nodes).any(|holder| is_lost(view, holder));
            let problem = Problem::new(ProblemKind::ImageLost, object, &cause, command);
            report_unless(evaluation, comes_back, lack.last_transition_time, problem);
        } else if let Some(lack) = image.false_condition(REDUNDANT) {
            // A single-node cluster can have only one replica, and a cordoned node gets none.
            let able = || nodes.iter().filter(|node| can_hold_replicas(node));
            if able().nth(WANTED_COPIES - 1).is_some() {
                let mut usable = able().filter(|node| node.is_ready() && !node.spec().unschedulable);
                let cause = format!("image {name} has too few copies: {}", lack.message);
                let problem = Problem::new(ProblemKind::ImageLacksCopies, object, &cause, command);
                report_unless(evaluation, usable.nth(WANTED_COPIES - 1).is_none(), lack.last_transition_time, problem);
            }
        } else if let Some(holder) = unready_replica_holder(&image, nodes) {
            let cause = format!("image {name} has too few copies: node {holder} has one, and is not ready");
            evaluation.report_early(&Problem::new(ProblemKind::ImageLacksCopies, object, &cause, command));
        }
    }
}

/// A node that is not ready, and without which a version has too few replicas. The image's condition does not show that
/// yet, because the node may just be rebooting.
fn unready_replica_holder<'a>(image: &ClusterImage, nodes: &[&'a Node]) -> Option<&'a str> {
    let able = || nodes.iter().copied().filter(|node| can_hold_replicas(node));
    able().nth(WANTED_COPIES - 1)?;
    image.status.versions.iter().find_map(|version| {
        let holders = able().filter(|node| version.nodes.iter().any(|holder| holder == node.name()));
        let (ready, away): (Vec<&Node>, Vec<&Node>) = holders.partition(|node| node.is_ready());
        away.into_iter().next().filter(|_| ready.len() < WANTED_COPIES).map(|node| node.name())
    })
}
