//! Tracks the scheduler's preemptions from the eviction to the binding. While its victims terminate, a preemptor is
//! recorded in three places:
//!
//! - a `PendingPreemption` in the planner (the scheduling queue), which lists the remaining victims;
//! - an in-memory nomination in `Core`, the model of the cluster, which sets the node's resources aside;
//! - `status.nominatedNodeName` in the API, which informs other schedulers.
//!
//! A pod is *ready* when it is in the planner's active queue. A *gang* is a group of pods that must start together.

use std::collections::BTreeSet;
use std::sync::Arc;

use minipod_proto::v1::PreemptRequest;
use minipod_proto::v1::preempt_request::{Nominee, Victim};

use super::gang::GangKey;
use super::{Planner, Step, queue_position};
use crate::plan::requirements::PodInfo;
use crate::plan::{NodeId, PodId};

/// How long a pod waits for its victims before it is scheduled again. The victims keep their own grace periods, which
/// may be longer.
pub(super) const PREEMPTION_TIMEOUT_MS: i64 = 10 * 60_000;
/// While a pod waits for its victims, the planner checks whether it fits on another node. This is the minimum time
/// between two such checks, in milliseconds.
const SEARCH_INTERVAL_MS: i64 = 1_000;
/// The interval between preemption attempts for pods with identical requirements, in milliseconds.
pub(super) const PREEMPT_INTERVAL_MS: i64 = 1_000;

/// The state of a preemptor while its victims terminate.
#[derive(Debug)]
pub(super) struct PendingPreemption {
    /// Uids of the victims that have not terminated. When there are none left, the pod waits for its turn in the queue.
    pub(super) victims: BTreeSet<Arc<str>>,
    /// Deadline of the preemption.
    pub(super) until_ms: i64,
    /// When to check next whether the pod fits on another node.
    search_at_ms: i64,
}

impl PendingPreemption {
    fn new(victims: BTreeSet<Arc<str>>, now_ms: i64) -> PendingPreemption {
        PendingPreemption {
            victims,
            until_ms: now_ms + PREEMPTION_TIMEOUT_MS,
            search_at_ms: now_ms + SEARCH_INTERVAL_MS,
        }
    }
}

/// The result of a preemption attempt.
pub(super) enum PreemptionResult {
    /// Preemption does not help, or is not allowed now.
    NotPossible,
    /// The victims of an earlier preemption are still terminating.
    WaitingForVictims,
    /// Pods to evict now.
    Evict(Step),
}

impl Planner {
    /// Finds the best node for a pod. It may displace a nominated pod of lower priority, which then returns to the
    /// queue.
    pub(super) fn find_node(&mut self, pod: PodId) -> Option<NodeId> {
        if let Some(node) = self.core.decide(pod) {
            return Some(node);
        }

        let priority = self.core.pod(pod)?.requirements.priority;
        let suspended = self.core.suspend_nominations(priority);
        if suspended.is_empty() {
            return None;
        }

        let node = self.core.decide(pod);
        self.restore_nominations(suspended, |assumed_node| Some(assumed_node) == node);
        node
    }

    /// Restores suspended nominations, except on nodes that a higher-priority pod has taken (`is_taken`). Displaced
    /// pods return to the queue.
    pub(super) fn restore_nominations(&mut self, suspended: Vec<(PodId, NodeId)>, is_taken: impl Fn(NodeId) -> bool) {
        for (other, assumed_node) in suspended {
            if !is_taken(assumed_node) {
                self.core.assume_nominated(other, assumed_node);
                continue;
            }

            let Some(info) = self.core.pod(other) else { continue };
            // Another scheduler's pod has no pending preemption here. That scheduler will see the binding and retry.
            let uid = Arc::clone(&info.uid);
            let position = queue_position(info);
            if self.pending_preemptions.remove(&uid).is_some() {
                self.stale_nominations.insert(uid, None);
                self.ready.insert(position);
            }
        }
    }

