//! Gang scheduling in the planner (the scheduling queue): at least the *minimum count* of a pod group must get nodes,
//! or none of its pods starts. The API server binds them in one transaction.
//!
//! A scheduling attempt places the members one by one in the in-memory model of the cluster (`Core::assume`), and rolls
//! them back (`Core::forget`) if too few fit. The gang may then preempt other pods. While the victims terminate, each
//! member is nominated for its node (see `preemption`).
//!
//! An *unplaced* PVC is a node-local volume that has no node yet. A `class` is an equivalence
//! class: pods with identical scheduling requirements. A *report* writes a message to a pod's `PodScheduled` condition.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::preemption::{PREEMPT_INTERVAL_MS, PreemptionResult};
use super::{BindOutcome, Binding, Planner, QueuePosition, Step, queue_position};
use crate::plan::requirements::{AMOUNT_LIMIT, PodInfo, Requirements};
use crate::plan::{NodeId, PodId};

/// Minimum time between two scheduling attempts for a gang, in milliseconds. An attempt is costly: it runs a node
/// search for every member.
const RETRY_MS: i64 = 100;

/// Namespace and name of a group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct GangKey {
    pub(super) namespace: String,
    pub(super) name: String,
}

/// The pods of one group.
#[derive(Debug, Default)]
pub(super) struct Gang {
    /// Members without a node.
    pub(super) pending: BTreeSet<QueuePosition>,
    /// The minimum count in the annotation of each pending member, by uid.
    min_counts: HashMap<Arc<str>, usize>,
    /// Uids of the members that are bound, or whose binding the planner has proposed.
    placed: BTreeSet<Arc<str>>,
    /// When the gang became unschedulable.
    pub(super) waits_since_ms: Option<i64>,
    /// Whether the gang needs another attempt, usually because an event has arrived since the last attempt.
    needs_retry: bool,
    /// Earliest time of the next attempt.
    try_at_ms: i64,
    /// Time of the last attempt.
    tried_ms: i64,
    /// The earliest time at which the gang may attempt preemption.
    preempt_at_ms: i64,
    /// The gang's latest status message, which is reported on its pending members.
    message: Arc<str>,
    explain_at_ms: i64,
    /// Whether the gang was too large for one transaction. If so, the first transaction binds only the minimum count.
    binds_minimum_only: bool,
}

impl Gang {
    /// The gang's minimum count: the largest one among the annotations of its pending members.
    fn min_count(&self) -> usize {
        self.min_counts.values().copied().max().unwrap_or(0)
    }

    /// Number of additional members that must start together to reach the minimum count.
    fn missing(&self) -> usize {
        self.min_count().saturating_sub(self.placed.len())
    }

    /// Whether the gang has enough pending members to reach the minimum count.
    pub(super) fn is_complete(&self) -> bool {
        !self.pending.is_empty() && self.pending.len() >= self.missing()
    }

    /// Whether the last attempt was at `time_ms` or later.
    pub(super) fn was_tried_since(&self, time_ms: i64) -> bool {
        self.tried_ms >= time_ms
    }

    /// Whether it is time to compute a new message about why the gang waits.
    fn is_report_due(&self, now_ms: i64) -> bool {
        self.message.is_empty() || self.explain_at_ms <= now_ms
    }

    /// Time of the next attempt; `None` if the gang needs none before the next event.
    pub(super) fn due_ms(&self) -> Option<i64> {
        (self.waits_since_ms.is_some() && self.needs_retry).then_some(self.try_at_ms)
    }
}

/// Namespace and name of the pod's group.
pub(super) fn key(info: &PodInfo) -> Option<GangKey> {
    info.group.as_ref().map(|group| GangKey { namespace: info.namespace().to_owned(), name: group.name.clone() })
}

