//! The planner is the scheduling queue. It picks the next pod, proposes a node for it, and tracks unschedulable pods.
//! It has no clock: callers pass in the time.
//!
//! A pending pod is in one of these states:
//!
//! - *ready*: in the active queue, ordered by priority and then age. The next call of `plan` schedules it.
//! - *in flight*: its binding has been proposed, and no watch event has confirmed it yet.
//! - *delayed*: backing off after the API server rejected its binding.
//! - *waiting*: unschedulable until a change in the cluster may let it fit. Instead of waiting, a pod may preempt
//!   others (see `preemption`).
//!
//! Waiting pods are grouped by equivalence class (`class`): pods with identical requirements. After a change, the
//! planner retries one pod per class, because if that pod does not fit, neither do the others. An *explanation* is the
//! message that says why, and a *report* writes a message to a pod's `PodScheduled` condition.
//!
//! [`Core`] models the cluster and chooses the nodes. A *gang* is a group of pods that must start together. A
//! *reservation* keeps nodes free for a long-waiting pod or gang. A *nomination* is a preemptor's
//! `status.nominatedNodeName`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use minipod_component_base::hash::fnv1a;
use minipod_proto::v1::{PreemptRequest, report_unschedulable_request};

mod diagnosis;
mod gang;
mod preemption;
mod reservations;

use self::gang::{Gang, GangKey};
use self::preemption::{PREEMPT_INTERVAL_MS, PendingPreemption, PreemptionResult};
use super::core::{Core, Event};
use super::requirements::PodInfo;
use super::{PodId, Profile};

pub use diagnosis::{Diagnosis, DiagnosisProgress, DiagnosisTask, PodState};

/// Maximum number of bindings in one request. Many pods share one round trip, and the API server divides them into
/// transactions.
pub const MAX_BATCH_SIZE: usize = 256;
/// Maximum number of pods that one call of `plan` reports on.
const MAX_REPORTS: usize = 256;
/// Initial back-off after a rejected binding. It doubles with each failure.
const MIN_RETRY_DELAY_MS: i64 = 10;
const MAX_RETRY_DELAY_MS: i64 = 5_000;
/// After this many rejected bindings (a few seconds), the reason is reported on the pod. Fewer may just be races with
/// other schedulers.
const REPORTED_FAILURES: u32 = 8;
/// If no event has confirmed a binding for this many milliseconds, the planner retries the pod. A second binding is
/// harmless, because the API server's transaction binds a pod only once.
const CONFIRM_MS: i64 = 30_000;
/// Minimum interval between explanations for a waiting class, in milliseconds.
const EXPLAIN_MS: i64 = 5_000;
/// Minimum interval between explanations, in milliseconds per waiting pod: 1,000 pods give 10 s. Each new message costs
/// one datastore write per pod, and the numbers in it change constantly. This limits the writes to 100 per second.
const EXPLAIN_POD_MS: i64 = 10;
/// Explaining checks each waiting class against each node. The interval between explanations is at least 1 ms per this
/// many checks, so that explanations take about a tenth of the scheduler's time.
const EXPLAIN_CHECKS_PER_MS: usize = 100;

/// Maximum number of nodes that one call of `plan` checks for explanations, which takes a few milliseconds. In a
/// cluster with more nodes, each call still explains one class.
const EXPLAIN_NODES: usize = 10_000;

/// The settings of one scheduler.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The scheduler handles the pods with this `schedulerName`.
    pub name: String,
    /// The only shard that this scheduler handles, as (index, shard count). Pods are sharded by group, so that one
    /// scheduler sees a whole gang, or by uid if they have no group.
    pub shard: (u32, u32),
    /// Whether the scheduler prefers emptier or fuller nodes.
    pub profile: Profile,
    /// The planner reserves nodes for a pod or gang that has waited this long, in milliseconds.
    pub reserve_after_ms: i64,
}

