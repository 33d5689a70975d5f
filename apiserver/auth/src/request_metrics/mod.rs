//! Counts and times API requests, with the metric names, labels and buckets of Kubernetes' API server.
//!
//! A caller can write any resource into a URL. So a name becomes a label only if it is that of a built-in kind, or
//! after a request for it has succeeded.

mod labels;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock, PoisonError, RwLock},
    time::{Duration, Instant},
};

use http_body_util::BodyExt;
use labels::Labels;
use minipod_apiserver_http::{HttpResponse, ResourceRequest, response::code_and_reason};
use minipod_component_base::metrics::{Counter, Gauge, Histogram, Registry};
use minipod_proto::Kind;
use tonic::{Code, body::Body, codegen::http::request::Parts};

use crate::{Peer, PeerCredentials, is_grpc};

/// Common alerting rules rely on the 1, 5 and 30 s buckets.
const DURATIONS_S: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0,
    45.0, 60.0,
];
/// Buckets for certificate lifetimes: 0, then half an hour up to 360 days.
const LIFETIMES_S: &[f64] = &[
    0.0, 1800.0, 3600.0, 7200.0, 21600.0, 43200.0, 86400.0, 172800.0, 345600.0, 604800.0, 2592000.0, 7776000.0,
    15552000.0, 31104000.0,
];
/// Once there are this many label sets, new ones omit the resource. A set uses about 1 KiB, and up to 51 lines of
/// output.
const MAX_SERIES: usize = 2_000;
/// Longer than the combined group, version and resource of any valid CRD.
const MAX_TARGET_BYTES: usize = 400;
/// Kubernetes' status code for a request that was aborted without a response.
const TERMINATED: u16 = 504;

pub(super) struct RequestMetrics {
    registry: Arc<Registry>,
    known: RwLock<KnownSeries>,
    reading: Arc<Gauge>,
    mutating: Arc<Gauge>,
    certificates: Arc<Histogram>,
}

#[derive(Default)]
struct KnownSeries {
    /// Keyed by labels and HTTP status code.
    series: HashMap<(Labels, u16), Arc<Series>>,
    targets: HashSet<String>,
}

impl KnownSeries {
    fn may_name(&self, labels: &Labels, code: u16) -> bool {
        let [group, version, resource, subresource] = labels.parts();
        let is_meant = |kind: Kind| {
            kind.plural() == resource && kind.group() == group && kind.api_version().rsplit('/').next() == Some(version)
        };
        let is_built_in = || subresource.is_empty() && Kind::ALL.into_iter().any(is_meant);
        let exists = code < 400 || self.targets.contains(&labels.target) || is_built_in();
        exists && self.series.len() < MAX_SERIES && labels.target.len() <= MAX_TARGET_BYTES
    }
}

/// The metrics of one label set. The optional ones are registered on their first observation.
struct Series {
    labels: Labels,
    total: Arc<Counter>,
    /// With and without the time spent in webhooks.
    durations: OnceLock<[Arc<Histogram>; 2]>,
}

impl RequestMetrics {
    pub fn new(registry: Arc<Registry>) -> RequestMetrics {
        let [reading, mutating] = ["readOnly", "mutating"].map(|kind| {
            let help = "Requests that wait for their response, without watches and streams.";
            registry.gauge("apiserver_current_inflight_requests", &[("request_kind", kind)], help)
        });
        let name = "apiserver_client_certificate_expiration_seconds";
        let help = "The remaining life of the client's certificate, for each request that has one.";
        let certificates = registry.histogram_with_bounds(name, &[], help, LIFETIMES_S);
        RequestMetrics { registry, known: RwLock::default(), reading, mutating, certificates }
    }

    /// Starts observing a request that arrived at `begun`.
    pub fn observe(&self, head: &Parts, call: Option<&ResourceRequest>, begun: Instant) -> Observation<'_> {
        if let Some(Peer { credentials: PeerCredentials::Certificate(certificate), .. }) = head.extensions.get() {
            self.certificates.observe(certificate.not_after.duration_since(minipod_clock::now()).unwrap_or_default());
        }

        let labels = match is_grpc(&head.headers) {
            true => Labels::of_grpc(head.uri.path()),
            false => Some(Labels::of_http(head, call)),
        };

        let gauge = |it: &Labels| if matches!(it.verb, "GET" | "LIST") { &self.reading } else { &self.mutating };
        let in_flight = labels.as_ref().filter(|it| !it.is_long).map(|it| GaugeGuard::new(Arc::clone(gauge(it))));
        Observation { metrics: self, labels, begun, webhook_time: Duration::ZERO, _in_flight: in_flight }
    }

    fn series(&self, labels: Labels, code: u16) -> Arc<Series> {
        let mut key = (labels, code);
        if let Some(series) = self.known.read().unwrap_or_else(PoisonError::into_inner).series.get(&key) {
            return Arc::clone(series);
        }

        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        if known.may_name(&key.0, code) {
            known.targets.insert(key.0.target.clone());
        } else {
            key.0.target = String::new();
        }

        Arc::clone(known.series.entry(key).or_insert_with_key(|(labels, code)| {
            let code = code.to_string();
            let pairs = labels.pairs(&[("code", &code), dry_run(labels)]);
            let total = self.registry.counter("apiserver_request_total", &pairs, "Requests, by their response's code.");
            Arc::new(Series { labels: labels.clone(), total, durations: OnceLock::new() })
        }))
    }

    fn durations(&self, labels: &Labels) -> [Arc<Histogram>; 2] {
        let whole = self.registry.histogram_with_bounds(
            "apiserver_request_duration_seconds",
            &labels.pairs(&[dry_run(labels)]),
            "The time until the response begins, without watches and streams.",
            DURATIONS_S,
        );

        let own = self.registry.histogram_with_bounds(
            "apiserver_request_sli_duration_seconds",
            &labels.pairs(&[]),
            "The same time without the time of admission webhooks.",
            &DURATIONS_S[2..],
        );
        [whole, own]
    }
}