    /// If preemption helps the pod, chooses the victims, reserves the node for the pod, and returns the eviction to
    /// send.
    pub(super) fn try_preempt(&mut self, pod: PodId, now_ms: i64) -> PreemptionResult {
        if self.restore_preemption(pod, now_ms) {
            return PreemptionResult::WaitingForVictims;
        }

        let Some(class) = self.core.class_of(pod) else { return PreemptionResult::NotPossible };
        if self.waiting.get(&class).is_some_and(|waiting| waiting.preempt_at_ms > now_ms) {
            return PreemptionResult::NotPossible;
        }

        let Some(preemption) = self.core.preempt(pod) else { return PreemptionResult::NotPossible };
        let victims = self.uids_of(preemption.victims.iter().copied());
        let Some(info) = self.core.pod(pod) else { return PreemptionResult::NotPossible };

        let preemptor = info.key();
        let node = self.core.node_name(preemption.node);
        let message = format!("{} pods of lower priority are ended on {node} to make room", victims.len());
        let nominee = self.nominate(pod, preemption.node, &victims, &message.into(), now_ms);

        // A victim may itself be waiting for its binding and have no process yet. The API server evicts it like the
        // others.
        PreemptionResult::Evict(self.eviction(preemptor, nominee.into_iter().collect(), preemption.victims))
    }

    /// Nominates a node for a pod, records the pending preemption, and queues `message` as the pod's status report.
    pub(super) fn nominate(
        &mut self,
        pod: PodId,
        node: NodeId,
        victims: &BTreeSet<Arc<str>>,
        message: &Arc<str>,
        now_ms: i64,
    ) -> Option<Nominee> {
        self.core.assume_nominated(pod, node);
        let info = self.core.pod(pod)?;
        let nominee = Nominee {
            namespace: info.namespace().to_owned(),
            pod: info.name.to_string(),
            uid: info.uid.to_string(),
            node: self.core.node_name(node).to_owned(),
            seen: info.nominated.as_deref().unwrap_or_default().to_owned(),
        };

        let uid = Arc::clone(&info.uid);
        self.pending_preemptions.insert(Arc::clone(&uid), PendingPreemption::new(victims.clone(), now_ms));
        self.queue_message(uid, message);
        Some(nominee)
    }

    pub(super) fn uids_of(&self, pods: impl Iterator<Item = PodId>) -> BTreeSet<Arc<str>> {
        pods.filter_map(|pod| Some(Arc::clone(&self.core.pod(pod)?.uid))).collect()
    }

    /// Builds the eviction request. The API server writes the nominations before it evicts a victim, so that other
    /// schedulers do not take the freed resources. `preemptor` is the `namespace/name` of the pod or pod group.
    pub(super) fn eviction(&self, preemptor: String, nominees: Vec<Nominee>, victims: Vec<PodId>) -> Step {
        let victims = victims.into_iter().filter_map(|pod| self.core.pod(pod)).map(|info| Victim {
            namespace: info.namespace().to_owned(),
            pod: info.name.to_string(),
            uid: info.uid.to_string(),
        });
        let scheduler = self.settings.name.clone();
        Step::Evict(PreemptRequest { preemptor, nominees, victims: victims.collect(), scheduler })
    }

    /// Restores a pending preemption from `status.nominatedNodeName`, if lower-priority pods are still terminating on
    /// that node. The nomination may come from another scheduler, or from before a restart. As in Kubernetes, the pod
    /// preempts no more pods meanwhile. Returns whether a preemption was restored.
    pub(super) fn restore_preemption(&mut self, pod: PodId, now_ms: i64) -> bool {
        let Some(info) = self.core.pod(pod) else { return false };
        let node = info.nominated.as_ref().and_then(|name| self.core.node_id(name));

        // Do not wait on a node that no longer admits the pod. Its agent may be unreachable, and then the victims would
        // never terminate.
        let Some(node) = node.filter(|node| self.core.is_allowed(pod, *node)) else { return false };
        let victims: BTreeSet<Arc<str>> =
            self.core.terminating_below(node, info.requirements.priority).into_iter().collect();
        if victims.is_empty() {
            return false;
        }

        let uid = Arc::clone(&info.uid);
        let message =
            format!("{} pods of lower priority end on {} to make room", victims.len(), self.core.node_name(node));
        self.core.assume_nominated(pod, node);
        self.pending_preemptions.insert(Arc::clone(&uid), PendingPreemption::new(victims, now_ms));
        self.queue_message(uid, &message.into());
        true
    }