/// A proposed binding of a pod to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// metadata.namespace.
    pub namespace: String,
    /// metadata.name.
    pub pod: Arc<str>,
    /// metadata.uid.
    pub uid: Arc<str>,
    /// The pod's revision at the time of the planner's decision.
    pub revision: i64,
    /// Name of the node.
    pub node: String,
}

/// Why a pod is pending, for its `PodScheduled` condition and an Event.
pub type Report = report_unschedulable_request::Item;

/// A request for the API server.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Bind these pods, each independently.
    Bind(Vec<Binding>),
    /// Bind all of these pods or none.
    BindAll(Vec<Binding>),
    /// Evict pods so that another pod, or a gang, fits.
    Evict(PreemptRequest),
    /// Report why these pods are pending.
    Report(Vec<Report>),
}

/// The result of a proposed binding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BindOutcome {
    /// The pod is bound where it was proposed.
    Bound,
    /// The pod has been bound elsewhere, deleted or changed. The watch reports that.
    Superseded,
    /// The API server rejected the binding, because the planner's view was stale.
    Refused,
    /// The request failed, so it is unknown whether the pod is bound.
    Unknown,
}

/// A pod's sort key in the queue: priority (highest first), then creation time and arrival in the watch (oldest first),
/// then uid.
///
/// Several schedulers race for the same new pods, and the first binding wins. `arrival` makes them all process the pods
/// in one order, however the watch events are batched. Otherwise each might give the best node to a different replica.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QueuePosition {
    priority: Reverse<i32>,
    created_ms: i64,
    arrival: u64,
    uid: Arc<str>,
}

/// The waiting pods of one class.
#[derive(Debug, Default)]
struct WaitingClass {
    queue: BTreeSet<QueuePosition>,
    /// Time of the next explanation.
    explain_at_ms: i64,
    /// Whether some pods of the class have not received the class's explanation yet.
    has_unreported_pods: bool,
    /// The last explanation; empty before the first one.
    message: Arc<str>,
    /// The earliest time of the next preemption attempt.
    preempt_at_ms: i64,
}

/// The back-off state of a pod whose last attempt failed, for example because the API server rejected the binding.
#[derive(Debug, Clone, Copy)]
struct Backoff {
    /// When the back-off expires. Set to `i64::MAX` once it has.
    until_ms: i64,
    /// Number of failed attempts so far.
    failures: u32,
}

/// Decides the next steps of this scheduler.
#[derive(Default)]
pub struct Planner {
    settings: Settings,
    core: Core,
    ready: BTreeSet<QueuePosition>,
    waiting: BTreeMap<u32, WaitingClass>,
    /// Proposed bindings that no event has confirmed: the pod's uid, and the deadline for the confirmation.
    in_flight: HashMap<Arc<str>, i64>,
    /// A lower bound for the deadlines in `in_flight`. It saves a scan of thousands of bindings in each call of `plan`.
    next_expiry_ms: i64,
    delayed: HashMap<Arc<str>, Backoff>,
    /// The last reported message for each pod, by uid.
    reported: HashMap<Arc<str>, Arc<str>>,
    /// Per-pod messages that have not been reported yet, by uid. Per-class explanations are in `waiting`.
    unsent_messages: BTreeMap<Arc<str>, Arc<str>>,
    /// When each pod became unschedulable, by uid.
    waits_since: HashMap<Arc<str>, i64>,
    /// The preemptors that are waiting for their victims to terminate, by uid.
    pending_preemptions: HashMap<Arc<str>, PendingPreemption>,
    /// Pods whose nomination may be outdated, by uid, with the nomination that the planner saw last. `None` if the
    /// planner itself has cleared the pod's pending preemption.
    stale_nominations: HashMap<Arc<str>, Option<Arc<str>>>,
    gangs: HashMap<GangKey, Gang>,
    /// When to check the reservation next.
    reservation_check_ms: i64,
    /// Deadline of the current reservation.
    reservation_until_ms: i64,
    /// How far the reserved nodes have drained: their highest [`Core::reservation_progress`] so far.
    reservation_progress: i64,
    /// Time at which `reservation_progress` was last set.
    reservation_progress_ms: i64,
    /// When the reserved nodes gained enough free resources for the pods that they are reserved for.
    reservation_free_ms: Option<i64>,
    /// The next search for a pod that needs a reservation begins after this queue position. With `None` it begins at
    /// the front.
    reservation_search_cursor: Option<QueuePosition>,
    /// Whether an event has arrived since the planner last tried the waiting classes.
    changed: bool,
    /// The value of `Core::generation` for which the class ids in `waiting` are valid.
    generation: u64,
}

