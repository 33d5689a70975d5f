//! The fields of a Deployment that the controllers read.

use serde::Deserialize;

use crate::workload::{RollingUpdate, Workload};

pub(crate) type Deployment = Workload<Spec, Status>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// The API server always fills it in. A guess could delete pods.
    pub replicas: i64,
    pub min_ready_seconds: Option<i64>,
    #[serde(default)]
    pub paused: bool,
    #[serde(default)]
    pub strategy: Strategy,
    #[serde(default)]
    pub revision_history_limit: i64,
    #[serde(default)]
    pub progress_deadline_seconds: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Strategy {
    pub r#type: StrategyType,
    pub rolling_update: Option<RollingUpdate>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum StrategyType {
    Recreate,
    #[default]
    #[serde(other)]
    RollingUpdate,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub observed_generation: i64,
    pub replicas: i64,
    pub updated_replicas: i64,
    pub ready_replicas: i64,
    pub available_replicas: i64,
}
