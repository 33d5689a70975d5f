//! Decides what happens to the pods of a node that is lost or has a NoExecute taint. The API server acts on these
//! decisions, and `minictl why` shows them. `docs/guides/lost-nodes.md` has the reasons.
//!
//! A node is *unreachable* (`silent` in names) when no heartbeat has arrived within the API server's `--node-grace`. A
//! *movable* pod then starts on another node. It must never run twice, so it has a *deadline* at which its own node
//! terminates it. Each heartbeat that an API server confirms extends the deadline, which makes it a *lease*.

use std::time::Duration;

use crate::{
    Kind, Resource, claims,
    scheduling::{NO_EXECUTE, covers},
    v1::{AgentRejection, Node, OwnerReference, Pod, PodStatus, Taint, Time},
};

/// The annotation with which a pod opts in to being moved.
pub const ANNOTATION: &str = "minipod.dev/on-node-loss";
/// The only value of [`ANNOTATION`].
pub const MOVE: &str = "Move";
/// The condition that the API server sets on a new pod with the annotation. Only pods with this condition move.
pub const MOVABLE: &str = "minipod.dev/Movable";
/// Key of the NoExecute taint of an unreachable node.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// Key of the taint with which an administrator declares a node powered off.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The reason used in node and pod conditions, container states and events while a node shuts down.
pub const SHUTDOWN: &str = crate::container_reasons::WaitingReason::NodeShutdown.as_str();
/// The reason that the API server sets in a pod's Ready condition when its node is unreachable.
pub const NODE_NOT_READY: &str = "NodeNotReady";

/// The containers of a movable pod get SIGTERM this long after the node's grace period expires. That period
/// (`--node-grace`) begins at the last confirmed heartbeat.
pub const TERM_AFTER_GRACE: Duration = Duration::from_secs(7);
/// The containers get SIGKILL this long after the node's grace period expires.
pub const KILL_AFTER_GRACE: Duration = Duration::from_secs(10);
/// The API server may move the pod this long after the node's grace period expires.
pub const MOVE_AFTER_GRACE: Duration = Duration::from_secs(12);

/// The node-loss behavior that the pod requests: the value of its [`ANNOTATION`].
pub fn wish(pod: &Pod) -> Option<&str> {
    pod.meta().annotations.get(ANNOTATION).map(String::as_str)
}

/// Gives a new pod the condition [`MOVABLE`] if it has the annotation. A pod with a PVC does not get the condition
/// before [`record_claims`], because the PVC's data may be unable to leave the node.
pub fn admit(pod: &mut Pod, now: Time) {
    if wish(pod) == Some(MOVE) && claims::all_of_pod(pod).is_empty() {
        pod.set_condition(MOVABLE, "True", "", "", now);
    }
}

/// Records at bind time whether the pod has PVCs and all of them allow access from several nodes. Such PVCs do not pin
/// the pod to a lost node. Their access modes are immutable.
pub fn record_claims(pod: &mut Pod, are_shared: bool, now: Time) {
    if are_shared != has_shared_claims(pod) {
        pod.spec_mut().additions.get_or_insert_default().shared_claims = are_shared;
    }
    if are_shared && wish(pod) == Some(MOVE) {
        pod.set_condition(MOVABLE, "True", "", "", now);
    }
}

/// Requires a lease for a pod whose PVCs fail over automatically. The PVCs still pin it to a lost node until their
/// replicas on another node are promoted.
pub fn require_lease(pod: &mut Pod, now: Time) {
    pod.set_condition(MOVABLE, "True", "", "", now);
}

fn has_shared_claims(pod: &Pod) -> bool {
    pod.spec().additions.as_ref().is_some_and(|additions| additions.shared_claims)
}

/// Whether the pod runs with a deadline, and moves when its node is lost.
pub fn is_movable(pod: &Pod) -> bool {
    pod.condition_true(MOVABLE)
}

/// Whether the pod's status dates from before its node became unreachable. This stays true briefly after the node
/// returns.
pub fn has_stale_status(pod: &Pod) -> bool {
    pod.condition("Ready").is_some_and(|ready| ready.reason == NODE_NOT_READY)
}