impl Planner {
    /// A planner without nodes and pods.
    pub fn new(settings: Settings) -> Planner {
        Planner { core: Core::new(settings.profile), settings, ..Planner::default() }
    }

    /// The cluster's state.
    pub fn core(&self) -> &Core {
        &self.core
    }

    /// Numbers of pods that are ready (or delayed), waiting and in flight.
    pub fn counts(&self) -> (usize, usize, usize) {
        let waiting = self.waiting.values().map(|waiting| waiting.queue.len()).sum();
        (self.ready.len() + self.delayed.len(), waiting, self.in_flight.len())
    }

    /// Updates the planner and its core with an event.
    pub fn observe(&mut self, event: Event) {
        self.changed = true;
        match event {
            Event::Pod(info) => self.observe_pod(info),
            Event::PodGone(uid) => {
                self.drop_pod(&uid);
                if let Some(info) = self.core.pod_by_uid(&uid).cloned() {
                    self.remove_from_gang(&info);
                }
                self.core.apply(Event::PodGone(Arc::clone(&uid)));
                self.on_victim_removed(&uid);
            }
            other => self.core.apply(other),
        }

        self.renumber_classes();
    }

    /// Updates the keys of `waiting` if the core has rebuilt its indexes, because a rebuild gives the classes new ids.
    fn renumber_classes(&mut self) {
        if self.generation == self.core.generation() {
            return;
        }

        self.generation = self.core.generation();
        for (_, old) in std::mem::take(&mut self.waiting) {
            let first = old.queue.first().and_then(|QueuePosition { uid, .. }| self.core.pod_id(uid));
            if let Some(class) = first.and_then(|pod| self.core.class_of(pod)) {
                self.waiting.insert(class, old);
            }
        }
    }

    fn observe_pod(&mut self, mut info: PodInfo) {
        let known = self.core.pod_id(&info.uid);
        if let Some(before) = known.and_then(|pod| self.core.pod(pod)) {
            info.arrival = before.arrival;
        }

        let needs_scheduling = self.is_mine(&info) && info.node.is_none() && !info.terminal && !info.terminating;
        if needs_scheduling {
            self.observe_pending_pod(info, known);
        } else {
            self.observe_other_pod(info);
        }
    }

    /// Handles a pod that this planner need not place: it is bound, finished, terminating, or another scheduler's.
    fn observe_other_pod(&mut self, info: PodInfo) {
        let uid = Arc::clone(&info.uid);

        // If a proposed pod was deleted before its binding, free its resources now: the API server will reject the
        // binding, and finalizers may keep the pod for a long time.
        if info.node.is_none()
            && self.in_flight.contains_key(&uid)
            && let Some(pod) = self.core.pod_id(&uid)
        {
            self.core.forget(pod);
        }

        self.drop_pod(&uid);
        if info.node.is_some() && !info.terminal {
            self.add_to_gang(&info, true);
        } else {
            self.remove_from_gang(&info);
        }

        let terminal = info.terminal;
        self.core.apply(Event::Pod(info));
        if terminal {
            self.on_victim_removed(&uid);
        }

        self.apply_nomination(&uid);
    }