    /// Handles a terminated pod. If it was a preemptor's last victim, the preemptor becomes ready. It stays nominated
    /// until the planner schedules it.
    pub(super) fn on_victim_removed(&mut self, uid: &str) {
        for (preemptor, pending) in &mut self.pending_preemptions {
            if pending.victims.remove(uid)
                && pending.victims.is_empty()
                && let Some(info) = self.core.pod_by_uid(preemptor)
            {
                self.ready.insert(queue_position(info));
            }
        }
    }

    /// Drops a pod's pending preemption and in-memory nomination, so that the planner can choose a node again.
    pub(super) fn clear_preemption(&mut self, uid: &str) {
        let Some((uid, _)) = self.pending_preemptions.remove_entry(uid) else { return };
        if let Some(pod) = self.core.pod_id(&uid) {
            self.core.forget(pod);
        }
        // If the pod then fits nowhere, its nomination is outdated.
        self.stale_nominations.insert(uid, None);
    }

    /// Drops a pod's pending preemption and requeues the pod.
    fn cancel_preemption(&mut self, uid: &Arc<str>) {
        self.clear_preemption(uid);
        let Some(pod) = self.core.pod_id(uid) else { return };
        if self.core.node_of(pod).is_none()
            && let Some(info) = self.core.pod(pod)
        {
            self.ready.insert(queue_position(info));
        }
    }

    /// Handles a failed eviction: the planner retries the preempting pod after a delay.
    pub fn eviction_failed(&mut self, uid: &str, now_ms: i64) {
        if self.pending_preemptions.remove(uid).is_some() {
            self.retry_later(uid, now_ms);
        }
    }

    pub(super) fn expire_preemptions(&mut self, now_ms: i64) {
        // A preemption is also cancelled when its node is deleted or no longer admits the pod.
        let has_usable_node = |pod| self.core.node_of(pod).is_some_and(|node| self.core.is_allowed(pod, node));
        let lost = |uid: &str| !self.core.pod_id(uid).is_some_and(has_usable_node);
        let mut expired: Vec<Arc<str>> = self
            .pending_preemptions
            .iter()
            .filter(|(uid, pending)| pending.until_ms <= now_ms || lost(uid))
            .map(|(uid, _)| Arc::clone(uid))
            .collect();

        // Gang members are placed together, so their preemptions are cancelled together.
        let gangs: BTreeSet<GangKey> = expired.iter().filter_map(|uid| self.gang_of(uid)).collect();
        if !gangs.is_empty() {
            let members =
                self.pending_preemptions.keys().filter(|uid| self.gang_of(uid).is_some_and(|key| gangs.contains(&key)));
            expired.extend(members.cloned());
        }

        for uid in expired {
            self.cancel_preemption(&uid);
        }
    }

    /// Stops waiting for victims if a pod now fits on another node, because grace periods can be long. Gang members are
    /// exempt: a gang waits for all its victims.
    pub(super) fn search_other_nodes(&mut self, now_ms: i64) {
        let mut due = Vec::new();
        for (uid, pending) in &mut self.pending_preemptions {
            if !pending.victims.is_empty() && pending.search_at_ms <= now_ms {
                pending.search_at_ms = now_ms + SEARCH_INTERVAL_MS;
                due.push(Arc::clone(uid));
            }
        }

        for uid in due {
            let Some(pod) = self.core.pod_id(&uid) else { continue };

            // Only a pod whose nomination is stored in the API may stop waiting. If the other node is full again when
            // the pod is dequeued, `restore_preemption` needs that nomination.
            let may_move = |info: &PodInfo| info.group.is_none() && info.nominated.is_some();
            if !self.core.pod(pod).is_some_and(may_move) {
                continue;
            }
            let Some(node) = self.core.node_of(pod) else { continue };

            self.core.forget(pod);
            let fits_now = self.core.decide(pod).is_some();
            self.core.assume_nominated(pod, node);
            if fits_now {
                self.cancel_preemption(&uid);
            }
        }
    }
}
