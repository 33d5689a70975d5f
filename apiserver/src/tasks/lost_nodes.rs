//! Removes pods from lost and deleted nodes. [`minipod_proto::node_loss`] decides for each pod.
//!
//! To *move* a pod is to replace it with a new, unscheduled one. A node runs *movable* pods (those with failover
//! enabled) only while it holds a
//! *lease*, which `minipod_apiserver_nodes` renews. A node is *lost* when it is unreachable and its lease has expired.
//! A pod that is not movable but has a controller to replace it is simply removed. Pods leave lost nodes only while at
//! least half of all nodes are reachable. They also leave a node that is reachable but cannot write to its disk.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_api_types::{Job, PodReplacementPolicy};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::{Guard, KeyWrite, error::ApiError, injected_bugs::Bug, keys};
use minipod_apiserver_write::registry::{Registry, UpdateDecision, delete::ORPHAN_GRACE};
use minipod_clock::Timers;
use minipod_proto::{
    Kind, Resource,
    node_loss::{self, MOVE_AFTER_GRACE},
    unwritable,
    v1::{Node, Pod, Taint},
};

use super::{node_monitor::NodeMonitor, taints::tolerance_left};

/// The state of a node that pods leave.
struct NodeFailure {
    /// What a pod must tolerate to stay.
    taint: Taint,
    /// They make a move fail if the state changes meanwhile.
    guards: [Guard; 2],
    has_lease_ended: bool,
    replaces: Replaced,
    /// The end of a sentence about the node.
    why: &'static str,
}

/// Which of the pods that may run twice are left to their controllers to replace.
#[derive(Clone, Copy)]
enum Replaced {
    None,
    /// A node that cannot write starts no container, but those that run may still serve.
    Unready,
    All,
}

/// Moves or deletes the pods that must leave their nodes.
pub(super) struct LostPodRemover<'a> {
    task: &'a NodeMonitor,
    /// Deleted nodes that have pods, each with the time at which this server noticed that.
    deleted: HashMap<String, Instant>,
    /// Lost nodes whose pods cannot move because too few nodes are reachable. The set prevents repeated `MoveHeld`
    /// events.
    blocked_nodes: HashSet<String>,
}

impl<'a> LostPodRemover<'a> {
    pub(super) fn new(task: &'a NodeMonitor) -> Self {
        LostPodRemover { task, deleted: HashMap::new(), blocked_nodes: HashSet::new() }
    }

    /// Moves or deletes the pods that must leave lost nodes now. The next call retries after a failure.
    pub(super) async fn evict_from_lost_nodes(&mut self) -> Result<(), ApiError> {
        let NodeMonitor { registry, recorder, .. } = self.task;
        let nodes = &registry.cache.evicting_nodes();
        let already_reported = std::mem::take(&mut self.blocked_nodes);
        let mut heard = None;
        for (entry, node) in nodes.iter().filter_map(|entry| Some((entry, entry.object.as_node()?))) {
            let Some(failure) = self.failure_of(entry, node) else { continue };
            let mut pods = registry.cache.pods_of(&entry.key);
            pods.retain(|pod| pod.object.as_pod().is_some_and(|pod| self.must_leave(pod, node, &failure)));

            let (heard, all) = *heard.get_or_insert_with(|| self.count_reachable(nodes));
            for pod in pods {
                if node_loss::are_enough_heard(heard, all) {
                    self.move_pod(&pod, &failure.guards, failure.why).await?;
                    continue;
                }
                self.blocked_nodes.insert(entry.key.clone());
                if !already_reported.contains(&entry.key) {
                    let message = format!("only {heard} of {all} nodes are heard: the pod moves when half of them are");
                    recorder.of_pod(pod.object.meta(), ("Warning", "MoveHeld", message));
                }
            }
        }

        Ok(())
    }

    /// `None` while all pods stay on the node.
    fn failure_of(&self, entry: &CachedObject, node: &Node) -> Option<NodeFailure> {
        if let Some(taint) = node_loss::unreachable(node) {
            let silence = self.task.sessions.silence(&entry.key, Instant::now());
            let is_long = silence >= self.task.grace + MOVE_AFTER_GRACE;
            return Some(NodeFailure {
                taint: taint.clone(),
                guards: self.guards_if_lost(&entry.key, entry.revision, silence)?,
                has_lease_ended: true,
                replaces: if is_long { Replaced::All } else { Replaced::None },
                why: "is lost",
            });
        }

        let taint = unwritable::as_unreachable(node)?;
        let lease = self.task.registry.cache.lease_of(&entry.key);
        Some(NodeFailure {
            taint,
            guards: unchanged(&entry.key, entry.revision, lease.as_ref().map_or(0, |lease| lease.revision)),
            has_lease_ended: lease.is_some_and(|lease| lease.rest().is_zero()),
            replaces: Replaced::Unready,
            why: "cannot write to its disk",
        })
    }

    fn must_leave(&self, pod: &Pod, node: &Node, failure: &NodeFailure) -> bool {
        let is_affected = match failure.replaces {
            Replaced::None => false,
            Replaced::Unready => !pod.condition_true("Ready") && !pod.is_terminating(),
            Replaced::All => true,
        };
        let may_leave = if is_affected && self.is_replaceable(pod) {
            node_loss::replaced_at(pod, &failure.taint).is_ok()
        } else {
            failure.has_lease_ended && node_loss::leaves_at(pod, node, &failure.taint).is_ok()
        };

        may_leave && tolerance_left(pod, &failure.taint, Timers::now()) == Some(Duration::ZERO)
    }

