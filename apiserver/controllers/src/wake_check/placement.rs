//! Looks for a node on which the pod of a scaled-to-zero workload could run with its PVCs. It ignores inter-pod
//! constraints such as affinity.

use minipod_decisions::cluster_images::is_fetchable;
use minipod_proto::{
    Kind, Resource, claims, images, scheduling,
    sleep::Obstacle,
    v1::{Node, PersistentVolumeClaim as Claim, Pod},
};
use minipod_volume_binding::volume::Volume;

use super::WakeFinding;
use crate::{ClusterView, SharedObject, pods};

/// A node lists at most this many images, so a full list does not prove that an image is missing.
const MAX_LISTED_IMAGES: usize = 50;
/// No registry has this name, so such images come only from `minictl image load`.
const ONLY_LOADED: &str = "minipod.local/";

/// Returns whether the named node has capacity for a pod once the given pods are gone.
pub type HasCapacity<'a> = &'a dyn Fn(&str, &Pod, &[SharedObject]) -> bool;

pub(super) struct NodeSearch<'a> {
    pub pod: &'a Pod,
    /// The pod without its optional injected sidecars.
    pub essential: &'a Pod,
    /// The pods that the workload still has.
    pub present: &'a [SharedObject],
    /// Whether it is enough that one fitting node can get the images.
    pub one_node_suffices: bool,
    pub view: &'a dyn ClusterView,
    pub has_capacity: HasCapacity<'a>,
}

/// Why a node does not fit. Later variants are closer to fitting. None includes a quantity, because each new message
/// costs a write.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum UnfitReason {
    Labels,
    Volume(String),
    Taint(String),
    Cordoned,
    NotReady,
    Full,
    Image(String),
}

impl UnfitReason {
    fn in_words(&self) -> String {
        match self {
            UnfitReason::Labels => "does not match the pod's node selector or affinity".to_owned(),
            UnfitReason::Volume(name) => format!("cannot reach the volume {name}"),
            UnfitReason::Taint(key) => format!("has the taint {key}"),
            UnfitReason::Cordoned => "is cordoned".to_owned(),
            UnfitReason::NotReady => "is not ready".to_owned(),
            UnfitReason::Full => "has no room for the pod's requests".to_owned(),
            UnfitReason::Image(image) => format!("lacks the image {image}, and cannot pull it"),
        }
    }
}