impl Planner {
    /// Adds a pod to its gang, as placed or as pending.
    pub(super) fn add_to_gang(&mut self, info: &PodInfo, placed: bool) {
        let (Some(key), Some(group)) = (key(info), &info.group) else { return };
        let gang = self.gangs.entry(key).or_default();
        gang.needs_retry = true;

        let position = queue_position(info);
        if placed {
            gang.placed.insert(Arc::clone(&position.uid));
            gang.pending.remove(&position);
            gang.min_counts.remove(&position.uid);
        } else {
            gang.placed.remove(&position.uid);
            gang.min_counts.insert(Arc::clone(&position.uid), group.min_count as usize);
            gang.pending.insert(position);
        }
    }

    /// The gang of the pod with this uid.
    pub(super) fn gang_of(&self, uid: &str) -> Option<GangKey> {
        self.core.pod_by_uid(uid).and_then(key)
    }

    /// The last message about a pod's gang; empty if there is none, or if the gang is not waiting.
    pub(super) fn gang_message(&self, info: &PodInfo) -> String {
        let gang = key(info).and_then(|key| self.gangs.get(&key));
        gang.filter(|gang| gang.waits_since_ms.is_some()).map_or_else(String::new, |gang| gang.message.to_string())
    }

    /// Resets the waiting time of these pods' gangs, so that others get the next chance to have nodes kept free for
    /// them (see `reservations`).
    pub(super) fn requeue_gangs(&mut self, uids: &[Arc<str>], now_ms: i64) {
        let keys: BTreeSet<GangKey> = uids.iter().filter_map(|uid| self.gang_of(uid)).collect();
        for key in keys {
            if let Some(gang) = self.gangs.get_mut(&key) {
                gang.waits_since_ms = gang.waits_since_ms.and(Some(now_ms));
            }
        }
    }

    /// Removes a pod from its gang.
    pub(super) fn remove_from_gang(&mut self, info: &PodInfo) {
        let Some(key) = key(info) else { return };
        let Some(gang) = self.gangs.get_mut(&key) else { return };

        gang.placed.remove(&info.uid);
        gang.pending.remove(&queue_position(info));
        gang.min_counts.remove(&info.uid);
        if gang.placed.is_empty() && gang.pending.is_empty() {
            self.gangs.remove(&key);
        }
    }

    /// Puts the waiting gangs that are due for another attempt back into the queue. `changed` says whether the cluster
    /// has changed since the last call.
    pub(super) fn wake_gangs(&mut self, changed: bool, now_ms: i64) {
        for gang in self.gangs.values_mut().filter(|gang| gang.waits_since_ms.is_some()) {
            let Some(first) = gang.pending.first() else {
                // The pending pods have been deleted, or another scheduler has bound them.
                gang.waits_since_ms = None;
                continue;
            };
            gang.needs_retry |= changed;
            if gang.needs_retry && gang.try_at_ms <= now_ms {
                self.ready.insert(first.clone());
            }
        }
    }

