//! The fields of a HorizontalPodAutoscaler and of its workload that the autoscaler reads.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::workload::Workload;

pub(crate) type Autoscaler = Workload<Spec>;
/// A workload of any kind that has the subresource `scale`.
pub(crate) type Scalable = Workload<ScaleSpec, ScaleStatus>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ScaleStatus {
    pub replicas: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ScaleSpec {
    /// The API server always fills it in. A guess could delete pods.
    pub replicas: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    #[serde(default)]
    pub scale_target_ref: Reference,
    pub min_replicas: Option<i64>,
    /// A guess could delete pods.
    pub max_replicas: i64,
    #[serde(default)]
    pub metrics: Vec<Metric>,
    pub behavior: Option<Behavior>,
}

/// An object in the namespace of an autoscaler.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "the names are Kubernetes'")]
pub struct Reference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
}

impl Reference {
    /// The API group; empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metric {
    pub r#type: MetricType,
    resource: ResourceSource,
    container_resource: ResourceSource,
    pods: AdapterSource,
    object: AdapterSource,
    external: AdapterSource,
}

/// The field of a [`Metric`] that its type selects.
pub(crate) enum Source<'a> {
    Resource(&'a ResourceSource),
    Adapter(&'a AdapterSource),
}

impl Metric {
    pub fn source(&self) -> Source<'_> {
        match self.r#type {
            MetricType::Resource => Source::Resource(&self.resource),
            MetricType::ContainerResource => Source::Resource(&self.container_resource),
            MetricType::Pods => Source::Adapter(&self.pods),
            MetricType::Object => Source::Adapter(&self.object),
            MetricType::External => Source::Adapter(&self.external),
        }
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.source() {
            Source::Resource(source) => write!(f, "{:.200} resource", source.name),
            Source::Adapter(source) => write!(f, "{} metric {:.200}", self.r#type.field(), source.metric.name),
        }
    }
}

#[derive(Clone, Copy, Default, Deserialize, Serialize, PartialEq)]
pub(crate) enum MetricType {
    ContainerResource,
    Pods,
    Object,
    External,
    #[default]
    #[serde(other)]
    Resource,
}

impl MetricType {
    /// The field that describes a metric of this type, in the spec and in the status.
    pub fn field(self) -> &'static str {
        match self {
            MetricType::Resource => "resource",
            MetricType::ContainerResource => "containerResource",
            MetricType::Pods => "pods",
            MetricType::Object => "object",
            MetricType::External => "external",
        }
    }

    /// The reason of the condition and the event for a metric without a value.
    pub fn failure(self) -> &'static str {
        match self {
            MetricType::Resource => "FailedGetResourceMetric",
            MetricType::ContainerResource => "FailedGetContainerResourceMetric",
            MetricType::Pods => "FailedGetPodsMetric",
            MetricType::Object => "FailedGetObjectMetric",
            MetricType::External => "FailedGetExternalMetric",
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct AdapterSource {
    pub metric: MetricIdentifier,
    pub described_object: Reference,
    pub target: MetricTarget,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct MetricIdentifier {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<Json>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ResourceSource {
    pub name: String,
    pub container: Option<String>,
    pub target: MetricTarget,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct MetricTarget {
    pub r#type: String,
    pub value: String,
    pub average_utilization: Option<f64>,
    pub average_value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Behavior {
    pub scale_up: Rules,
    pub scale_down: Rules,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rules {
    pub stabilization_window_seconds: Option<i64>,
    pub select_policy: SelectPolicy,
    pub policies: Vec<Policy>,
    pub tolerance: String,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum SelectPolicy {
    Disabled,
    Min,
    #[default]
    #[serde(other)]
    Max,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Policy {
    pub r#type: PolicyType,
    pub value: i64,
    pub period_seconds: i64,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum PolicyType {
    Pods,
    #[default]
    #[serde(other)]
    Percent,
}
