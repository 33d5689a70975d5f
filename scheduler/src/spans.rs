//! The scheduler's spans in each pod's distributed trace. A pod's span begins when the scheduler first sees the pod,
//! and ends when the scheduler's watch shows that the pod is bound or deleted.

use std::collections::HashMap;

use minipod_client::cache::Delta;
use minipod_component_base::trace::{self, PodName, Span};
use minipod_proto::Resource;
use minipod_proto::v1::Pod;

/// The spans of pending pods, by uid. Empty if tracing is disabled.
#[derive(Debug, Default)]
pub(crate) struct Spans(HashMap<String, Span>);

impl Spans {
    /// Starts or ends a pod's span in response to a watch event. `scheduler` is this scheduler's name.
    pub fn follow(&mut self, delta: &Delta<Pod>, scheduler: &str) {
        if !trace::is_on() {
            return;
        }
        match delta {
            Delta::Added(pod) | Delta::Modified { new: pod, .. } => self.observe(pod, scheduler),
            Delta::Deleted(pod) => self.abort(pod),
            Delta::Synced { .. } => {}
        }
    }

    /// Adds an event to pods' spans. Each item is a pod uid and the event's message.
    pub fn add_events<'a>(&self, name: &'static str, pods: impl Iterator<Item = (&'a str, &'a str)>) {
        if self.0.is_empty() {
            return;
        }
        for (uid, message) in pods {
            if let Some(span) = self.0.get(uid) {
                span.event(name, message);
            }
        }
    }

    fn observe(&mut self, pod: &Pod, scheduler: &str) {
        let traceparent = &pod.meta().traceparent;
        if let Some(node) = pod.node_name() {
            if let Some(span) = self.0.remove(pod.uid()) {
                span.set(trace::NODE, node);
            }
        } else if !traceparent.is_empty() && pod.spec().scheduler_name == scheduler {
            self.0.entry(pod.uid().to_owned()).or_insert_with(|| {
                let span = Span::child("schedule", traceparent);
                span.set_pod(PodName { namespace: pod.namespace(), name: pod.name(), uid: pod.uid() });
                span
            });
        }
    }

    fn abort(&mut self, pod: &Pod) {
        if let Some(span) = self.0.remove(pod.uid()) {
            span.fail(&"the pod was deleted before it got a node");
        }
    }
}
