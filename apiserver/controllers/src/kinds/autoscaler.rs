//! The fields of a HorizontalPodAutoscaler and of its workload that the autoscaler reads.

use serde::Deserialize;

use crate::workload::Workload;

pub(crate) type Autoscaler = Workload<Spec>;
/// A workload of any kind that has the subresource `scale`.
pub(crate) type Scalable = Workload<ScaleSpec>;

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
    pub scale_target_ref: TargetRef,
    pub min_replicas: Option<i64>,
    /// A guess could delete pods.
    pub max_replicas: i64,
    #[serde(default)]
    pub metrics: Vec<Metric>,
    pub behavior: Option<Behavior>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TargetRef {
    pub kind: String,
    pub name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metric {
    pub r#type: Option<String>,
    pub resource: MetricSource,
    pub container_resource: MetricSource,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct MetricSource {
    pub name: String,
    pub container: Option<String>,
    pub target: MetricTarget,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct MetricTarget {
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