impl NodeSearch<'_> {
    pub fn blocker(&self) -> Option<WakeFinding> {
        let get = |name: &str| self.view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", self.pod.namespace()));
        let stored: Vec<SharedObject> = claims::of_pod(self.pod).into_iter().filter_map(get).collect();
        let claims: Vec<&Claim> = stored.iter().filter_map(|it| it.as_claim()).collect();

        if let Some(error) = claims.iter().find_map(|claim| claim.data().err()) {
            return Some((Obstacle::Claim, error.to_string()));
        }

        // The PVC is locked (`hold`) while a volume move or restore relocates its data.
        if claims.iter().any(|claim| claim.data().is_ok_and(|record| record.hold.is_some())) {
            return None;
        }
        if let Some(message) = claims.iter().copied().find_map(why_unusable) {
            return Some((Obstacle::Claim, message));
        }

        let of_claims = claims.iter().filter_map(|it| Some((it.node()?, format!("the claim {} is on", it.name()))));
        let mut ties = of_claims.chain(self.pod.node_name().map(|node| (node, "its template names".to_owned())));
        let Some((home, tie)) = ties.next() else {
            return self.among(&self.view.list(Kind::Node, ""), &claims, "no node can take its pod");
        };

        let tie = format!("{tie} the node {home}");
        if let Some((other, second)) = ties.find(|(node, _)| *node != home) {
            return Some((Obstacle::Claim, format!("{tie}, but {second} the node {other}")));
        }
        match self.view.get(Kind::Node, home) {
            Some(node) => self.among(&[node], &claims, &tie),
            None => Some((Obstacle::Node, format!("{tie}, which does not exist"))),
        }
    }

    /// `None` if one of the nodes fits. Otherwise the message begins with `lead`, and mentions the node that is closest
    /// to fitting.
    fn among(&self, nodes: &[SharedObject], claims: &[&Claim], lead: &str) -> Option<WakeFinding> {
        let stored = claims
            .iter()
            .filter(|claim| !claim.is_directory())
            .filter_map(|claim| self.view.get(Kind::PersistentVolume, claim.volume_name()));
        let volumes: Vec<Volume> = stored.filter_map(|it| Volume::read(it.as_document()?)).collect();

        // The scheduler ignores images. A stopped workload may still land on a node that has them, but a running one
        // must not rely on that.
        for node in nodes.iter().take_while(|_| !self.one_node_suffices).filter_map(|it| it.as_node()) {
            if let Some(lack @ UnfitReason::Image(_)) =
                self.missing_image(node).and_then(|_| self.unfit_reason(node, &volumes))
            {
                return Some((
                    Obstacle::Image,
                    format!("its pod may get this node: {} {}", node.name(), lack.in_words()),
                ));
            }
        }

        let mut closest = None;
        for node in nodes.iter().filter_map(|it| it.as_node()) {
            closest = closest.max(Some((self.unfit_reason(node, &volumes)?, node.name())));
        }

        let Some((unfit_reason, node)) = closest else {
            return Some((Obstacle::Node, "the cluster has no node".to_owned()));
        };
        let cause = if matches!(unfit_reason, UnfitReason::Image(_)) { Obstacle::Image } else { Obstacle::Node };
        Some((cause, format!("{lead}: {node} {}", unfit_reason.in_words())))
    }

    fn unfit_reason(&self, node: &Node, volumes: &[Volume]) -> Option<UnfitReason> {
        let spec = self.pod.spec();
        let name = node.name();
        let labels = &node.meta().labels;

        // A pod with a `nodeName` bypasses the scheduler.
        let is_scheduled = self.pod.node_name().is_none();
        let taint = scheduling::untolerated(&node.spec().taints, &spec.tolerations).filter(|_| is_scheduled);
        if is_scheduled && !scheduling::node_matches(spec, labels, name) {
            Some(UnfitReason::Labels)
        } else if let Some(volume) = volumes.iter().find(|volume| !volume.allows_node(name, labels)) {
            Some(UnfitReason::Volume(volume.meta.name.clone()))
        } else if !node.is_ready() {
            Some(UnfitReason::NotReady)
        } else if is_scheduled && node.spec().unschedulable && !scheduling::tolerates_unschedulable(&spec.tolerations) {
            Some(UnfitReason::Cordoned)
        } else if let Some(taint) = taint {
            Some(UnfitReason::Taint(taint.key.clone()))
        } else if (self.has_capacity)(name, self.pod, self.present) {
            self.missing_image(node).map(|image| UnfitReason::Image(image.to_owned()))
        } else {
            Some(UnfitReason::Full)
        }
    }

    fn missing_image(&self, node: &Node) -> Option<&str> {
        // The node's list may be older than its pods.
        let runs = |image: &str| {
            let mut there = pods::pods(self.present).filter(|(_, pod)| pod.node_name() == Some(node.name()));
            there.any(|(_, pod)| pods::is_ready(pod) && images::of_spec(pod.spec()).any(|(used, _)| used == image))
        };

        // The list has no digests of loaded images.
        let would_be_listed =
            |image: &str| node.status().images.len() < MAX_LISTED_IMAGES && !image.contains("sha256:");
        images::of_spec(self.essential.spec())
            .filter(|(image, policy)| *policy == "Never" || image.starts_with(ONLY_LOADED))
            .map(|(image, _)| image)
            .filter(|image| !is_fetchable(self.view, node, image))
            .find(|image| would_be_listed(image) && !images::is_on(node, image) && !runs(image))
    }
}

fn why_unusable(claim: &Claim) -> Option<String> {
    if claim.meta().deletion_timestamp.is_some() {
        return Some(format!("the claim {} is being deleted, and goes when the workload has 0 replicas", claim.name()));
    }
    let is_lost = claim.is_lost() || claim.status.as_ref().is_some_and(|status| status.phase == claims::LOST);
    is_lost.then(|| format!("the claim {} is lost", claim.name()))
}
