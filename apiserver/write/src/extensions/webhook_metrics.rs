//! Counts and times admission webhook calls, with Kubernetes' metric names and labels.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use minipod_api_types::FailurePolicy;
use minipod_apiserver_http::notes;
use minipod_apiserver_policies::Webhook;
use minipod_component_base::metrics::Registry;

use super::webhook_response::AdmissionResponse;
use crate::request::Operation;

const DURATIONS_S: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
/// The metrics of a deleted webhook stay. Webhooks beyond this number share the empty name.
const MAX_NAMES: usize = 256;

pub(super) struct WebhookMetrics {
    registry: Arc<Registry>,
    names: Mutex<HashSet<String>>,
}

impl WebhookMetrics {
    pub fn new(registry: Arc<Registry>) -> WebhookMetrics {
        WebhookMetrics { registry, names: Mutex::default() }
    }

    /// Records a call. `response` is `None` if the call has failed.
    pub fn record(
        &self,
        webhook: &Webhook,
        operation: Operation,
        response: Option<&AdmissionResponse>,
        elapsed: Duration,
    ) {
        let name = ("name", self.label_of(&webhook.spec.name));
        let kind = ("type", if webhook.is_mutating { "admit" } else { "validating" });
        let operation = ("operation", operation.name());
        let fails_open = response.is_none() && webhook.spec.failure_policy == FailurePolicy::Ignore;
        let code = response.map_or(503, AdmissionResponse::code);
        let is_rejected = code != 200 && !fails_open;
        let rejected = ("rejected", if is_rejected { "true" } else { "false" });
        let code = code.to_string();
        let count = |metric, labels: &[(&str, &str)], help| self.registry.counter(metric, labels, help).increment();

        let labels = [("code", code.as_str()), name, operation, rejected, kind];
        count("apiserver_admission_webhook_request_total", &labels, "Calls of admission webhooks.");
        let metric = "apiserver_admission_webhook_admission_duration_seconds";
        let help = "The time of the calls of admission webhooks.";
        self.registry.histogram_with_bounds(metric, &labels[1..], help, DURATIONS_S).observe(elapsed);
        if fails_open {
            count("apiserver_admission_webhook_fail_open_count", &[name, kind], "Failed calls that were ignored.");
        } else if is_rejected {
            let error = ("error_type", if response.is_some() { "no_error" } else { "calling_webhook_error" });
            let labels = [error, name, operation, ("rejection_code", &code), kind];
            count("apiserver_admission_webhook_rejection_count", &labels, "Requests refused because of a webhook.");
        }
    }

    fn label_of<'a>(&self, name: &'a str) -> &'a str {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.contains(name) || (names.len() < MAX_NAMES && names.insert(name.to_owned())) { name } else { "" }
    }
}

/// Waits for webhooks, and records the time for the metrics of the client's request.
pub(super) async fn timed<T>(calls: impl Future<Output = T>) -> T {
    let begun = Instant::now();
    let result = calls.await;
    notes::add(|notes| notes.webhook_time += begun.elapsed());
    result
}
