//! Chooses the nodes that pull a guarded rollout's images in advance, and steers the new pods to them.

use std::{cmp::Reverse, collections::BTreeSet};

use minipod_api_types::{image_pins::ImagePins, revision_record::has_served};
use minipod_proto::{
    Kind, Resource, claims, images, scheduling,
    v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, PreferredSchedulingTerm},
};
use minipod_volume_binding::volume::Volume;

use crate::{
    ClusterView,
    owner::{StoredDocument, count_to_usize, hash_for_name},
};

/// Annotation of a ReplicaSet that is being rolled out: the comma-separated nodes that its new pods prefer.
pub(crate) const PULLED_ON: &str = "minipod.dev/pulled-on";
/// Limits the work for one rollout. The other nodes of a larger Deployment pull when they get a pod.
pub(crate) const MAX_TARGETS: usize = 32;
/// How many more nodes than replicas pull, in case some are full or fail.
const SPARE_TARGETS: usize = 2;
/// The highest weight of a preferred node affinity.
pub(crate) const MAX_WEIGHT: i32 = 100;
/// The lowest weight. It outweighs the load of nodes, but not the preferences that a user has written.
const MIN_WEIGHT: i32 = 1;

/// A node that should get the images.
pub(crate) struct PullTarget {
    pub node: String,
    pub architecture: String,
    /// Whether it runs an old pod. It may then be the only node with capacity for the replacement.
    pub has_old_pod: bool,
}

/// The nodes that pull for one rollout.
pub(crate) struct PullTargets {
    /// The most likely nodes for the new pods come first.
    pub chosen: Vec<PullTarget>,
    /// On how many nodes the scheduler could place a new pod.
    pub eligible: usize,
}

impl PullTargets {
    /// `pod` is the new template. Capacity and inter-pod constraints are left to the scheduler.
    pub fn choose(pod: &Pod, replicas: i64, old_nodes: &BTreeSet<String>, view: &dyn ClusterView) -> PullTargets {
        let stored = view.list(Kind::Node, "");
        let ready = stored.iter().filter_map(|object| object.as_node()).filter(|node| node.is_ready());
        let constraints = Constraints::of(pod, view);
        let mut nodes: Vec<&Node> = ready.clone().filter(|node| constraints.allow(node)).collect();
        let eligible = nodes.len();

        // Admission may still add a toleration, and a cordoned node may be back in time.
        if nodes.is_empty() {
            nodes.extend(ready.filter(|node| old_nodes.contains(node.name())));
        }

        nodes.sort_by_cached_key(|node| {
            let present_images = images::of_spec(pod.spec()).filter(|(image, _)| images::is_on(node, image)).count();
            let rank = (old_nodes.contains(node.name()), preference_for(node, pod.spec()), present_images);
            // The hash keeps different workloads from all choosing the same nodes.
            (Reverse(rank), hash_for_name(&format!("{}/{}", node.name(), pod.name()), 8))
        });

        let wanted = count_to_usize(replicas).saturating_add(SPARE_TARGETS).min(MAX_TARGETS);
        let mut architectures = BTreeSet::new();
        let mut chosen = Vec::new();
        for node in nodes {
            let architecture = node.status().node_info.as_ref().map_or("", |info| &info.architecture);
            // An image may exist for only one of the cluster's architectures.
            if architectures.insert(architecture) || chosen.len() < wanted {
                chosen.push(PullTarget {
                    node: node.name().to_owned(),
                    architecture: architecture.to_owned(),
                    has_old_pod: old_nodes.contains(node.name()),
                });
            }
        }

        PullTargets { chosen, eligible }
    }
}

/// What restricts a pod to certain nodes.
struct Constraints<'a> {
    pod: &'a Pod,
    /// The nodes that have the directories of its PVCs.
    directory_nodes: Vec<String>,
    volumes: Vec<Volume>,
}

