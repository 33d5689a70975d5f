//! Renders the ingress proxy's metrics in the Prometheus text format.

use minipod_component_base::exposition::{self, Exposition, SeriesLabels, cumulative};

use super::stats::{BOUNDS_US, Registry};
use crate::table::Table;

/// The labels for `NAMESPACE/NAME`. `kind` supplies the name of the second label.
fn labels(kind: &str, key: &str) -> SeriesLabels {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    // A Gateway API route is identified as `NAMESPACE/KIND/NAME`.
    let kind = if name.contains('/') { "route" } else { kind };
    exposition::labels(&[("namespace", namespace), (kind, name)])
}

/// All metrics. An Ingress has no series until its first request. Requests without a route have empty labels.
pub fn render(registry: &Registry, table: &Table, connections: usize, lost_lines: u64) -> String {
    let all = registry.all().into_iter().map(|stats| (labels("ingress", stats.source()), stats.counters()));
    let all: Vec<_> = all.filter(|(_, counters)| counters.requests > 0).collect();
    let mut page = Exposition::default();

    let help = "Requests, by the class of the response's status.";
    let mut requests = page.counter("minipod_gateway_requests_total", help).always_shown();
    for (labels, counters) in &all {
        for (class, count) in ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(counters.by_class) {
            requests.sample(&labels.and(&[("code", class)]), count);
        }
    }
    let help = "The time from the head of a request to the head of its response.";
    let mut durations = page.histogram("minipod_gateway_request_duration_seconds", help).always_shown();
    let seconds = |microseconds: u64| microseconds as f64 / 1e6;
    for (labels, counters) in &all {
        let buckets = BOUNDS_US.into_iter().map(seconds).zip(cumulative(counters.by_duration));
        durations.buckets(labels, buckets, counters.requests, seconds(counters.sum_us));
    }
    let help = "gRPC calls that have ended with a server error.";
    page.counter("minipod_gateway_grpc_errors_total", help)
        .each(&all, |counters| (counters.grpc_errors > 0).then_some(counters.grpc_errors));
    let help = "Attempts to reach an endpoint after a request's first.";
    page.counter("minipod_gateway_retries_total", help).always_shown().each(&all, |counters| Some(counters.retries));
    page.gauge("minipod_gateway_open_connections", "Open connections of clients.").only(connections as u64);
    let help = "Requests that the agent has not fetched in time.";
    page.counter("minipod_gateway_lost_log_lines_total", help).only(lost_lines);

    let unreadable = table.sites.values().filter(|site| site.row.is_none()).count() as u64;
    page.gauge("minipod_gateway_unreadable_sites", "Hosts whose routes the gateway cannot read.").only(unreadable);
    let help = "The end of a certificate's validity, in seconds since 1970.";
    let mut expiries = page.gauge("minipod_gateway_certificate_expiry_timestamp_seconds", help).always_shown();
    for (secret, certificate) in &table.certificates {
        if let Some(not_after) = certificate.row.as_ref().and_then(|certificate| certificate.not_after) {
            expiries.sample(&labels("secret", secret), not_after);
        }
    }
    page.finish()
}