    /// Handles a pod that this planner must place. `known` is its id if the core already has the pod.
    fn observe_pending_pod(&mut self, info: PodInfo, known: Option<PodId>) {
        let uid = Arc::clone(&info.uid);

        let before = known.and_then(|pod| self.core.pod(pod));
        let unchanged = before.is_some_and(|before| {
            before.requirements == info.requirements && before.gates == info.gates && before.group == info.group
        });

        if before.is_some_and(|before| before.requirements_generation != info.requirements_generation) {
            // The pod's condition records the observed generation, so even an unchanged message must be reported again.
            self.reported.remove(&uid);
        }

        let outdated = if unchanged { None } else { before.cloned() };
        let placed = known.is_some_and(|pod| self.core.node_of(pod).is_some());
        if !unchanged {
            self.unqueue(&uid);
        }
        if let Some(outdated) = outdated {
            self.remove_from_gang(&outdated);
        }

        let gated = !info.gates.is_empty();
        if gated {
            // The component that set the gate explains why the pod waits. Once the gate is removed, the planner reports
            // its own reasons again.
            self.reported.remove(&uid);
            self.unsent_messages.remove(&uid);
            // A gated pod also loses the node that preemption had reserved for it.
            self.clear_preemption(&uid);
        }

        let position = queue_position(&info);
        self.core.apply(Event::Pod(info));

        // The planner's own reports come back as events with unchanged requirements, which must not trigger a retry.
        if unchanged || gated {
            return;
        }

        // A preemptor keeps waiting for its victims, and so does its gang.
        let pending = self.pending_preemptions.get(&uid);
        let may_be_queued = pending.map_or(!placed, |pending| pending.victims.is_empty());
        let waits = pending.is_some() || !placed;
        if let Some(info) = self.core.pod_by_uid(&uid).cloned() {
            self.add_to_gang(&info, !waits);
        }
        if may_be_queued {
            self.ready.insert(position);
        }
    }

    /// Reserves resources for another scheduler's pod on the node for which the pod is nominated. Releases the
    /// reservation if the nomination has been cleared or points to another node.
    fn apply_nomination(&mut self, uid: &str) {
        let Some(pod) = self.core.pod_id(uid) else { return };
        let Some(info) = self.core.pod(pod) else { return };

        let waits = info.node.is_none() && !info.terminating;
        let nominated_node =
            if waits { info.nominated.as_ref().and_then(|name| self.core.node_id(name)) } else { None };
        let assumed_node = if self.core.is_nominated(pod) { self.core.node_of(pod) } else { None };
        if assumed_node == nominated_node {
            return;
        }

        if assumed_node.is_some() {
            self.core.forget(pod);
        }
        if let Some(node) = nominated_node {
            self.core.assume_nominated(pod, node);
        }
    }

    fn is_mine(&self, info: &PodInfo) -> bool {
        let (index, shards) = self.settings.shard;
        *info.scheduler == *self.settings.name && (shards <= 1 || shard_of(info, shards) == index)
    }

    /// Removes a pod from the planner's queues and maps. The pod stays in the core and in its gang.
    fn drop_pod(&mut self, uid: &str) {
        self.unqueue(uid);
        self.in_flight.remove(uid);
        self.pending_preemptions.remove(uid);
        self.stale_nominations.remove(uid);
        self.reported.remove(uid);
        self.unsent_messages.remove(uid);
        self.waits_since.remove(uid);
    }

    fn unqueue(&mut self, uid: &str) {
        self.delayed.remove(uid);
        let Some(pod) = self.core.pod_id(uid) else { return };
        let (Some(info), Some(class)) = (self.core.pod(pod), self.core.class_of(pod)) else { return };
        let position = queue_position(info);
        self.ready.remove(&position);

        if let Some(waiting) = self.waiting.get_mut(&class) {
            waiting.queue.remove(&position);
            if waiting.queue.is_empty() {
                self.waiting.remove(&class);
            }
        }
    }

