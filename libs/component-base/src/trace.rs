//! The spans of a pod's trace. [`crate::telemetry`] sends them to the collector.
//!
//! Processes join their spans with a *traceparent*, the W3C Trace Context string that identifies a trace and one of its
//! spans. The API server keeps the traceparent with the pod. An empty traceparent means that the pod has no trace.
//! `Span::child`, `PastSpan::send` and `propagated_traceparent` then return immediately, without an allocation.

use std::collections::HashMap;
use std::time::SystemTime;

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{Span as _, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing_opentelemetry::OpenTelemetrySpanExt;

use crate::telemetry::{self, TARGET};

/// The name of the header with the traceparent of a request.
pub const HEADER: &str = "traceparent";

/// Whether this process sends traces.
#[must_use]
pub fn is_on() -> bool {
    telemetry::tracer().is_some()
}

/// The traceparent in its standard form. `None` if the text is not a traceparent.
#[must_use]
pub fn parse(text: &str) -> Option<String> {
    format(&context(text))
}

/// The id of the trace, in hexadecimal digits. `None` if the text is not a traceparent.
#[must_use]
pub fn trace_id(traceparent: &str) -> Option<String> {
    let context = context(traceparent);
    context.has_active_span().then(|| context.span().span_context().trace_id().to_string())
}

fn context(traceparent: &str) -> Context {
    let headers = HashMap::from([(HEADER.to_owned(), traceparent.to_owned())]);
    TraceContextPropagator::new().extract_with_context(&Context::new(), &headers)
}

fn format(context: &Context) -> Option<String> {
    let mut headers = HashMap::new();
    TraceContextPropagator::new().inject_context(context, &mut headers);
    headers.remove(HEADER)
}

/// The traceparent to pass on. It is empty if the sampler has dropped the trace.
fn sampled(context: &Context) -> String {
    if context.span().span_context().is_sampled() { format(context).unwrap_or_default() } else { String::new() }
}

/// The traceparent that a process passes on when it creates no span of its own.
#[must_use]
pub fn propagated_traceparent(caller: &str) -> String {
    if caller.is_empty() { String::new() } else { sampled(&context(caller)) }
}

/// Begins the span of a request that the gateway (a node's built-in reverse proxy) serves for an Ingress, in the trace
/// of `caller` if that is a traceparent. Also returns the traceparent for the backend. The gateway records the fields
/// that are empty here.
#[must_use]
pub fn gateway_request(ingress: &str, caller: &str) -> (tracing::Span, Option<String>) {
    use tracing::field::Empty;
    let span = tracing::info_span!(
        target: TARGET,
        parent: None,
        "gateway.request",
        otel.kind = "server",
        k8s.ingress = ingress,
        http.request.method = Empty,
        http.response.status_code = Empty,
        server.address = Empty,
        network.peer.address = Empty,
    );

    // This fails only for a span that has started or that no layer exports.
    let _ = span.set_parent(context(caller));
    let traceparent = format(&span.context());
    (span, traceparent)
}

/// A span that ends when it is dropped. Without tracing it is empty, and its methods do nothing. The inner span is
/// boxed, so that futures which hold an empty `Span` stay small.
#[derive(Debug, Default)]
pub struct Span(Option<Box<tracing::Span>>);

impl Span {
    /// Begins the first span of a pod: in the trace of `caller`, or in a new trace if `caller` is not a traceparent.
    #[must_use]
    pub fn first(name: &'static str, caller: &str) -> Span {
        if !is_on() {
            return Span(None);
        }
        let span = tracing::info_span!(target: TARGET, parent: None, "pod", otel.name = name);
        // This fails only for a span that has started or that no layer exports.
        let _ = span.set_parent(context(caller));
        Span(Some(Box::new(span)))
    }

    /// Begins a span in the trace of a pod. The span is empty if the pod has no trace.
    #[must_use]
    pub fn child(name: &'static str, traceparent: &str) -> Span {
        if traceparent.is_empty() { Span(None) } else { Span::first(name, traceparent) }
    }

    /// Whether this span is recorded, that is, not empty.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// The traceparent for the children of this span. It is empty if the sampler has dropped the span.
    #[must_use]
    pub fn traceparent(&self) -> String {
        self.0.as_ref().map(|span| sampled(&span.context())).unwrap_or_default()
    }

    /// Sets an attribute.
    pub fn set(&self, key: &'static str, value: &str) {
        if let Some(span) = &self.0 {
            span.set_attribute(key, value.to_owned());
        }
    }

    /// Sets the attributes that identify a pod.
    pub fn set_pod(&self, pod: PodName<'_>) {
        pod.attributes().into_iter().for_each(|(key, value)| self.set(key, value));
    }

    /// Adds an event at the current time.
    pub fn event(&self, name: &'static str, message: &str) {
        if let Some(span) = &self.0 {
            span.add_event(name, vec![KeyValue::new("message", message.to_owned())]);
        }
    }

    /// Marks the span as failed.
    pub fn fail(&self, error: &dyn std::fmt::Display) {
        if let Some(span) = &self.0 {
            span.set_status(Status::error(error.to_string()));
        }
    }

    /// Links the span to a span of another trace.
    pub fn link(&self, traceparent: &str) {
        if let Some(span) = &self.0 {
            span.add_link(context(traceparent).span().span_context().clone());
        }
    }
}

/// The pod that a span is about.
#[derive(Debug, Clone, Copy)]
pub struct PodName<'a> {
    /// The pod's namespace.
    pub namespace: &'a str,
    /// The pod's name.
    pub name: &'a str,
    /// The pod's uid.
    pub uid: &'a str,
}