impl<'a> Constraints<'a> {
    fn of(pod: &'a Pod, view: &dyn ClusterView) -> Constraints<'a> {
        let mut constraints = Constraints { pod, directory_nodes: Vec::new(), volumes: Vec::new() };
        for name in claims::of_pod(pod) {
            let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
            let Some(claim) = stored.as_ref().and_then(|object| object.as_claim()) else { continue };
            if let Some(node) = claim.node() {
                constraints.directory_nodes.push(node.to_owned());
            } else if let Some(volume) = view.get(Kind::PersistentVolume, claim.volume_name()) {
                constraints.volumes.extend(volume.as_document().and_then(Volume::read));
            }
        }

        constraints
    }

    /// Whether the pod's volumes and selectors admit the node, whatever its present state.
    fn match_node(&self, node: &Node) -> bool {
        let name = node.name();
        let labels = &node.meta().labels;
        self.directory_nodes.iter().all(|directory_node| directory_node == name)
            && self.volumes.iter().all(|volume| volume.allows_node(name, labels))
            && scheduling::node_matches(self.pod.spec(), labels, name)
    }

    fn allow(&self, node: &Node) -> bool {
        if let Some(assigned) = self.pod.node_name() {
            return assigned == node.name();
        }

        let spec = self.pod.spec();
        self.match_node(node)
            && scheduling::untolerated(&node.spec().taints, &spec.tolerations).is_none()
            && (!node.spec().unschedulable || scheduling::tolerates_unschedulable(&spec.tolerations))
    }
}

/// Whether a pod may be unschedulable only temporarily: one of its nodes is drained or lost, other pods are being
/// preempted, or a PVC is not ready.
pub(crate) fn may_find_capacity(pod: &Pod, view: &dyn ClusterView) -> bool {
    let constraints = Constraints::of(pod, view);
    let nodes = view.list(Kind::Node, "");
    let lacks_node = nodes
        .iter()
        .filter_map(|object| object.as_node())
        .any(|node| (!node.is_ready() || node.spec().unschedulable) && constraints.match_node(node));

    lacks_node
        || !pod.status().nominated_node_name.is_empty()
        || claims::all_of_pod(pod).iter().any(|name| !is_claim_ready(pod, name, view))
}

/// Whether a PVC has its volume, or gets a directory with its first pod, and no move or restore holds it.
fn is_claim_ready(pod: &Pod, name: &str, view: &dyn ClusterView) -> bool {
    let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
    let Some(claim) = stored.as_ref().and_then(|object| object.as_claim()) else { return false };
    (claim.is_bound() || claim.may_get_directory()) && claim.data().is_ok_and(|record| record.why_held(name).is_none())
}

/// The total weight of the pod's preferred node affinities that a node meets.
fn preference_for(node: &Node, spec: &PodSpec) -> i64 {
    let labels = &node.meta().labels;
    spec.affinity
        .iter()
        .flat_map(|affinity| &affinity.node_affinity)
        .flat_map(|affinity| &affinity.preferred_during_scheduling_ignored_during_execution)
        .filter(|term| term.preference.as_ref().is_some_and(|term| scheduling::term_matches(term, labels, node.name())))
        .map(|term| i64::from(term.weight))
        .sum()
}

/// Makes a new pod of this ReplicaSet prefer the nodes that have its images. The affinity is not a required one, which
/// would leave the pod unschedulable if those nodes are full or lost.
pub(crate) fn prefer_pulled_nodes(pod: &mut Pod, set: &StoredDocument, pins: &ImagePins, view: &dyn ClusterView) {
    if let Some(nodes) = set.meta().annotations.get(PULLED_ON) {
        prefer_nodes(pod.spec_mut(), nodes.split(','), MAX_WEIGHT);
    } else if has_served(set.meta()) == Some(true) {
        // The registry may be down by now, or may have deleted a digest that has lost its tag.
        let replicas = set.workload_fields().map_or(0, |fields| count_to_usize(fields.replicas));
        let nodes = nodes_with_images(pod, replicas, pins, view);
        prefer_nodes(pod.spec_mut(), nodes.iter().map(String::as_str), MIN_WEIGHT);
    }
}

/// The eligible nodes that have all pinned registry images. Empty if all eligible nodes have them, or if fewer do than
/// there are replicas to spread.
fn nodes_with_images(pod: &Pod, replicas: usize, pins: &ImagePins, view: &dyn ClusterView) -> Vec<String> {
    let digests: Vec<&str> = pins.0.values().map(|pin| pin.digest.as_str()).filter(|key| !key.is_empty()).collect();
    if digests.is_empty() || replicas > MAX_TARGETS {
        return Vec::new();
    }

    let stored = view.list(Kind::Node, "");
    let constraints = Constraints::of(pod, view);
    let (supplied, others): (Vec<&Node>, Vec<&Node>) = stored
        .iter()
        .filter_map(|object| object.as_node())
        .filter(|node| node.is_ready() && constraints.allow(node))
        .partition(|node| digests.iter().all(|digest| images::is_on(node, digest)));
    if others.is_empty() || !(replicas..=MAX_TARGETS).contains(&supplied.len()) {
        return Vec::new();
    }

    supplied.iter().map(|node| node.name().to_owned()).collect()
}

pub(crate) fn prefer_nodes<'a>(spec: &mut PodSpec, nodes: impl Iterator<Item = &'a str>, weight: i32) {
    // A requirement on the name takes only one value.
    for node in nodes {
        let requirement = NodeSelectorRequirement {
            key: "metadata.name".to_owned(),
            operator: "In".to_owned(),
            values: vec![node.to_owned()],
        };
        let preference = Some(NodeSelectorTerm { match_fields: vec![requirement], ..NodeSelectorTerm::default() });
        let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
        let term = PreferredSchedulingTerm { weight, preference };
        affinity.preferred_during_scheduling_ignored_during_execution.push(term);
    }
}