    /// Schedules up to `max_decisions` pods and gangs, and returns the steps to execute. The next call does not repeat
    /// them.
    pub fn plan(&mut self, now_ms: i64, max_decisions: usize) -> Vec<Step> {
        self.expire(now_ms);
        self.expire_preemptions(now_ms);
        self.search_other_nodes(now_ms);
        self.manage_reservation(now_ms);
        self.wake(now_ms);

        let mut bindings = Vec::new();
        let mut steps = Vec::new();

        // Pods that fit nowhere count too, because each decision takes time, and the caller must read new events in
        // between.
        for _ in 0..max_decisions {
            let Some(QueuePosition { uid, .. }) = self.ready.pop_first() else { break };
            let Some(pod) = self.core.pod_id(&uid) else { continue };
            if let Some(gang) = self.core.pod(pod).and_then(gang::key) {
                steps.extend(self.place_gang(&gang, now_ms, &mut bindings));
                continue;
            }

            self.clear_preemption(&uid);
            // The pod was gated after it became ready. It becomes ready again when the gate is removed.
            if self.is_gated(pod) {
                continue;
            }

            match self.find_node(pod) {
                Some(node) => bindings.extend(self.propose(pod, node, now_ms)),
                None => match self.try_preempt(pod, now_ms) {
                    PreemptionResult::Evict(step) => steps.push(step),
                    PreemptionResult::WaitingForVictims => {}
                    PreemptionResult::NotPossible => self.add_to_waiting(pod, now_ms),
                },
            }
        }

        self.waiting.retain(|_, waiting| !waiting.queue.is_empty());
        steps.extend(bindings.chunks(MAX_BATCH_SIZE).map(|chunk| Step::Bind(chunk.to_vec())));

        let reports = self.reports(now_ms);
        if !reports.is_empty() {
            steps.push(Step::Report(reports));
        }

        steps
    }

    /// The time at which `plan` has something to do even without an event; `None` if there is none.
    pub fn due_ms(&self, now_ms: i64) -> Option<i64> {
        if !self.ready.is_empty() {
            return Some(now_ms);
        }

        let delays = self.delayed.values().map(|delayed| delayed.until_ms);
        let deadlines = (!self.in_flight.is_empty()).then_some(self.next_expiry_ms);
        let reports = self.waiting.values().map(|waiting| waiting.explain_at_ms);
        let pending_preemptions = self.pending_preemptions.values().map(|pending| pending.until_ms);
        let gangs = self.gangs.values().filter_map(Gang::due_ms);

        delays.chain(deadlines).chain(reports).chain(pending_preemptions).chain(gangs).min()
    }

    /// Whether a scheduling gate blocks the pod. Users cannot add gates to an existing pod. But the scheduler adds a
    /// gate for a missing PVC, so a queued pod can become gated.
    fn is_gated(&self, pod: PodId) -> bool {
        self.core.pod(pod).is_some_and(|info| !info.gates.is_empty())
    }

    fn propose(&mut self, pod: PodId, node: u32, now_ms: i64) -> Option<Binding> {
        self.core.assume(pod, node);
        let info = self.core.pod(pod)?;
        let binding = Binding {
            namespace: info.namespace().to_owned(),
            pod: Arc::clone(&info.name),
            uid: Arc::clone(&info.uid),
            revision: info.revision,
            node: self.core.node_name(node).to_owned(),
        };

        if info.group.is_some() {
            let info = info.clone();
            self.add_to_gang(&info, true);
        }

        self.track_proposal(Arc::clone(&binding.uid), now_ms + CONFIRM_MS);
        self.waits_since.remove(&binding.uid);
        self.unsent_messages.remove(&binding.uid);

        // This pod has a node, so the next pod of its class may fit too.
        if let Some(class) = self.core.class_of(pod) {
            self.wake_one(class, now_ms);
        }
        Some(binding)
    }

    /// Records a proposed binding. If no event has confirmed it by `at_ms`, the planner abandons it.
    fn track_proposal(&mut self, uid: Arc<str>, at_ms: i64) {
        self.next_expiry_ms = if self.in_flight.is_empty() { at_ms } else { self.next_expiry_ms.min(at_ms) };
        self.in_flight.insert(uid, at_ms);
    }