    /// Tries to place a gang as a whole. Returns the binding or the eviction to send, if there is one. Bound members
    /// count towards the minimum. Once the minimum is bound, additional members are bound one by one: their bindings
    /// are appended to `singles`.
    pub(super) fn place_gang(&mut self, key: &GangKey, now_ms: i64, singles: &mut Vec<Binding>) -> Option<Step> {
        let gang = self.gangs.get_mut(key)?;
        gang.needs_retry = false;
        gang.try_at_ms = now_ms + RETRY_MS;
        gang.tried_ms = now_ms;
        for position in &gang.pending {
            self.ready.remove(position);
        }

        let missing = gang.missing();
        let complete = gang.is_complete();
        let confirmed = gang.placed.iter().filter(|uid| !self.in_flight.contains_key(*uid)).count();

        // Enough bindings for the minimum count have been proposed, but the API server may still reject them. So
        // additional members wait for confirmation.
        if missing == 0 && confirmed < gang.min_count() {
            gang.waits_since_ms = gang.waits_since_ms.or(Some(now_ms));
            return None;
        }

        // An explanation checks all nodes, so the planner computes one only when it is time for a report.
        let is_report_due = gang.is_report_due(now_ms);
        let binds_minimum_only = gang.binds_minimum_only;
        let mut pending: Vec<QueuePosition> = gang.pending.iter().cloned().collect();

        // A gang waits until all its victims have terminated. Members beyond the minimum wait only for their own
        // victims.
        let waits =
            |uid: &str| self.pending_preemptions.get(uid).is_some_and(|preemption| !preemption.victims.is_empty());
        if missing > 0 && pending.iter().any(|QueuePosition { uid, .. }| waits(uid)) {
            return None;
        }

        pending.retain(|QueuePosition { uid, .. }| !waits(uid));
        for QueuePosition { uid, .. } in &pending {
            self.clear_preemption(uid);
        }

        let pods: Vec<PodId> = pending.iter().filter_map(|QueuePosition { uid, .. }| self.core.pod_id(uid)).collect();
        let (mut placed, refused) =
            if complete { self.try_gang(&pods, missing, is_report_due) } else { (Vec::new(), None) };
        if !complete || placed.len() < missing {
            // Compute the explanation before the placed members are rolled back, because they also use resources.
            let why = if is_report_due { refused.map(|pod| self.explain_member(pod, &pods)) } else { None };

            for (pod, _) in &placed {
                self.core.forget(*pod);
            }

            if complete {
                // Victims from before a restart of this scheduler may still be terminating.
                let restored_preemptions = pods.iter().filter(|pod| self.restore_preemption(**pod, now_ms)).count();
                if restored_preemptions == 0
                    && let Some(step) = self.preempt_for_gang(key, &pods, missing, now_ms)
                {
                    return Some(step);
                }
            }

            let message = is_report_due.then(|| match why {
                Some(why) => {
                    format!("{} of the {missing} pods that group {} needs can be placed; {why}", placed.len(), key.name)
                }
                None => format!("group {} needs {missing} more pods, {} exist", key.name, pending.len()),
            });
            self.keep_waiting(key, message, now_ms);
            return None;
        }

        let postponed = if binds_minimum_only && missing > 0 { placed.split_off(missing) } else { Vec::new() };
        for (pod, _) in &postponed {
            self.core.forget(*pod);
        }

        let mut bindings = Vec::new();
        for (pod, node) in placed {
            bindings.extend(self.propose(pod, node, now_ms));
        }

        match refused {
            // The minimum count is placed, but this member fits nowhere. The remaining members will be bound one by
            // one.
            Some(pod) => {
                let why = is_report_due.then(|| self.core.explain(pod).condition_message());
                self.keep_waiting(key, why, now_ms);
            }
            None => {
                if let Some(gang) = self.gangs.get_mut(key) {
                    // The postponed members wait until the first transaction is confirmed.
                    gang.waits_since_ms = (!postponed.is_empty()).then_some(now_ms);
                }
            }
        }

        if missing == 0 {
            singles.append(&mut bindings);
            return if refused.is_some() { self.preempt_for_member(key, &pods, now_ms) } else { None };
        }
        Some(Step::BindAll(bindings))
    }

    /// Explains why a gang member fits on no node.
    fn explain_member(&self, pod: PodId, members: &[PodId]) -> String {
        let why = self.core.explain(pod).condition_message();
        match self.node_of_shared_claim(pod, members) {
            Some(node) => {
                format!("all pods of a PVC go to one node, here {}; {why}", self.core.node_name(node))
            }
            None => why,
        }
    }