/// Whether at least half of the nodes send heartbeats. Only then do unreachable nodes count as lost: otherwise the
/// failure is more likely in the network or in the API servers.
pub fn are_enough_heard(heard: usize, all: usize) -> bool {
    heard * 2 >= all
}

/// Whether an API server has marked the node as unreachable, by setting its Ready condition to `Unknown`.
#[must_use]
pub fn is_marked_silent(node: &Node) -> bool {
    node.condition("Ready").is_some_and(|ready| ready.status == "Unknown")
}

/// The taint with which an API server has marked the node as unreachable.
pub fn unreachable(node: &Node) -> Option<&Taint> {
    node.spec().taints.iter().find(|taint| taint.key == UNREACHABLE && taint.effect == NO_EXECUTE)
}

/// Adds the unreachable taint, unless the node already has it.
pub fn set_unreachable(node: &mut Node, now: Time) {
    if unreachable(node).is_none() {
        let key = UNREACHABLE.to_owned();
        let effect = NO_EXECUTE.to_owned();
        node.spec_mut().taints.push(Taint { key, value: String::new(), effect, time_added: Some(now) });
    }
}

/// Removes the unreachable taint.
pub fn clear_unreachable(node: &mut Node) {
    node.spec_mut().taints.retain(|taint| taint.key != UNREACHABLE || taint.effect != NO_EXECUTE);
}

/// Sets `timeAdded` of the node's new NoExecute taints to `now`. `stored` has the node's taints before this update;
/// those taints keep their `timeAdded`.
pub fn date_taints(node: &mut Node, stored: &[Taint], now: Time) {
    for taint in node.spec.iter_mut().flat_map(|spec| &mut spec.taints).filter(|taint| taint.effect == NO_EXECUTE) {
        let same =
            stored.iter().find(|old| old.key == taint.key && old.value == taint.value && old.effect == NO_EXECUTE);
        taint.time_added = same.and_then(|old| old.time_added).or(Some(now));
    }
}

/// How many seconds the pod tolerates a taint, plus two timestamps: when the taint was added and when the pod was
/// scheduled. The period must have elapsed since both. `None` if the pod tolerates the taint forever, or if the taint
/// has no `timeAdded`. The first matching toleration wins, as in Kubernetes.
pub fn tolerance(pod: &Pod, taint: &Taint) -> Option<(i64, [Time; 2])> {
    let added = taint.time_added?;
    let Some(toleration) = pod.spec().effective_tolerations().find(|toleration| covers(toleration, taint)) else {
        return Some((0, [added; 2]));
    };
    let bound = pod.condition("PodScheduled").and_then(|condition| condition.last_transition_time);
    Some((toleration.toleration_seconds?.clamp(0, i32::MAX.into()), [added, bound.unwrap_or(added)]))
}

/// When the [`tolerance`] expires, assuming correct clocks.
fn tolerated_until(pod: &Pod, taint: &Taint) -> Option<Time> {
    let (seconds, [added, bound]) = tolerance(pod, taint)?;
    Some(std::cmp::max_by_key(bound, added, Time::unix_ms).plus_seconds(seconds))
}

/// The node's taints that evict pods. [`UNREACHABLE`] is not among them, because [`leaves_at`] handles it.
pub fn evicting_taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec().taints.iter().filter(|taint| taint.effect == NO_EXECUTE && taint.key != UNREACHABLE)
}

/// The taint that evicts the pod first, and the time of that eviction.
pub fn eviction<'a>(pod: &Pod, node: &'a Node) -> Option<(&'a Taint, Time)> {
    if pod.is_terminal() || pod.is_terminating() {
        return None;
    }
    let ends = evicting_taints(node).filter_map(|taint| Some((taint, tolerated_until(pod, taint)?)));
    ends.min_by_key(|(_, at)| at.unix_ms())
}

/// Why a pod stays on its unreachable node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stays {
    /// The pod has terminated.
    Ended,
    /// The pod has a PVC that only one node may use.
    HasClaim,
    /// The pod has not opted in to being moved.
    NotAsked,
    /// No agent has registered the node. Nothing enforces a deadline, so the pod may still be running there.
    NoDeadline,
    /// The pod tolerates the taint forever: its toleration has no `tolerationSeconds`.
    Tolerates,
}

