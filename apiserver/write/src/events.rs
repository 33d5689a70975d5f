//! Queues Event objects, which tell users what happened to a pod or a node.
//!
//! Events may get lost. They wait in a bounded queue for one task (`minipod_apiserver::tasks::events`), which writes
//! them at a limited rate. Events beyond that are counted and dropped. So events never slow down a binding or a status
//! report.

use std::sync::Arc;

use minipod_apiserver_storage::error::ApiError;
use minipod_component_base::metrics::{Counter, Registry as Metrics};
use minipod_proto::{
    Kind,
    error_reason::{EVENT_MESSAGE, EVENT_REASON},
    event_sources::{KUBELET, Reporter},
    v1::{EventReport, Object, ObjectMeta, bind_batch_request::Item},
};
use tokio::sync::mpsc;

/// Maximum number of events that wait to be written: enough for a burst of events from many nodes.
const QUEUE: usize = 1_024;

/// The namespace of events about objects that have none, as in Kubernetes.
const NODES_NAMESPACE: &str = "default";

/// An event that is not written yet.
#[derive(Debug, Clone)]
pub struct PendingEvent {
    /// The kind of the object that the event is about.
    pub kind: Kind,
    /// The `apiVersion` and the `kind` of a custom resource.
    pub custom_type: Option<(String, String)>,
    /// The fields `pod` and `uid` hold the name and the uid of the object, even if the object is not a pod.
    pub report: EventReport,
    /// The component that reports the event.
    pub component: String,
    /// The node of that component; empty for the control plane.
    pub host: String,
    /// Whether a pod is about to start, whose own writes should reach the datastore first.
    pub precedes_start: bool,
    /// The Event's annotations.
    pub annotations: Vec<(&'static str, String)>,
}

impl PendingEvent {
    fn new(kind: Kind, report: EventReport, reporter: Reporter) -> PendingEvent {
        let component = reporter.name(kind, &report.reason).to_owned();
        let host = if kind == Kind::Node && component == KUBELET { report.pod.clone() } else { String::new() };
        PendingEvent {
            kind,
            custom_type: None,
            report,
            component,
            host,
            precedes_start: false,
            annotations: Vec::new(),
        }
    }

    /// An event from a built-in controller. `what` has its type, reason and message.
    pub fn of_controlled(kind: Kind, meta: &ObjectMeta, what: (&str, &str, String)) -> PendingEvent {
        PendingEvent::new(kind, report((&meta.namespace, &meta.name, &meta.uid), what), Reporter::Controllers)
    }