    /// Preempts for the first of these members for which preemption helps. The gang has already reached its minimum
    /// count, so each member is treated as a single pod.
    fn preempt_for_member(&mut self, key: &GangKey, pods: &[PodId], now_ms: i64) -> Option<Step> {
        if !self.may_preempt_now(key, now_ms) {
            return None;
        }

        // If preemption does not help one member, it does not help the other members of that class either.
        let mut unhelpful = BTreeSet::new();
        for pod in pods {
            let class = self.core.class_of(*pod);
            if self.core.node_of(*pod).is_some() || unhelpful.contains(&class) {
                continue;
            }
            match self.try_preempt(*pod, now_ms) {
                PreemptionResult::Evict(step) => return Some(step),
                PreemptionResult::WaitingForVictims => {}
                PreemptionResult::NotPossible => {
                    unhelpful.insert(class);
                }
            }
        }

        None
    }

    /// Checks whether the gang may try preemption now. If so, blocks its next attempt for `PREEMPT_INTERVAL_MS`. If
    /// not, schedules an attempt for the time when it may.
    fn may_preempt_now(&mut self, key: &GangKey, now_ms: i64) -> bool {
        let Some(gang) = self.gangs.get_mut(key) else { return false };
        if gang.preempt_at_ms > now_ms {
            // The planner tries the gang again at that time, even if no event arrives before then.
            gang.needs_retry = true;
            gang.try_at_ms = gang.preempt_at_ms;
            return false;
        }
        gang.preempt_at_ms = now_ms + PREEMPT_INTERVAL_MS;
        true
    }

    /// Handles a gang that is too large for one API server transaction. If the transaction had more pods than the gang
    /// needs for its minimum count, the next transaction binds only the needed pods. Otherwise the planner reports the
    /// problem on the pods.
    pub fn gang_too_large(&mut self, uids: &[Arc<str>], why: &str, now_ms: i64) {
        for uid in uids {
            self.resolve(uid, BindOutcome::Refused, now_ms);
        }

        let first = uids.first().and_then(|uid| self.core.pod_by_uid(uid));
        let Some(key) = first.and_then(key) else { return };
        let Some(gang) = self.gangs.get_mut(&key) else { return };
        if !gang.binds_minimum_only && gang.missing() < uids.len() {
            gang.binds_minimum_only = true;
            return;
        }

        let message = gang.is_report_due(now_ms).then(|| format!("group {} cannot be bound: {why}", key.name));
        self.report_on_gang(&key, message, now_ms);
    }

    /// Places as many of these pods as fit, in order. Returns the placed pods with their nodes, and the first pod that
    /// fits nowhere.
    ///
    /// The gang takes the resources of lower-priority nominated pods only if `missing` pods then fit. A hopeless
    /// attempt is abandoned early, unless a report is due: the report must say how many pods fit.
    fn try_gang(
        &mut self,
        pods: &[PodId],
        missing: usize,
        is_report_due: bool,
    ) -> (Vec<(PodId, NodeId)>, Option<PodId>) {
        let min_placed = if is_report_due { 0 } else { missing };
        let (mut placed, refused) = self.assume_all(pods, pods, min_placed);
        if refused.is_none() || placed.len() >= missing {
            return (placed, refused);
        }

        let Some(lowest) = pods.iter().filter_map(|pod| Some(self.core.pod(*pod)?.requirements.priority)).min() else {
            return (placed, refused);
        };
        let suspended = self.core.suspend_nominations(lowest);
        if suspended.is_empty() {
            return (placed, refused);
        }

        let rest: Vec<PodId> = pods.iter().copied().filter(|pod| self.core.node_of(*pod).is_none()).collect();
        let (more, refused) = self.assume_all(&rest, pods, min_placed.saturating_sub(placed.len()));
        let used_nodes: Vec<NodeId> = more.iter().map(|(_, node)| *node).collect();
        placed.extend(more);

        let enough = placed.len() >= missing;
        self.restore_nominations(suspended, |node| enough && used_nodes.contains(&node));
        (placed, refused)
    }