fn dry_run(labels: &Labels) -> (&'static str, &'static str) {
    ("dry_run", if labels.is_dry_run { "All" } else { "" })
}

/// Keeps a gauge incremented until dropped.
struct GaugeGuard(Arc<Gauge>);

impl GaugeGuard {
    fn new(gauge: Arc<Gauge>) -> GaugeGuard {
        gauge.add(1);
        GaugeGuard(gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}

/// An in-flight request. It is dropped without a response if the caller gives up.
pub(super) struct Observation<'a> {
    metrics: &'a RequestMetrics,
    /// `None` if the request has already been recorded, or is exempt from metrics.
    labels: Option<Labels>,
    begun: Instant,
    pub webhook_time: Duration,
    _in_flight: Option<GaugeGuard>,
}

impl Observation<'_> {
    /// Records the response. A watch or a log counts as open until its body is dropped.
    pub fn finish(mut self, response: HttpResponse) -> HttpResponse {
        let of_grpc =
            response.headers().get("grpc-status").map(|it| code_and_reason(Code::from_bytes(it.as_bytes())).0);
        let code = of_grpc.unwrap_or(response.status().as_u16());
        let Some(series) = self.record(code).filter(|it| it.labels.is_long && code == 200) else { return response };
        let help = "Open watches, logs and answers of the subresource proxy.";
        let open = GaugeGuard::new(self.metrics.registry.gauge(
            "apiserver_longrunning_requests",
            &series.labels.pairs(&[]),
            help,
        ));
        response.map(|body| {
            Body::new(body.map_err(move |error| {
                let _owned_by_the_body = &open;
                error
            }))
        })
    }

    fn record(&mut self, code: u16) -> Option<Arc<Series>> {
        let series = self.metrics.series(self.labels.take()?, code);
        series.total.increment();
        if !series.labels.is_long {
            let elapsed = self.begun.elapsed();
            let [whole, own] = series.durations.get_or_init(|| self.metrics.durations(&series.labels));
            whole.observe(elapsed);
            own.observe(elapsed.saturating_sub(self.webhook_time));
        }
        Some(series)
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        if let Some(series) = self.record(TERMINATED) {
            let code = TERMINATED.to_string();
            let pairs = series.labels.pairs(&[("code", &code)]);
            let help = "Requests whose caller has given up before the response.";
            self.metrics.registry.counter("apiserver_request_terminations_total", &pairs, help).increment();
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_apiserver_http::response;
    use tonic::codegen::http::Request;

    use super::*;

    fn begin<'a>(metrics: &'a RequestMetrics, path: &str) -> Observation<'a> {
        let (head, ()) = Request::get(path).body(()).expect("a request").into_parts();
        metrics.observe(&head, ResourceRequest::parse(&head.method, &head.uri).as_ref(), Instant::now())
    }

    fn values(metrics: &RequestMetrics, name: &str) -> Vec<f64> {
        let value = |line: &str| line.strip_prefix(name)?.rsplit(' ').next()?.parse().ok();
        metrics.registry.render().lines().filter_map(value).collect()
    }

    #[test]
    fn callers_cannot_cause_unbounded_label_cardinality() {
        for (code, want) in [(404, 1), (200, MAX_SERIES + 1)] {
            let metrics = RequestMetrics::new(Arc::default());
            for number in 0..MAX_SERIES + 9 {
                begin(&metrics, &format!("/apis/example.com/v1/a{number}?watch=1")).finish(response::text(code, ""));
            }
            let totals = values(&metrics, "apiserver_request_total");
            assert_eq!((totals.len(), totals.iter().sum::<f64>() as usize), (want, MAX_SERIES + 9));
        }
    }

    #[test]
    fn a_request_counts_as_open_until_its_end() {
        let metrics = RequestMetrics::new(Arc::default());
        let names = ["current_inflight_requests", "longrunning_requests", "request_terminations_total"];
        let sums = || names.map(|name| values(&metrics, &format!("apiserver_{name}")).iter().sum::<f64>());
        let list = begin(&metrics, "/api/v1/pods");
        let watch = begin(&metrics, "/api/v1/pods?watch=1").finish(response::text(200, "events"));
        assert_eq!(sums(), [1.0, 1.0, 0.0]);
        drop((list, watch));
        assert_eq!(sums(), [0.0, 0.0, 1.0]);
    }
}