    fn add_to_waiting(&mut self, pod: PodId, now_ms: i64) {
        let (Some(info), Some(class)) = (self.core.pod(pod), self.core.class_of(pod)) else { return };
        let position = queue_position(info);
        let waiting = self
            .waiting
            .entry(class)
            .or_insert_with(|| WaitingClass { explain_at_ms: now_ms, ..WaitingClass::default() });
        waiting.has_unreported_pods |= self.reported.get(&position.uid) != Some(&waiting.message);

        // A pod that joins the class does not delay the class's next preemption.
        if waiting.preempt_at_ms <= now_ms {
            waiting.preempt_at_ms = now_ms + PREEMPT_INTERVAL_MS;
        }

        self.waits_since.entry(Arc::clone(&position.uid)).or_insert(now_ms);
        waiting.queue.insert(position);
    }

    /// If an event has arrived since the last call, tries one pod of each waiting class. Also wakes the gangs that are
    /// due.
    fn wake(&mut self, now_ms: i64) {
        let changed = std::mem::take(&mut self.changed);
        self.wake_gangs(changed, now_ms);
        if !changed {
            return;
        }

        let classes: Vec<u32> = self.waiting.keys().copied().collect();
        for class in classes {
            self.wake_one(class, now_ms);
        }
    }

    /// Makes the first pod of a waiting class ready, if it fits somewhere now or may preempt.
    fn wake_one(&mut self, class: u32, now_ms: i64) {
        let Some(waiting) = self.waiting.get_mut(&class) else { return };
        let Some(QueuePosition { uid, .. }) = waiting.queue.first() else { return };
        let Some(pod) = self.core.pod_id(uid) else { return };

        let may_preempt = waiting.preempt_at_ms <= now_ms && self.core.may_preempt(pod);
        if !may_preempt && self.core.decide(pod).is_none() {
            return;
        }

        if let Some(position) = waiting.queue.pop_first() {
            self.ready.insert(position);
        }

        if waiting.queue.is_empty() {
            // The empty entry stays until the end of `plan`. So if the pod must wait again, the class keeps its
            // message.
            waiting.preempt_at_ms = 0;
        }
    }

    /// Applies the result of a proposed binding.
    pub fn resolve(&mut self, uid: &str, outcome: BindOutcome, now_ms: i64) {
        if !self.in_flight.contains_key(uid) {
            return;
        }

        match outcome {
            // The proposal stays in flight until its watch event arrives. If it never does, the planner retries.
            BindOutcome::Bound => {
                self.delayed.remove(uid);
            }
            BindOutcome::Unknown => {
                self.track_proposal(uid.into(), now_ms + MAX_RETRY_DELAY_MS);
            }
            BindOutcome::Superseded | BindOutcome::Refused => self.retry_later(uid, now_ms),
        }
    }

    /// Reports on a pending pod that the API server rejected its binding because of an inter-pod rule.
    pub fn report_broken_rule(&mut self, uid: &str, why: &str) {
        self.report_if_waiting(uid, || {
            format!("pods that were bound meanwhile stand against the decision, it is made anew: {why}")
        });
    }

    /// Reports why the API server is not binding a pod, but only after `REPORTED_FAILURES` failed attempts.
    pub fn report_failures(&mut self, uid: &str, why: &str) {
        if self.delayed.get(uid).is_some_and(|delayed| delayed.failures >= REPORTED_FAILURES) {
            self.report_if_waiting(uid, || format!("the API server refuses the binding again and again: {why}"));
        }
    }

    fn report_if_waiting(&mut self, uid: &str, message: impl FnOnce() -> String) {
        let waits = self.core.pod_id(uid).filter(|pod| self.core.node_of(*pod).is_none());
        if let Some(info) = waits.and_then(|pod| self.core.pod(pod)) {
            self.queue_message(Arc::clone(&info.uid), &message().into());
        }
    }