    /// Whether the pod may be removed although it may still be running: it is not movable, and either its controller
    /// will replace it, or it is being deleted together with its controller.
    fn is_replaceable(&self, pod: &Pod) -> bool {
        let Some((kind, owner)) = node_loss::replacer(pod).filter(|_| !node_loss::is_movable(pod)) else {
            return false;
        };
        let stored = self.task.registry.cache.get(kind, &format!("{}/{}", pod.namespace(), owner.name));
        match stored.filter(|stored| stored.object.meta().uid == owner.uid) {
            Some(owner) => {
                owner.typed::<Job>().is_none_or(|job| job.spec.pod_replacement_policy != PodReplacementPolicy::Failed)
            }
            // The owner is gone, so the pod needs no replacement if the garbage collector is deleting it too.
            None => pod.is_terminating(),
        }
    }

    /// The number of reachable nodes, and the total. `unhealthy` is sorted by name, and includes all tainted nodes.
    fn count_reachable(&self, unhealthy: &[Arc<CachedObject>]) -> (usize, usize) {
        let now = Instant::now();
        let all = self.task.registry.cache.all(Kind::Node);
        let is_tainted = |name: &String| {
            let found = unhealthy.binary_search_by(|entry| entry.key.cmp(name));
            found.is_ok_and(|at| unhealthy[at].object.as_node().and_then(node_loss::unreachable).is_some())
        };
        let is_heard = |entry: &&Arc<CachedObject>| {
            !is_tainted(&entry.key) && self.task.sessions.silence(&entry.key, now) < self.task.grace
        };
        (all.iter().filter(is_heard).count(), all.len())
    }

    /// If the node is lost, returns preconditions that make a move fail when the lease or the Node object changes
    /// meanwhile. `revision` is that of the Node object, or 0 for a deleted node.
    fn guards_if_lost(&self, node: &str, revision: i64, silence: Duration) -> Option<[Guard; 2]> {
        let lease = self.task.registry.cache.lease_of(node);
        let rest =
            lease.as_ref().map(|seen| if Bug::MoveBeforeDeadline.is_injected() { Duration::ZERO } else { seen.rest() });
        is_lost(rest, silence, self.task.grace)
            .then(|| unchanged(node, revision, lease.map_or(0, |seen| seen.revision)))
    }

    async fn move_pod(&self, pod: &Arc<CachedObject>, guards: &[Guard], why: &str) -> Result<(), ApiError> {
        let old = pod.object.meta();
        let node = pod.node();
        let written = match pod.object.as_pod().is_some_and(node_loss::is_movable) {
            true => self.task.registry.move_pod(pod, guards).await?,
            false => self.task.registry.force_remove_pod(pod, guards).await?,
        };

        match written {
            UpdateDecision::Put(new) if new.meta().uid != old.uid => {
                tracing::warn!(pod = pod.key, node, "the pod is made anew, because its node {why}");
                let message = format!("node {node} {why}: this pod replaces the one with the uid {}", old.uid);
                self.task.recorder.of_pod(new.meta(), ("Warning", "Moved", message));
            }
            UpdateDecision::Delete => {
                let message = format!("node {node} {why}: the pod is removed without the node's report");
                self.task.recorder.of_pod(old, ("Normal", "Removed", message));
            }
            UpdateDecision::Put(_) | UpdateDecision::Keep => {}
        }

        Ok(())
    }

    /// Moves or removes the pods of nodes that were deleted some time ago, and then deletes the nodes' leases. No agent
    /// will report the termination of these pods.
    pub(super) async fn empty_deleted(&mut self) -> Result<(), ApiError> {
        let Registry { cache, storage, .. } = &*self.task.registry;
        let mut deleted = cache.nodes_with_pods();
        deleted.retain(|node| !cache.has(Kind::Node, node));
        self.deleted.retain(|node, _| deleted.contains(node));
        for node in deleted {
            let since = self.deleted.entry(node.clone()).or_insert_with(Instant::now).elapsed();
            if since < ORPHAN_GRACE {
                continue;
            }

            for pod in cache.pods_of(&node) {
                if !pod.object.as_pod().is_some_and(|pod| node_loss::is_movable(pod) && !pod.is_terminal()) {
                    self.task.registry.remove_without_node(&pod).await?;
                } else if let Some(guards) = self.guards_if_lost(&node, 0, since) {
                    self.move_pod(&pod, &guards, "was deleted").await?;
                }
            }
        }

        for (node, revision) in cache.orphaned_leases() {
            let key = keys::node_lease(&node);
            storage.txn(vec![Guard::new(key.clone(), revision)], vec![KeyWrite::Delete(key)]).await?;
        }
        Ok(())
    }
}

/// The preconditions that a node has neither changed nor got a new lease.
fn unchanged(node: &str, node_revision: i64, lease_revision: i64) -> [Guard; 2] {
    [Guard::new(keys::node_lease(node), lease_revision), Guard::new(keys::object(Kind::Node, node), node_revision)]
}

/// Whether a node is unreachable and its lease has expired. `lease` is the stored lease's remaining time, and `silence`
/// the time since the last heartbeat.
fn is_lost(lease: Option<Duration>, silence: Duration, grace: Duration) -> bool {
    match lease {
        Some(rest) => rest.is_zero() && silence >= grace,
        // Without a stored lease, wait as long as a lease lasts. The node may still hold one if the datastore was
        // restored from an older snapshot.
        None => silence >= grace + MOVE_AFTER_GRACE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_lost_when_it_is_unreachable_and_its_lease_has_expired() {
        let s = Duration::from_secs;
        for (lease, silence, want) in
            [(Some(1), 999, false), (Some(0), 15, true), (Some(0), 14, false), (None, 26, false), (None, 27, true)]
        {
            assert_eq!(is_lost(lease.map(s), s(silence), s(15)), want, "{lease:?} {silence}");
        }
    }
}