    /// The node of a placed member that shares an unplaced PVC with this pod. All pods that use such a PVC must run on
    /// the same node.
    fn node_of_shared_claim(&self, pod: PodId, members: &[PodId]) -> Option<NodeId> {
        let own = &self.core.pod(pod)?.unplaced_claims;
        if own.is_empty() {
            return None;
        }

        let shares_claim = |info: &PodInfo| info.unplaced_claims.iter().any(|claim| own.contains(claim));
        members
            .iter()
            .copied()
            .filter(|other| *other != pod && self.core.pod(*other).is_some_and(shares_claim))
            .find_map(|other| self.core.node_of(other))
    }

    /// Finds a node for a member.
    fn place_member(&mut self, pod: PodId, members: &[PodId]) -> Option<NodeId> {
        match self.node_of_shared_claim(pod, members) {
            Some(node) => self.core.score(pod, node).map(|_| node),
            None => self.node_for_claim_users(pod, members).or_else(|| self.core.decide(pod)),
        }
    }

    /// Finds a node on which this pod fits together with all members that share an unplaced PVC with it. The first of
    /// these pods to be placed decides the node for all of them. `None` if no other member shares such a PVC, or if no
    /// node has enough free resources.
    fn node_for_claim_users(&mut self, pod: PodId, members: &[PodId]) -> Option<NodeId> {
        let info = self.core.pod(pod).filter(|info| !info.unplaced_claims.is_empty())?;
        let shares = |other: &&PodInfo| other.unplaced_claims.iter().any(|claim| info.unplaced_claims.contains(claim));
        let users: Vec<&PodInfo> = members.iter().filter_map(|other| self.core.pod(*other)).filter(shares).collect();
        if users.len() < 2 {
            return None;
        }

        let mut requests: BTreeMap<&str, i64> = BTreeMap::new();
        for (resource, amount) in users.iter().flat_map(|member| &member.requirements.requests) {
            let sum = requests.entry(resource).or_default();
            *sum = sum.saturating_add(*amount).min(AMOUNT_LIMIT);
        }

        let requests = requests.into_iter().map(|(resource, amount)| (resource.to_owned(), amount)).collect();

        // Find a node for a temporary pod with the combined requests of these members.
        let requirements = Arc::new(Requirements { requests, ..Requirements::clone(&info.requirements) });
        let uid: Arc<str> = format!("{} and others", info.uid).into();
        let placeholder = PodInfo { uid: Arc::clone(&uid), requirements, ..info.clone() };
        let node = self.core.upsert_pod(placeholder).and_then(|placeholder| self.core.decide(placeholder));
        self.core.remove_pod(&uid);

        // The temporary pod may have added a class, which can trigger an index rebuild that changes the class ids.
        self.renumber_classes();
        node
    }

    /// Places `pods`, which are some or all of a gang's `members`. Returns the placed pods with their nodes, and the
    /// first pod that is not placed. Stops as soon as fewer than `min_placed` pods can fit.
    fn assume_all(
        &mut self,
        pods: &[PodId],
        members: &[PodId],
        min_placed: usize,
    ) -> (Vec<(PodId, NodeId)>, Option<PodId>) {
        let mut placed = Vec::new();
        let mut remaining = pods.to_vec();
        let mut unplaceable = 0;
        loop {
            let before = placed.len();
            let mut second_pass = Vec::new();
            for pod in remaining {
                match self.place_member(pod, members) {
                    Some(node) => {
                        self.core.assume(pod, node);
                        placed.push((pod, node));
                    }
                    // Inter-pod rules may allow this member once more members are placed.
                    None if self.core.has_pod_rules(pod) => second_pass.push(pod),
                    None => unplaceable += 1,
                }

                if pods.len() - unplaceable < min_placed {
                    break;
                }
            }

            if second_pass.is_empty() || placed.len() == before || pods.len() - unplaceable < min_placed {
                break;
            }
            remaining = second_pass;
        }

        let refused = pods.iter().copied().find(|pod| self.core.node_of(*pod).is_none());
        (placed, refused)
    }

