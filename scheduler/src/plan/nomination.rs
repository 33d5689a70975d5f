//! In-memory nominations, like kube-scheduler's pod nominator. When preemption evicts pods from a node, the preemptor
//! is nominated for it (`status.nominatedNodeName` in the API). From then on the pod is *charged to* the node: its
//! requests are subtracted from the node's free resources, so that no other pod takes them. Higher-priority pods ignore
//! the nomination. [`Core`] is the scheduler's in-memory model of the cluster.

use std::sync::Arc;

use super::core::Core;
use super::{NodeId, PodId};

/// A pod that [`Core::remove_for_dry_run`] has temporarily removed from its node.
pub(super) struct RemovedPod {
    /// The pod.
    pub(super) pod: PodId,
    node: NodeId,
    assumed: bool,
}

impl Core {
    /// Charges a pod to the node on which its victims are terminating.
    pub fn assume_nominated(&mut self, pod: PodId, node: NodeId) {
        self.assume(pod, node);
        if self.is_assumed(pod) && self.node_of(pod) == Some(node) {
            self.mark_nominated(pod);
        }
    }

    /// Marks a pod that is charged to a node as only nominated.
    pub(super) fn mark_nominated(&mut self, pod: PodId) {
        if let Some(entry) = self.pods.get_mut(pod as usize).and_then(Option::as_mut) {
            entry.only_nominated = true;
            self.nominated_pods.insert((entry.info.requirements.priority, pod));
        }
    }

    /// Whether a pod is charged to its node only because it is nominated.
    pub fn is_nominated(&self, pod: PodId) -> bool {
        self.entry(pod).is_some_and(|entry| entry.only_nominated)
    }

    /// Suspends the nominations of all pods below `priority`, and returns these pods with their nodes. Call
    /// [`Core::assume_nominated`] to restore one.
    pub fn suspend_nominations(&mut self, priority: i32) -> Vec<(PodId, NodeId)> {
        let below: Vec<PodId> = self.nominated_pods.range(..(priority, 0)).map(|(_, pod)| *pod).collect();
        let placed = below.into_iter().filter_map(|pod| Some((pod, self.node_of(pod)?)));
        let suspended: Vec<(PodId, NodeId)> = placed.collect();
        for (pod, _) in &suspended {
            self.forget(*pod);
        }
        suspended
    }

    /// Temporarily removes a pod from its node, to see what would fit without it. [`Core::undo_removal`] restores it.
    pub(super) fn remove_for_dry_run(&mut self, pod: PodId) -> Option<RemovedPod> {
        let entry = self.entry(pod)?;
        let removed = RemovedPod { pod, node: entry.node?, assumed: entry.assumed };
        self.remove_from_node(pod);
        Some(removed)
    }

    /// Undoes [`Core::remove_for_dry_run`].
    pub(super) fn undo_removal(&mut self, removed: &RemovedPod) {
        self.add_to_node(removed.pod, removed.node, removed.assumed);
    }

    /// Uids of the pods on a node that are terminating and have a lower priority than `priority`.
    pub(super) fn terminating_below(&self, node: NodeId, priority: i32) -> Vec<Arc<str>> {
        let pods = self.nodes.pods[node as usize].iter().filter_map(|pod| self.entry(*pod));
        let ending = pods.filter(|entry| entry.info.terminating && entry.info.requirements.priority < priority);
        ending.map(|entry| Arc::clone(&entry.info.uid)).collect()
    }
}