impl<'a> PodName<'a> {
    /// The attributes of OpenTelemetry's semantic conventions for Kubernetes.
    #[must_use]
    pub fn attributes(self) -> [(&'static str, &'a str); 3] {
        [("k8s.namespace.name", self.namespace), ("k8s.pod.name", self.name), ("k8s.pod.uid", self.uid)]
    }
}

/// The attribute with the name of a node.
pub const NODE: &str = "k8s.node.name";
/// The attribute with the name of a container.
pub const CONTAINER: &str = "k8s.container.name";

/// The process that did the work of a [`PastSpan`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// This process.
    Own,
    /// A pod supervisor (shim). To stay small, it has no exporter. It reports its times to the agent, which sends the
    /// spans.
    Supervisor,
}

/// A span that has already ended. It may have started before this process did.
#[derive(Debug, Clone)]
pub struct PastSpan<'a> {
    /// The process that did the work.
    pub service: Service,
    /// The span's name.
    pub name: &'static str,
    /// The start time.
    pub began: SystemTime,
    /// The end time.
    pub ended: SystemTime,
    /// The span's attributes. Empty values are left out.
    pub attributes: &'a [(&'static str, &'a str)],
    /// The reason why the work failed. Empty if it succeeded.
    pub error: &'a str,
}

impl PastSpan<'_> {
    /// Sends the span as a child of `traceparent`. Returns the traceparent for the children of this span.
    pub fn send(&self, traceparent: &str) -> String {
        if traceparent.is_empty() {
            return String::new();
        }

        let tracer = match self.service {
            Service::Own => telemetry::tracer(),
            Service::Supervisor => telemetry::supervisor_tracer(),
        };
        let Some(tracer) = tracer else { return String::new() };
        let attributes = self.attributes.iter().filter(|(_, value)| !value.is_empty());
        let attributes = attributes.map(|(key, value)| KeyValue::new(*key, (*value).to_owned()));

        // The spans of the crate `tracing` always begin now, so this one goes directly to OpenTelemetry.
        let builder = tracer.span_builder(self.name).with_start_time(self.began).with_attributes(attributes);
        let mut span = builder.start_with_context(tracer, &context(traceparent));
        if !self.error.is_empty() {
            span.set_status(Status::error(self.error.to_owned()));
        }

        span.end_with_timestamp(self.ended);
        sampled(&Context::new().with_remote_span_context(span.span_context().clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn only_a_valid_and_sampled_traceparent_is_passed_on() {
        let good = format!("00-{TRACE}-00000000000000aa-01");
        for (caller, is_valid, kept) in [
            (good.clone(), true, good.as_str()),
            (format!(" {good}\n"), true, &good),
            (format!("07-{TRACE}-00000000000000aa-01-of a later version"), true, &good),
            (format!("00-{TRACE}-00000000000000aa-00"), true, ""),
            (format!("00-{TRACE}-0000000000000000-01"), false, ""),
            (good.to_uppercase(), false, ""),
            ("yesterday".to_owned(), false, ""),
            (String::new(), false, ""),
        ] {
            assert_eq!(
                (parse(&caller).is_some(), propagated_traceparent(&caller).as_str()),
                (is_valid, kept),
                "{caller:?}"
            );
            assert_eq!(trace_id(&caller).as_deref(), is_valid.then_some(TRACE), "{caller:?}");
        }
    }
}
