//! The node agent's queue of outgoing messages: pod statuses, the node status, events, and requests to wake workloads
//! that are scaled to zero. The session, the agent's stream to an API server, drains it.
//!
//! Only the latest status of each pod is kept, until the API server acknowledges it. So the queue is bounded by the
//! number of pods, however long the API server is unreachable. As an exception, one unsent status that reports a
//! restart of all containers is kept alongside the latest.
//!
//! Events are less urgent. They are sent in batches after a short delay, so that they do not slow down pod startup.
//! When their short queue is full, the oldest are dropped and counted.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use minipod_component_base::lock;
use minipod_proto::conditions::ALL_RESTARTING;
use minipod_proto::v1::{
    EventReport, LayerOwners, NodeStatus, PodStatusAck, PodStatusReport, WakeRequest, agent_message,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::manifest::Uid;

/// Maximum number of queued events. That is enough for a few restarts of each of a full node's 110 pods.
pub const MAX_EVENTS: usize = 512;
/// How long the first queued event is held back, so that later events can join its batch.
const EVENTS_DELAY: Duration = Duration::from_millis(100);
/// When this many events are queued, the agent sends them immediately.
const MANY_EVENTS: usize = 64;
/// Maximum number of queued wake-up requests. The node retries a dropped one after a second.
const MAX_WAKES: usize = 1_024;

/// The queued messages. All pod workers add to the queue, and the session drains it.
#[derive(Debug, Default)]
pub struct Outbox {
    inner: Mutex<Inner>,
    /// Wakes the session. It keeps one permit, so no wake-up between two waits is lost.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    statuses: BTreeMap<Uid, PendingStatus>,
    /// The sequence number of the latest status. All pods share this counter, so the numbers also increase for each
    /// individual pod.
    sequence: u64,
    events: VecDeque<EventReport>,
    /// The time from which the events may be sent. `None` if no events are queued.
    events_due: Option<Instant>,
    dropped_events: u64,
    node: Option<NodeStatus>,
    wakes: VecDeque<WakeRequest>,
    routing_revision: Option<i64>,
    layer_owners: Option<LayerOwners>,
}

#[derive(Debug)]
struct PendingStatus {
    report: PodStatusReport,
    sent: bool,
    /// An unsent earlier status which says that all containers restart. That state lasts only milliseconds, and
    /// watchers wait for it, so it is sent before `report`.
    restart: Option<Box<PodStatusReport>>,
}

impl PendingStatus {
    fn into_unsent_restart(self) -> Option<Box<PodStatusReport>> {
        let mut conditions = self.report.status.iter().flat_map(|status| &status.conditions);
        let is_restart = conditions.any(|condition| condition.r#type == ALL_RESTARTING && condition.status == "True");

        if is_restart && !self.sent { Some(Box::new(self.report)) } else { self.restart }
    }
}

/// The API server's response to a pod status: stored or rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgedStatus {
    /// The pod.
    pub uid: Uid,
    /// Whether the status reported that the pod is completely removed from the node.
    pub finished: bool,
    /// Why the API server rejected the status. Empty if it was stored.
    pub error: String,
}

impl Outbox {
    /// Replaces the pod's queued status.
    pub fn report(&self, uid: &Uid, mut report: PodStatusReport) {
        let mut inner = lock(&self.inner);
        inner.sequence += 1;
        report.sequence = inner.sequence;

        let restart = inner.statuses.remove(uid).and_then(PendingStatus::into_unsent_restart);
        inner.statuses.insert(uid.clone(), PendingStatus { report, sent: false, restart });
        drop(inner);

        self.changed.notify_one();
    }

    /// Adds an event.
    pub fn event(&self, event: EventReport) {
        let mut inner = lock(&self.inner);
        if inner.events.len() >= MAX_EVENTS {
            inner.events.pop_front();
            inner.dropped_events += 1;
        }

        inner.events.push_back(event);
        if inner.events.len() >= MANY_EVENTS {
            inner.events_due = Some(Instant::now());
        }

        inner.events_due.get_or_insert_with(|| Instant::now() + EVENTS_DELAY);
        drop(inner);

        self.changed.notify_one();
    }

    /// The message of a pod's newest warning that is not sent yet.
    #[must_use]
    pub fn unsent_warning(&self, uid: &Uid) -> Option<String> {
        let inner = lock(&self.inner);
        let newest = inner.events.iter().rfind(|event| event.uid == uid.0 && event.r#type == "Warning");
        newest.map(|event| event.message.clone())
    }

    /// Adds a request to wake a workload.
    pub fn wake(&self, request: WakeRequest) {
        let mut inner = lock(&self.inner);
        if inner.wakes.len() < MAX_WAKES {
            inner.wakes.push_back(request);
        }
        drop(inner);

        self.changed.notify_one();
    }

    /// Confirms that the node has loaded the Service endpoints of this revision.
    pub fn confirm_routing(&self, revision: i64) {
        lock(&self.inner).routing_revision = Some(revision);
        self.changed.notify_one();
    }

    /// Asks which of these ReplicaSets are gone.
    pub fn ask_about(&self, owners: LayerOwners) {
        lock(&self.inner).layer_owners = Some(owners);
        self.changed.notify_one();
    }

    /// Replaces the node's queued status.
    pub fn node_status(&self, status: NodeStatus) {
        lock(&self.inner).node = Some(status);
        self.changed.notify_one();
    }

    /// Replaces the queued node status, if there is one, so that a stale status is not sent after a registration.
    pub fn renew_node_status(&self, status: &NodeStatus) {
        if let Some(waiting) = &mut lock(&self.inner).node {
            waiting.clone_from(status);
        }
    }

    /// Waits until there may be something to send. Cancel safe.
    pub async fn changed(&self) {
        let events_due = lock(&self.inner).events_due;
        tokio::select! {
            () = self.changed.notified() => {}
            () = sleep_until(events_due.unwrap_or_else(Instant::now)), if events_due.is_some() => {}
        }
    }

    /// Marks all unacknowledged statuses as unsent, so that a new session resends them. Drops queued wake-up requests,
    /// whose clients may have given up.
    pub fn rewind(&self) {
        lock(&self.inner).wakes.clear();
        lock(&self.inner).routing_revision = None;
        for entry in lock(&self.inner).statuses.values_mut() {
            entry.sent = false;
            // That restart may be long over, and would make a ready pod unready for a moment.
            entry.restart = None;
        }

        self.changed.notify_one();
    }

    /// Takes the next message to send: wake-up requests first, then pod statuses, the node's status, and events that
    /// are due. A pod's status stays until the API server has acknowledged it. Other messages are removed at once.
    pub fn next(&self) -> Option<agent_message::Message> {
        let mut inner = lock(&self.inner);
        if let Some(request) = inner.wakes.pop_front() {
            return Some(agent_message::Message::WakeRequest(request));
        }

        if let Some(revision) = inner.routing_revision.take() {
            return Some(agent_message::Message::LoadedRoutingRevision(revision));
        }

        if let Some(owners) = inner.layer_owners.take() {
            return Some(agent_message::Message::LayerOwners(owners));
        }

        let oldest_unsent =
            inner.statuses.values_mut().filter(|entry| !entry.sent).min_by_key(|entry| entry.report.sequence);
        if let Some(entry) = oldest_unsent {
            if let Some(restart) = entry.restart.take() {
                return Some(agent_message::Message::PodStatus(*restart));
            }

            entry.sent = true;
            return Some(agent_message::Message::PodStatus(entry.report.clone()));
        }

        if let Some(node) = inner.node.take() {
            return Some(agent_message::Message::NodeStatus(node));
        }

        if inner.dropped_events > 0 {
            tracing::warn!(dropped = inner.dropped_events, "events were dropped while the API server was away");
            inner.dropped_events = 0;
        }

        if inner.events_due.is_none_or(|at| at > Instant::now()) {
            return None;
        }

        let event = inner.events.pop_front();
        if inner.events.is_empty() {
            inner.events_due = None;
        }

        event.map(agent_message::Message::Event)
    }

    /// Takes the node's status from the outbox, if one is queued. The session calls this instead of [`Outbox::next`]
    /// while the API server belongs to a different cluster than the node's pods. The statuses and events of the pods
    /// stay in the outbox.
    pub fn next_node_status(&self) -> Option<agent_message::Message> {
        lock(&self.inner).node.take().map(agent_message::Message::NodeStatus)
    }

    /// Waits until a message is added. Cancel safe.
    pub async fn added(&self) {
        self.changed.notified().await;
    }

    /// Removes the status that the API server has acknowledged. Returns `None` and removes nothing if the pod has no
    /// queued status, or if a newer status has replaced the acknowledged one.
    pub fn acknowledge(&self, ack: &PodStatusAck) -> Option<AcknowledgedStatus> {
        let uid = Uid::parse(&ack.uid)?;
        let mut inner = lock(&self.inner);
        let entry = inner.statuses.get(&uid).filter(|entry| entry.report.sequence <= ack.sequence)?;
        let finished = entry.report.finished;

        inner.statuses.remove(&uid);
        Some(AcknowledgedStatus { uid, finished, error: ack.error.clone() })
    }

    /// Removes the pod's queued status.
    pub fn forget(&self, uid: &Uid) {
        lock(&self.inner).statuses.remove(uid);
    }

    /// Whether the pod has an unacknowledged status.
    #[must_use]
    pub fn has_report(&self, uid: &Uid) -> bool {
        lock(&self.inner).statuses.contains_key(uid)
    }

    /// Whether all messages are sent and all pod statuses acknowledged.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let inner = lock(&self.inner);
        inner.statuses.is_empty() && inner.events.is_empty() && inner.node.is_none()
    }

    /// The number of unacknowledged pod statuses.
    #[must_use]
    pub fn waiting(&self) -> usize {
        lock(&self.inner).statuses.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uid(text: &str) -> Uid {
        Uid::parse(text).expect("uid")
    }

    fn report(uid: &str, phase: &str) -> PodStatusReport {
        let status = minipod_proto::v1::PodStatus { phase: phase.into(), ..Default::default() };
        PodStatusReport { uid: uid.into(), status: Some(status), ..PodStatusReport::default() }
    }

    fn drain(outbox: &Outbox) -> Vec<String> {
        std::iter::from_fn(|| outbox.next())
            .map(|message| match message {
                agent_message::Message::PodStatus(report) => {
                    format!("{} {} {}", report.uid, report.status.expect("status").phase, report.sequence)
                }
                agent_message::Message::Event(event) => event.reason,
                other => format!("{other:?}"),
            })
            .collect()
    }

    #[test]
    fn the_newest_report_replaces_and_is_resent_until_acknowledged() {
        let outbox = Outbox::default();
        outbox.report(&uid("a"), report("a", "Pending"));
        outbox.report(&uid("b"), report("b", "Pending"));
        outbox.report(&uid("a"), report("a", "Running"));
        assert_eq!(drain(&outbox), ["b Pending 2", "a Running 3"]);
        assert_eq!(drain(&outbox), [""; 0]);

        outbox.rewind();
        assert_eq!(drain(&outbox), ["b Pending 2", "a Running 3"]);
        let ack = |uid: &str, sequence| PodStatusAck { uid: uid.into(), sequence, error: String::new() };
        assert_eq!(outbox.acknowledge(&ack("a", 1)), None, "an older report's");
        assert!(outbox.acknowledge(&ack("a", 3)).is_some());

        outbox.rewind();
        assert_eq!(drain(&outbox), ["b Pending 2"]);
        assert_eq!(outbox.waiting(), 1);
    }

    #[test]
    fn a_restart_of_all_containers_is_sent_unless_the_session_was_lost() {
        let mut restarting = report("a", "Pending");
        restarting.status.get_or_insert_default().conditions.push(minipod_proto::v1::PodCondition {
            r#type: ALL_RESTARTING.into(),
            status: "True".into(),
            ..Default::default()
        });

        let outbox = Outbox::default();
        outbox.report(&uid("a"), restarting.clone());
        outbox.report(&uid("a"), report("a", "Pending"));
        outbox.report(&uid("a"), report("a", "Running"));
        assert_eq!(drain(&outbox), ["a Pending 1", "a Running 3"]);

        outbox.report(&uid("a"), restarting);
        outbox.report(&uid("a"), report("a", "Running"));
        outbox.rewind();
        assert_eq!(drain(&outbox), ["a Running 5"]);
    }

    #[test]
    fn a_full_event_queue_drops_the_oldest_events() {
        let outbox = Outbox::default();
        for index in 0..MAX_EVENTS + 3 {
            outbox.event(EventReport { reason: index.to_string(), ..EventReport::default() });
        }
        let left = drain(&outbox);
        assert_eq!((left.len(), left[0].as_str()), (MAX_EVENTS, "3"));
    }

    #[tokio::test]
    async fn events_are_batched_after_statuses() {
        let outbox = Outbox::default();
        let event = |reason: &str| outbox.event(EventReport { reason: reason.into(), ..EventReport::default() });
        let added_at = Instant::now();
        event("Created");
        assert_eq!(drain(&outbox), [""; 0]);

        event("Started");
        outbox.report(&uid("a"), report("a", "Running"));
        assert_eq!(drain(&outbox), ["a Running 1"]);

        let mut sent = Vec::new();
        while sent.is_empty() {
            outbox.changed().await;
            sent = drain(&outbox);
        }

        assert_eq!(sent, ["Created", "Started"]);
        assert!(added_at.elapsed() >= EVENTS_DELAY);
    }
}