    /// Frees the resources that were reserved for the pod, and tries the pod again after a delay that grows with each
    /// failure.
    fn retry_later(&mut self, uid: &str, now_ms: i64) {
        self.in_flight.remove(uid);
        let Some(pod) = self.core.pod_id(uid) else { return };
        self.core.forget(pod);
        self.changed = true;
        if self.core.node_of(pod).is_some() {
            return;
        }

        let member = self.core.pod(pod).filter(|info| info.group.is_some() && info.gates.is_empty());
        if let Some(info) = member.cloned() {
            self.add_to_gang(&info, false);
        }

        let failures = self.delayed.get(uid).map_or(0, |delayed| delayed.failures);
        let delay =
            MIN_RETRY_DELAY_MS.checked_shl(failures.min(20)).unwrap_or(MAX_RETRY_DELAY_MS).min(MAX_RETRY_DELAY_MS);
        self.delayed.insert(uid.into(), Backoff { until_ms: now_ms + delay, failures: failures + 1 });
    }

    fn expire(&mut self, now_ms: i64) {
        if self.next_expiry_ms <= now_ms {
            let unconfirmed: Vec<Arc<str>> =
                self.in_flight.iter().filter(|(_, until)| **until <= now_ms).map(|(uid, _)| Arc::clone(uid)).collect();
            for uid in unconfirmed {
                self.retry_later(&uid, now_ms);
            }
            self.next_expiry_ms = self.in_flight.values().copied().min().unwrap_or(i64::MAX);
        }

        // An expired entry stays in `delayed`, because it keeps the number of failures until the pod is bound.
        for (uid, delayed) in &mut self.delayed {
            if delayed.until_ms <= now_ms {
                delayed.until_ms = i64::MAX;
                let pod = self.core.pod_id(uid).filter(|pod| self.core.node_of(*pod).is_none());
                if let Some(info) = pod.and_then(|pod| self.core.pod(pod)) {
                    self.ready.insert(queue_position(info));
                }
            }
        }
    }

    /// Queues a message for a pod, unless it equals the last report on that pod. A later call of `plan` sends it.
    fn queue_message(&mut self, uid: Arc<str>, message: &Arc<str>) {
        if self.reported.get(&uid) != Some(message) {
            self.unsent_messages.insert(uid, Arc::clone(message));
        }
    }

    /// Requeues a pod's last report after it failed to send, if the pod is still pending.
    pub fn repeat_report(&mut self, uid: &str) {
        let Some((uid, message)) = self.reported.remove_entry(uid) else { return };
        let info = self.core.pod_by_uid(&uid);
        if info.is_some_and(|info| info.gates.is_empty()) && !self.in_flight.contains_key(&uid) {
            // If a newer message for the pod is already queued, the newer message wins.
            self.unsent_messages.entry(uid).or_insert(message);
        }
    }

    fn make_report(&mut self, uid: &Arc<str>, message: &Arc<str>) -> Option<Report> {
        let outdated_nomination = self.check_stale_nomination(uid);
        let info = self.core.pod_by_uid(uid)?;
        self.reported.insert(Arc::clone(uid), Arc::clone(message));

        Some(Report {
            namespace: info.namespace().to_owned(),
            pod: info.name.to_string(),
            uid: uid.to_string(),
            reason: "Unschedulable".to_owned(),
            message: message.to_string(),
            outdated_nomination,
        })
    }

    /// The nomination that the next report should remove from the pod; empty if none.
    ///
    /// If this planner has cleared the pod's pending preemption, the nomination is returned at once. Otherwise another
    /// scheduler may have just made the nomination and not evicted the victims yet. So the first call only records the
    /// nomination, and the second call returns it.
    fn check_stale_nomination(&mut self, uid: &Arc<str>) -> String {
        let Some(nominated) = self.core.pod_by_uid(uid).and_then(|info| info.nominated.clone()) else {
            self.stale_nominations.remove(uid);
            return String::new();
        };

        if self.pending_preemptions.contains_key(uid) {
            return String::new();
        }

        match self.stale_nominations.insert(Arc::clone(uid), Some(Arc::clone(&nominated))) {
            Some(None) => nominated.to_string(),
            Some(Some(before)) if before == nominated => nominated.to_string(),
            _ => String::new(),
        }
    }

