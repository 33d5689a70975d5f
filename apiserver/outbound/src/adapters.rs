//! Reads metrics for HorizontalPodAutoscalers from *adapters*: the aggregated API servers for custom and external
//! metrics.

use std::time::Duration;

use minipod_apiserver_write::extensions::Extensions;
use minipod_decisions::autoscaler::{MetricQuery, MetricSubject, Reference, Sample};
use minipod_identity::User;
use minipod_proto::{Kind, names, quantity::Quantity};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value as Json;
use tokio::sync::Semaphore;
use tonic::{
    body::Body,
    codegen::http::{Request, header},
};

use crate::{Outbound, aggregated::AggregatedServer, dial};

/// Timeout for one metric, including queueing. It is shorter than the autoscalers' sync period.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of in-flight requests to one adapter: an eighth of a node's per-tenant connection limit.
const REQUESTS_AT_ONCE: usize = 64;
/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A metrics API. Each has its own limit, so that a hanging adapter does not delay the other one.
struct Api {
    group: &'static str,
    /// The preferred version comes first.
    versions: &'static [&'static str],
    permits: Semaphore,
}

pub(crate) struct Adapters {
    custom: Api,
    external: Api,
}

impl Default for Adapters {
    fn default() -> Adapters {
        let api = |group, versions: &'static [&'static str]| Api {
            group,
            versions,
            permits: Semaphore::new(REQUESTS_AT_ONCE),
        };
        Adapters {
            custom: api("custom.metrics.k8s.io", &["v1beta2", "v1beta1"]),
            external: api("external.metrics.k8s.io", &["v1beta1"]),
        }
    }
}

/// The fields common to all these APIs' lists, plus the message of an error `Status`.
#[derive(Deserialize)]
struct MetricsResponse {
    items: Option<Vec<Item>>,
    message: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    described_object: Option<Reference>,
    /// A quantity, as a string or a number.
    value: Json,
}

impl Item {
    fn sample(self) -> Result<Sample, String> {
        let text = self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned);
        let value: Quantity = text.parse().map_err(|_| format!("found the value {text:.64}: want a quantity"))?;
        Ok(Sample { object: self.described_object.unwrap_or_default().name, milli: value.milli_value_ceil() })
    }
}

impl Outbound {
    /// The current values of a metric in a namespace.
    ///
    /// # Errors
    /// The message for the autoscaler's condition, when there is no adapter, or it gives no valid response in time.
    pub async fn read_metric(
        &self,
        extensions: &Extensions,
        namespace: &str,
        query: &MetricQuery,
    ) -> Result<Vec<Sample>, String> {
        let api =
            if query.subject == MetricSubject::External { &self.adapters.external } else { &self.adapters.custom };
        let server = self.adapter(api)?;
        let path = format!("/apis/{}/namespaces/{namespace}/{}", server.api_version, path_of(extensions, query)?);
        let fetch = async {
            let _permit = api.permits.acquire().await;
            self.fetch_samples(&server, &path).await
        };

        let late = |_| Err(format!("no response within {} s", TIMEOUT.as_secs()));
        let samples = tokio::time::timeout(TIMEOUT, fetch).await.unwrap_or_else(late);
        samples.map_err(|why| format!("unable to fetch metrics from {}: {why}", server.api_version))
    }

    /// The adapter for the first available API version, or else for the first version that has an APIService.
    fn adapter(&self, api: &Api) -> Result<AggregatedServer, String> {
        let answering = self.served_resources();
        let servers = api.versions.iter().filter_map(|version| self.server_of(api.group, version));
        servers.min_by_key(|server| !answering.contains_key(&server.api_version)).ok_or_else(|| {
            format!("no APIService serves {}: install an adapter, such as KEDA or prometheus-adapter", api.group)
        })
    }

    async fn fetch_samples(&self, server: &AggregatedServer, path: &str) -> Result<Vec<Sample>, String> {
        // The adapters' Helm charts bind their roles to this ServiceAccount, which Kubernetes' HPA controller uses.
        let user = User::service_account("kube-system", "horizontal-pod-autoscaler");
        let request = Request::get(path).header(header::ACCEPT, "application/json").body(Body::empty());
        let response = self.forward(server, &user, request.map_err(|error| error.to_string())?).await;
        let response = response.map_err(|error| error.to_string())?;
        let status = response.status();
        let response = serde_json::from_slice::<MetricsResponse>(
            &dial::read_body(response).await.map_err(|error| error.to_string())?,
        );
        if !status.is_success() {
            let message =
                response.ok().and_then(|response| response.message).map(|message| format!(": {message:.500}"));
            return Err(format!("it answers with {status}{}", message.unwrap_or_default()));
        }

        let response =
            response.map_err(|error| format!("its response is no list of metrics: {:.200}", error.to_string()))?;
        response.items.into_iter().flatten().map(Item::sample).collect()
    }
}

/// The part of a metric's URL after the namespace.
fn path_of(extensions: &Extensions, query: &MetricQuery) -> Result<String, String> {
    let metric = segment(&query.metric)?;
    let (path, labels, metric_labels) = match &query.subject {
        MetricSubject::External => (metric, &*query.selector, ""),
        MetricSubject::Pods(selector) => (format!("pods/*/{metric}"), &**selector, &*query.selector),
        // An autoscaler gets the metrics of its own namespace, whichever name it asks for.
        MetricSubject::Object(object) if object.kind == "Namespace" && object.group().is_empty() => {
            (format!("metrics/{metric}"), "", &*query.selector)
        }
        MetricSubject::Object(object) => {
            let resource = segment(&resource_name(extensions, object)?)?;
            (format!("{resource}/{}/{metric}", segment(&object.name)?), "", &*query.selector)
        }
    };
    let parameters: Vec<String> = [("labelSelector", labels), ("metricLabelSelector", metric_labels)]
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)))
        .collect();
    Ok(if parameters.is_empty() { path } else { format!("{path}?{}", parameters.join("&")) })
}

/// The plural of an object's kind with its group, such as `ingresses.networking.k8s.io`.
fn resource_name(extensions: &Extensions, object: &Reference) -> Result<String, String> {
    let group = object.group();
    let built_in = Kind::from_name(&object.kind).filter(|kind| kind.group() == group);
    match built_in.map(Kind::plural) {
        Some(plural) if group.is_empty() => Ok(plural.to_owned()),
        Some(plural) => Ok(format!("{plural}.{group}")),
        None => extensions.custom_kind(object).map(|version| version.name()),
    }
}

/// Encodes a name as one path segment. A stored name such as `..` would otherwise escape the namespace.
fn segment(name: &str) -> Result<String, String> {
    names::path_segment(name).map_err(|wanted| format!("found the name {name:?}: {wanted}"))?;
    Ok(utf8_percent_encode(name, ESCAPED).to_string())
}