    /// An event from a scheduler about a pod. An empty name stands for the default scheduler.
    fn of_scheduler(pod: (&str, &str, &str), scheduler: &str, what: (&str, &str, String)) -> PendingEvent {
        let event = PendingEvent::new(Kind::Pod, report(pod, what), Reporter::Scheduler);
        if scheduler.is_empty() { event } else { PendingEvent { component: scheduler.to_owned(), ..event } }
    }
}

fn report(
    (namespace, name, uid): (&str, &str, &str),
    (severity, reason, message): (&str, &str, String),
) -> EventReport {
    let namespace = namespace.to_owned();
    let pod = name.to_owned();
    let uid = uid.to_owned();
    let (r#type, reason) = (severity.to_owned(), reason.to_owned());
    EventReport { namespace, pod, uid, r#type, reason, message, ..EventReport::default() }
}

/// Queues events. Clones are cheap.
#[derive(Clone)]
pub struct Recorder {
    queue: mpsc::Sender<PendingEvent>,
    dropped: Arc<Counter>,
}

impl Recorder {
    /// Creates a recorder and its queue.
    pub fn new(metrics: &Metrics) -> (Recorder, Queue) {
        let (queue, receiver) = mpsc::channel(QUEUE);
        let dropped =
            metrics.counter("minipod_events_dropped_total", &[], "Events not written because there were too many.");
        (Recorder { queue, dropped: Arc::clone(&dropped) }, Queue { receiver, dropped })
    }

    /// Records an event that an agent reports about a pod.
    pub fn reported(&self, report: EventReport, node: &str) {
        self.record(PendingEvent { host: node.to_owned(), ..PendingEvent::new(Kind::Pod, report, Reporter::Agent) });
    }

    /// Records an event about the work of a node on a pod or a PersistentVolumeClaim (PVC), which the API server has
    /// learned from a report.
    pub fn of_node_work(&self, node: &str, kind: Kind, meta: &ObjectMeta, what: (&str, &str, String)) {
        let event = PendingEvent::new(kind, report((&meta.namespace, &meta.name, &meta.uid), what), Reporter::Agent);
        self.record(PendingEvent { host: node.to_owned(), ..event });
    }

    /// Records an event about a node. `what` has its type (`Normal` or `Warning`), reason and message.
    pub fn of_node(&self, meta: &ObjectMeta, what: (&str, &str, String)) {
        self.without_namespace((Kind::Node, &meta.name, &meta.uid), what);
    }

    /// Same as [`Recorder::of_node`], about a part of the cluster that has no object. An event must refer to an object,
    /// so this event refers to the Namespace `default`, in which it is stored.
    pub fn of_cluster(&self, what: (&str, &str, String)) {
        self.without_namespace((Kind::Namespace, NODES_NAMESPACE, ""), what);
    }

    fn without_namespace(&self, (kind, name, uid): (Kind, &str, &str), what: (&str, &str, String)) {
        self.record(PendingEvent::new(kind, report((NODES_NAMESPACE, name, uid), what), Reporter::ApiServer));
    }

    /// Same as [`Recorder::of_node`], about a pod.
    pub fn of_pod(&self, meta: &ObjectMeta, what: (&str, &str, String)) {
        let report = report((&meta.namespace, &meta.name, &meta.uid), what);
        self.record(PendingEvent::new(Kind::Pod, report, Reporter::ApiServer));
    }

    /// Same as [`Recorder::of_node`], about a workload or another object that one of the built-in controllers manages.
    pub fn of_controlled(&self, kind: Kind, meta: &ObjectMeta, what: (&str, &str, String)) {
        self.record(PendingEvent::of_controlled(kind, meta, what));
    }

    /// Records a warning about a controller's rejected write. Annotations repeat the error for programs.
    pub fn rejected_write(&self, kind: Kind, meta: &ObjectMeta, reason: &str, prefix: &str, error: &ApiError) {
        let code = error.reason().map_or("", |reason| reason.name());
        let annotations = vec![(EVENT_REASON, code.to_owned()), (EVENT_MESSAGE, error.to_string())];

        let event = PendingEvent::of_controlled(kind, meta, ("Warning", reason, format!("{prefix}{error}")));
        self.record(PendingEvent { annotations, ..event });
    }

    /// Same as [`Recorder::of_controlled`], also for a custom resource in a namespace.
    pub fn of_object(&self, object: &Object, what: (&str, &str, String)) {
        let Some(kind) = object.kind_of() else { return };
        let custom = object.as_document().filter(|_| kind == Kind::Custom);
        let custom_type = custom.map(|document| (document.api_version.clone(), document.kind.clone()));
        self.record(PendingEvent { custom_type, ..PendingEvent::of_controlled(kind, object.meta(), what) });
    }

    /// Records that a pod was bound.
    pub fn scheduled(&self, item: &Item, scheduler: &str) {
        let binding = format!("{}/{} to {}", item.namespace, item.pod, item.node);
        let what = ("Normal", "Scheduled", format!("Successfully assigned {binding}"));
        let event = PendingEvent::of_scheduler((&item.namespace, &item.pod, &item.uid), scheduler, what);
        self.record(PendingEvent { precedes_start: true, ..event });
    }

    /// Records that a pod fits on no node.
    pub fn unschedulable(&self, namespace: &str, pod: &str, uid: &str, scheduler: &str, message: &str) {
        let what = ("Warning", "FailedScheduling", message.to_owned());
        self.record(PendingEvent::of_scheduler((namespace, pod, uid), scheduler, what));
    }

    /// Records that a pod was preempted to free resources for a pod with a higher priority.
    pub fn preempted(&self, namespace: &str, pod: &str, uid: &str, scheduler: &str, message: &str) {
        let what = ("Normal", "Preempted", message.to_owned());
        self.record(PendingEvent::of_scheduler((namespace, pod, uid), scheduler, what));
    }

    fn record(&self, event: PendingEvent) {
        if self.queue.try_send(event).is_err() {
            self.dropped.increment();
        }
    }
}

/// The events that wait to be written.
pub struct Queue {
    /// The events, oldest first.
    pub receiver: mpsc::Receiver<PendingEvent>,
    /// Counts the events that were not written.
    pub dropped: Arc<Counter>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_have_the_reporters_and_messages_of_kubernetes() {
        let (recorder, mut queue) = Recorder::new(&Metrics::default());
        let meta = ObjectMeta { namespace: "ns".into(), name: "a".into(), ..ObjectMeta::default() };
        let item = Item { namespace: "ns".into(), pod: "p".into(), node: "n".into(), ..Item::default() };
        let what = |reason| ("Normal", reason, String::new());
        recorder.reported(EventReport::default(), "n");
        recorder.scheduled(&item, "");
        recorder.unschedulable("ns", "p", "u", "theirs", "");
        recorder.of_node(&meta, what("NodeSilent"));
        recorder.of_node(&meta, what("NodeShutdown"));
        recorder.of_node_work("n", Kind::PersistentVolumeClaim, &meta, what("VolumeResizeFailed"));
        recorder.of_controlled(Kind::Job, &meta, what("Completed"));

        for want in [
            ["kubelet", "n", ""],
            ["default-scheduler", "", "Successfully assigned ns/p to n"],
            ["theirs", "", ""],
            ["node-controller", "", ""],
            ["kubelet", "a", ""],
            ["kubelet", "n", ""],
            ["job-controller", "", ""],
        ] {
            let event = queue.receiver.try_recv().expect("an event");
            assert_eq!([event.component, event.host, event.report.message], want);
        }
    }
}
