//! Finds the images that a node must not garbage-collect, even if none of its pods uses them.

use std::collections::HashSet;

use minipod_proto::{
    Kind, Resource, claims, images, scheduling,
    sidecars::{self, Sidecar},
    templates,
    v1::Pod,
};

use super::{
    claims::node_of,
    pods::{complete, workloads_with_sleep},
};
use crate::ClusterView;

/// The image references that any object in the cluster uses. Old ReplicaSets count, because a rollback needs their
/// images.
#[must_use]
pub fn references_in_use(view: &dyn ClusterView, references: Vec<String>) -> Vec<String> {
    let kinds = templates::KINDS.into_iter().chain(sidecars::KINDS).chain([Kind::Pod]);
    among(references, kinds.flat_map(|kind| view.list(kind, "")).flat_map(|object| images::keys_in(&object)))
}

/// The image references that a workload scaled to zero needs to wake on this node, or that a Sidecar (which injects a
/// container into pods) needs to roll back its rollout.
#[must_use]
pub fn needed_among(view: &dyn ClusterView, node: &str, references: Vec<String>) -> Vec<String> {
    let labels = view.get(Kind::Node, node).map(|node| node.meta().labels.clone()).unwrap_or_default();
    let may_run_here = |pod: &Pod| {
        scheduling::node_matches(pod.spec(), &labels, node)
            && node_of(view, pod).is_none_or(|only| only == node || has_standby_on(view, pod, node))
    };

    // Consider the workload's future pods even if it has running ones: after the next scale to zero, a successor may
    // land on another node, such as one with a standby copy (replica) of its volume.
    let stopped = workloads_with_sleep(view, "").into_iter().filter(|workload| templates::may_stop(workload));
    let of_stopped = stopped.flat_map(|workload| {
        let pods = templates::pods_of(&workload).into_iter().filter(may_run_here).collect();
        complete(pods, view).into_iter().flat_map(|pod| images::keys_of_spec(pod.spec()))
    });

    let of_releases = sidecars::KINDS.into_iter().flat_map(|kind| view.list(kind, "")).filter_map(|object| {
        let status = Sidecar::read(object.as_document()?)?.status;
        let stable = status.find(status.stable_revision).filter(|stable| stable.number != status.revision)?;
        Some(images::keys_of_revision(stable))
    });
    among(references, of_stopped.chain(of_releases.flatten()))
}

fn has_standby_on(view: &dyn ClusterView, pod: &Pod, node: &str) -> bool {
    claims::of_pod(pod).into_iter().any(|name| {
        let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
        stored.and_then(|object| object.as_claim()?.data().standby).is_some_and(|copy| copy.node == node)
    })
}

fn among(mut references: Vec<String>, keys: impl Iterator<Item = String>) -> Vec<String> {
    if !references.is_empty() {
        let keys: HashSet<String> = keys.collect();
        references.retain(|reference| keys.contains(&images::key(reference)));
    }
    references
}
