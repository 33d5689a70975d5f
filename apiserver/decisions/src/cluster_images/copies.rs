//! Decides which nodes hold a replica of each version of a cluster image (one from `minictl image load`), and computes
//! the conditions `Available` and `Redundant`. The API types call such a *holder* a `keeper`.

use std::collections::BTreeMap;

use minipod_cluster_images::{
    AVAILABLE, ClusterImage, ClusterImageStatus, ImageVersion, REDUNDANT, WANTED_COPIES, can_hold_replicas, object_name,
};
use minipod_proto::{
    Kind,
    v1::{Condition, Node, Time},
};

use crate::ClusterView;

/// How suitable a node is for holding replicas, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HolderState {
    /// Ready, and not cordoned.
    Healthy,
    /// Ready, and cordoned a short time ago, perhaps for a reboot.
    Cordoned,
    /// Ready, but cordoned for a long time. Its replicas move to a healthy node, if there is one.
    Leaving,
    /// Recently not ready. Its replicas still count, so that a reboot does not trigger re-replication.
    Unavailable,
    /// Not ready for a long time, or without an agent.
    Lost,
}

/// The state of each node that exists, by name.
pub type HolderStates = BTreeMap<String, HolderState>;

impl HolderState {
    /// `is_overdue`: the node has been cordoned or not ready for longer than a reboot takes.
    #[must_use]
    pub fn of(node: &Node, is_overdue: bool) -> HolderState {
        match (node.is_ready(), node.spec().unschedulable, is_overdue) {
            _ if !can_hold_replicas(node) => HolderState::Lost,
            (true, false, _) => HolderState::Healthy,
            (true, true, false) => HolderState::Cordoned,
            (true, true, true) => HolderState::Leaving,
            (false, _, false) => HolderState::Unavailable,
            (false, _, true) => HolderState::Lost,
        }
    }

    /// Whether the node can currently serve requests.
    #[must_use]
    pub fn is_reachable(self) -> bool {
        self <= HolderState::Leaving
    }

    /// Whether the state changes when the node becomes overdue.
    #[must_use]
    pub fn is_temporary(self) -> bool {
        matches!(self, HolderState::Cordoned | HolderState::Unavailable)
    }

    fn is_alive(self) -> bool {
        self != HolderState::Lost
    }
}

/// Whether a node can get the image of this name from other nodes.
#[must_use]
pub fn is_fetchable(view: &dyn ClusterView, node: &Node, name: &str) -> bool {
    let stored = view.get(Kind::ClusterImage, &object_name(name)).filter(|_| can_hold_replicas(node));
    let image = stored.and_then(|object| ClusterImage::read(&object));
    image.is_some_and(|image| image.false_condition(AVAILABLE).is_none() && !image.named_by(name).is_empty())
}

/// The versions for the list of cluster images that is sent to a node. While the image is unavailable, the node learns
/// of no intact replica except its own. This keeps it from garbage-collecting its unpacked image, which may be the last
/// usable form.
#[must_use]
pub fn versions_for_node(node: &str, image: &ClusterImage) -> Vec<ImageVersion> {
    let mut versions = image.status.versions.clone();
    if image.false_condition(AVAILABLE).is_some() {
        versions.iter_mut().for_each(|version| version.nodes.retain(|holder| holder == node));
    }
    versions
}

fn count(nodes: &[String], states: &HolderStates, is_counted: fn(HolderState) -> bool) -> usize {
    nodes.iter().filter(|node| states.get(*node).copied().is_some_and(is_counted)).count()
}

/// The candidates for the next replica. Empty if the version has enough replicas, or no holder can supply one.
#[must_use]
pub fn candidate_holders(version: &ImageVersion, states: &HolderStates) -> Vec<String> {
    let staying = count(&version.nodes, states, |state| state == HolderState::Healthy || state.is_temporary());
    let has_source = version.replica_holders().any(|node| states.get(node).is_some_and(|state| state.is_reachable()));
    if staying >= WANTED_COPIES || !has_source {
        return Vec::new();
    }
    // A cordoned node is better than none, but no better than another cordoned node.
    let is_short = count(&version.nodes, states, HolderState::is_alive) < WANTED_COPIES;
    let fitting =
        states.iter().filter(|(_, state)| **state == HolderState::Healthy || (is_short && state.is_reachable()));
    fitting.map(|(node, _)| node.clone()).filter(|node| !version.nodes.contains(node)).collect()
}

/// Releases the holders that are not needed, and sets the conditions.
pub fn reconcile_status(status: &mut ClusterImageStatus, states: &HolderStates, now: Time) {
    status.versions.iter_mut().for_each(|version| release_surplus_holders(version, states));
    for (kind, wanted) in [(AVAILABLE, 1), (REDUNDANT, WANTED_COPIES)] {
        let short_of = |is_counted| status.versions.iter().rfind(|one| count(&one.nodes, states, is_counted) < wanted);
        let (value, reason, message) = match (short_of(HolderState::is_alive), short_of(HolderState::is_reachable)) {
            (Some(version), _) => {
                ("False", if wanted == 1 { "NoCopy" } else { "TooFewCopies" }, describe_copies(version, states))
            }
            // A holder is unavailable, and may come back.
            (None, Some(_)) => continue,
            (None, None) => ("True", "Kept", String::new()),
        };

        let old = status.conditions.iter().find(|condition| condition.r#type == kind && condition.status == value);
        let condition = Condition {
            r#type: kind.to_owned(),
            status: value.to_owned(),
            last_transition_time: old.and_then(|old| old.last_transition_time).or(Some(now)),
            reason: reason.to_owned(),
            message,
            observed_generation: 0,
        };
        match status.conditions.iter_mut().find(|condition| condition.r#type == kind) {
            Some(old) => *old = condition,
            None => status.conditions.push(condition),
        }
    }
}

/// A released node deletes its replica. So a lost node remains a holder until others have replaced it.
fn release_surplus_holders(version: &mut ImageVersion, states: &HolderStates) {
    if count(&version.nodes, states, |state| state <= HolderState::Cordoned) >= WANTED_COPIES {
        let mut best = version.nodes.clone();
        best.sort_by_key(|node| states.get(node).copied().unwrap_or(HolderState::Lost));
        version.nodes.retain(|node| best[..WANTED_COPIES].contains(node));
        version.damaged_nodes.clear();
    } else if count(&version.nodes, states, HolderState::is_reachable) > 0 {
        version.nodes.retain(|node| states.contains_key(node));
        version.damaged_nodes.retain(|node| states.contains_key(node));
    } else {
        // A deleted node's replica must not count, but its machine may rejoin with the only remaining blobs.
        version.damaged_nodes.extend(version.nodes.extract_if(.., |node| !states.contains_key(node.as_str())));
    }
}

/// Describes the state of each replica of a version.
fn describe_copies(version: &ImageVersion, states: &HolderStates) -> String {
    let fates = version.replica_holders().map(|node| match states.get(node) {
        None => format!("node {node} is deleted"),
        Some(_) if version.damaged_nodes.contains(node) => format!("node {node} has lost a part"),
        Some(HolderState::Lost) => format!("node {node} is lost"),
        Some(_) => format!("node {node} has a copy"),
    });

    let advice = match count(&version.nodes, states, HolderState::is_alive) {
        0 => "load the image again, or restore a backup",
        _ => "the next copy needs another ready node with room",
    };
    format!("version {}: {}; {advice}", version.id, fates.collect::<Vec<_>>().join(", "))
}