    /// Preempts for a whole gang: either `missing` members get nodes, or no pod is evicted. Each member is tried as if
    /// the victims of the earlier members were gone. Members that need no victims are nominated too, so that all start
    /// together.
    fn preempt_for_gang(&mut self, key: &GangKey, pods: &[PodId], missing: usize, now_ms: i64) -> Option<Step> {
        if !self.may_preempt_now(key, now_ms) {
            return None;
        }

        let (mut placements, _) = self.assume_all(pods, pods, 0);
        let rest: Vec<PodId> = pods.iter().copied().filter(|pod| self.core.node_of(*pod).is_none()).collect();
        let second_pass: Vec<PodId> = rest.iter().copied().filter(|pod| self.core.has_pod_rules(*pod)).collect();
        let mut removed = Vec::new();
        for pod in rest.into_iter().chain(second_pass) {
            if placements.len() >= missing {
                break;
            }
            if self.core.node_of(pod).is_some() {
                continue;
            }

            let node = match self.place_member(pod, pods) {
                Some(node) => node,
                None => {
                    let preemption = match self.node_of_shared_claim(pod, pods) {
                        Some(node) if self.core.may_preempt(pod) => self.core.victims(pod, node),
                        Some(_) => None,
                        None => self.core.preempt(pod),
                    };
                    let Some(preemption) = preemption else { continue };
                    removed
                        .extend(preemption.victims.iter().filter_map(|victim| self.core.remove_for_dry_run(*victim)));
                    preemption.node
                }
            };
            self.core.assume_nominated(pod, node);
            placements.push((pod, node));
        }

        for victim in &removed {
            self.core.undo_removal(victim);
        }
        for (pod, _) in &placements {
            self.core.forget(*pod);
        }
        if placements.len() < missing || removed.is_empty() {
            return None;
        }

        let victims = self.uids_of(removed.iter().map(|victim| victim.pod));
        let message = format!("{} pods of lower priority are ended to make room for group {}", victims.len(), key.name);
        let message: Arc<str> = message.into();

        let mut nominees = Vec::new();
        for (pod, node) in placements {
            nominees.extend(self.nominate(pod, node, &victims, &message, now_ms));
        }
        if let Some(gang) = self.gangs.get_mut(key) {
            gang.waits_since_ms = gang.waits_since_ms.or(Some(now_ms));
            gang.message = Arc::clone(&message);
        }

        // All schedulers nominate in this order. So if two race, the one that nominates the first pod nominates all
        // pods.
        nominees.sort_by(|a, b| a.uid.cmp(&b.uid));

        let preemptor = format!("{}/{}", key.namespace, key.name);
        let victim_ids = removed.iter().map(|victim| victim.pod).collect();
        Some(self.eviction(preemptor, nominees, victim_ids))
    }

    /// Marks a gang as waiting, and reports `message` on its members. With `None`, reports the gang's last message.
    fn keep_waiting(&mut self, key: &GangKey, message: Option<String>, now_ms: i64) {
        if let Some(gang) = self.gangs.get_mut(key) {
            gang.waits_since_ms = gang.waits_since_ms.or(Some(now_ms));
        }
        self.report_on_gang(key, message, now_ms);
    }

    /// Reports `message` on the waiting members of a gang. With `None`, reports the gang's last message.
    fn report_on_gang(&mut self, key: &GangKey, message: Option<String>, now_ms: i64) {
        let explain_at_ms = now_ms + self.explain_interval_ms();
        let Some(gang) = self.gangs.get_mut(key) else { return };
        if let Some(message) = message {
            gang.message = message.into();
            gang.explain_at_ms = explain_at_ms;
        }

        // Members with a pending preemption keep the message about their victims.
        let uids: Vec<Arc<str>> = gang
            .pending
            .iter()
            .filter(|QueuePosition { uid, .. }| !self.pending_preemptions.contains_key(uid))
            .map(|position| Arc::clone(&position.uid))
            .collect();

        let message = Arc::clone(&gang.message);
        for uid in uids {
            self.queue_message(uid, &message);
        }
    }
}