/// The time from which the pod's tolerations let it leave a node with the taint [`unreachable()`].
///
/// # Errors
/// The reason why the pod does not move at all.
pub fn leaves_at(pod: &Pod, node: &Node, taint: &Taint) -> Result<Time, Stays> {
    if pod.is_terminal() {
        Err(Stays::Ended)
    } else if !claims::all_of_pod(pod).is_empty() && !has_shared_claims(pod) {
        Err(Stays::HasClaim)
    } else if !is_movable(pod) {
        Err(Stays::NotAsked)
    } else if !node.has_agent() {
        Err(Stays::NoDeadline)
    } else {
        tolerated_until(pod, taint).ok_or(Stays::Tolerates)
    }
}

/// The controller that replaces this pod when its node is lost, if it has one.
pub fn replacer(pod: &Pod) -> Option<(Kind, &OwnerReference)> {
    let owner = pod.meta().controller()?;
    let kind = Kind::from_name(&owner.kind).filter(|kind| kind.api_version() == owner.api_version)?;
    matches!(kind, Kind::ReplicaSet | Kind::ReplicationController | Kind::Job).then_some((kind, owner))
}

/// Like [`leaves_at`], for a pod with a [`replacer`]. Such a pod needs no deadline, because it may run twice.
///
/// # Errors
/// The reason why the pod waits for its node.
pub fn replaced_at(pod: &Pod, taint: &Taint) -> Result<Time, Stays> {
    if pod.is_terminal() {
        Err(Stays::Ended)
    } else if !claims::of_pod(pod).is_empty() && !has_shared_claims(pod) {
        // Ephemeral volumes do not count, because the new pod gets its own.
        Err(Stays::HasClaim)
    } else {
        tolerated_until(pod, taint).ok_or(Stays::Tolerates)
    }
}

/// Whether the node agent has announced a shutdown and has not restarted since.
pub fn is_shut_down(node: &Node) -> bool {
    node.condition("Ready").is_some_and(|ready| ready.reason == SHUTDOWN)
}

/// Whether this status reports that a node shutdown has stopped all of the pod's processes. The agent has then released
/// the pod's lease.
pub fn is_stopped_by_shutdown(status: &PodStatus) -> bool {
    status.conditions.iter().any(|one| one.r#type == "PodReadyToStartContainers" && one.reason == SHUTDOWN)
}

/// Whether, during a node shutdown, the pod moves as soon as its containers have terminated. `false` means that the pod
/// tolerates the loss of its node for some time, and moves only if the node stays down for longer.
///
/// # Errors
/// The reason why the pod does not move at all.
pub fn leaves_at_shutdown(pod: &Pod, node: &Node, now: Time) -> Result<bool, Stays> {
    let key = UNREACHABLE.to_owned();
    let effect = NO_EXECUTE.to_owned();
    let taint = Taint { key, value: String::new(), effect, time_added: Some(now) };
    leaves_at(pod, node, &taint).map(|_| matches!(tolerance(pod, &taint), Some((0, _))))
}

/// Separates the Ready condition's own message from the reason why the node's agent was rejected.
pub const REJECTION_SEPARATOR: &str = "; the API server has refused its agent: ";

/// Why the API server last rejected the agent of an unreachable node.
#[must_use]
pub fn agent_rejection(node: &Node) -> Option<AgentRejection> {
    node.status().agent_rejection.as_deref().cloned()
}

/// Records why the API server rejected a node's agent, and shows it in the Ready condition.
pub fn set_agent_rejection(node: &mut Node, reason: &str) {
    let earlier = agent_rejection(node);
    let status = node.status_mut();
    let Some(ready) = status.conditions.iter_mut().find(|condition| condition.r#type == "Ready") else { return };

    let ready_message = earlier.map_or_else(|| ready.message.clone(), |earlier| earlier.ready_message);
    ready.message = format!("{ready_message}{REJECTION_SEPARATOR}{reason}");
    status.agent_rejection = Some(Box::new(AgentRejection { reason: reason.to_owned(), ready_message }));
}

#[cfg(test)]
#[path = "node_loss_tests.rs"]
mod tests;
