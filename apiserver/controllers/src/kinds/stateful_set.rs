//! The fields of a StatefulSet that the controllers read.

use minipod_proto::v1::LabelSelector;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::workload::{UpdateStrategy, Workload};

pub(crate) type StatefulSet = Workload<Spec, Status>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// The API server always fills it in. A guess could delete pods.
    pub replicas: i64,
    #[serde(default)]
    pub min_ready_seconds: i64,
    #[serde(default)]
    pub revision_history_limit: i64,
    #[serde(default)]
    pub selector: LabelSelector,
    #[serde(default)]
    pub service_name: String,
    #[serde(default)]
    pub ordinals: Ordinals,
    #[serde(default)]
    pub pod_management_policy: PodManagementPolicy,
    #[serde(default)]
    pub update_strategy: UpdateStrategy<RollingUpdate>,
    #[serde(default)]
    pub volume_claim_templates: Vec<Json>,
    #[serde(default)]
    pub persistent_volume_claim_retention_policy: RetentionPolicy,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Ordinals {
    pub start: i64,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum PodManagementPolicy {
    Parallel,
    #[default]
    #[serde(other)]
    OrderedReady,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RollingUpdate {
    pub partition: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RetentionPolicy {
    pub when_deleted: Retention,
    pub when_scaled: Retention,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum Retention {
    Delete,
    #[default]
    #[serde(other)]
    Retain,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub current_revision: String,
    pub update_revision: String,
}
