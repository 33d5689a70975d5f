//! The fields of a ReplicaSet that the controllers read.

use serde::Deserialize;

use crate::workload::Workload;

pub(crate) type ReplicaSet = Workload<Spec, Status>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// The API server always fills it in. A guess could delete pods.
    pub replicas: i64,
    pub min_ready_seconds: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub observed_generation: i64,
    pub replicas: i64,
    pub ready_replicas: i64,
    pub available_replicas: i64,
    pub terminating_replicas: i64,
}