    /// The interval between explanations, in milliseconds.
    fn explain_interval_ms(&self) -> i64 {
        let write_limit_ms = self.reported.len() as i64 * EXPLAIN_POD_MS;
        let cpu_limit_ms = self.waiting.len() * self.core.node_count() / EXPLAIN_CHECKS_PER_MS;
        EXPLAIN_MS.max(write_limit_ms).max(cpu_limit_ms as i64)
    }

    /// The classes to explain in this call of `plan`: those whose explanation has been due for the longest time.
    fn to_explain(&self, now_ms: i64) -> BTreeSet<u32> {
        let mut due: Vec<(i64, u32)> = self
            .waiting
            .iter()
            .filter(|(_, waiting)| waiting.explain_at_ms <= now_ms)
            .map(|(class, waiting)| (waiting.explain_at_ms, *class))
            .collect();

        due.sort_unstable();
        due.truncate((EXPLAIN_NODES / self.core.node_count().max(1)).max(1));
        due.into_iter().map(|(_, class)| class).collect()
    }

    /// Returns the reports to send now: new messages for single pods, and the explanations of classes.
    fn reports(&mut self, now_ms: i64) -> Vec<Report> {
        let mut messages: Vec<(Arc<str>, Arc<str>)> = Vec::new();
        let unsent: Vec<Arc<str>> = self.unsent_messages.keys().take(MAX_REPORTS).cloned().collect();
        for uid in unsent {
            messages.extend(self.unsent_messages.remove_entry(&uid));
        }

        let explained = self.to_explain(now_ms);
        let explain_at_ms = now_ms + self.explain_interval_ms();
        for (class, waiting) in &mut self.waiting {
            let due = explained.contains(class);
            let has_reports = due || (waiting.has_unreported_pods && !waiting.message.is_empty());
            if messages.len() >= MAX_REPORTS || !has_reports {
                continue;
            }

            let first = waiting.queue.first().and_then(|QueuePosition { uid, .. }| self.core.pod_id(uid));
            let Some(first) = first else { continue };
            if due {
                waiting.message = self.core.explain(first).condition_message().into();
                waiting.explain_at_ms = explain_at_ms;
            }

            waiting.has_unreported_pods = false;
            let nominated = |uid: &str| self.core.pod_by_uid(uid).is_some_and(|info| info.nominated.is_some());
            let unreported = waiting.queue.iter().filter(|QueuePosition { uid, .. }| {
                self.reported.get(uid) != Some(&waiting.message) || (due && nominated(uid))
            });

            for QueuePosition { uid, .. } in unreported {
                if messages.len() >= MAX_REPORTS {
                    waiting.has_unreported_pods = true;
                    break;
                }
                messages.push((Arc::clone(uid), Arc::clone(&waiting.message)));
            }
        }

        // The API server writes reports in parallel, so a batch must not have two reports for one pod. Keep the later
        // one.
        let last: HashMap<Arc<str>, usize> =
            messages.iter().enumerate().map(|(index, (uid, _))| (Arc::clone(uid), index)).collect();
        let newest = messages.iter().enumerate().filter(|(index, (uid, _))| last.get(uid) == Some(index));
        newest.filter_map(|(_, (uid, message))| self.make_report(uid, message)).collect()
    }
}

fn queue_position(info: &PodInfo) -> QueuePosition {
    QueuePosition {
        priority: Reverse(info.requirements.priority),
        created_ms: info.created_ms,
        arrival: info.arrival,
        uid: Arc::clone(&info.uid),
    }
}

/// The shard of a pod. All pods of a group are in one shard, because one scheduler must see the whole gang.
fn shard_of(info: &PodInfo, shards: u32) -> u32 {
    match gang::key(info) {
        Some(GangKey { namespace, name }) => shard(&format!("{namespace}/{name}"), shards),
        None => shard(&info.uid, shards),
    }
}

/// The shard for a string. FNV-1a gives the same hash in every scheduler and every build.
fn shard(text: &str, shards: u32) -> u32 {
    let hash = fnv1a(text.bytes());
    (hash % u64::from(shards)) as u32
}
