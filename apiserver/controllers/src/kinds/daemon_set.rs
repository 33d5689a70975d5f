//! The fields of a DaemonSet that the controllers read.

use serde::Deserialize;

use crate::workload::{RollingUpdate, UpdateStrategy, Workload};

pub(crate) type DaemonSet = Workload<Spec>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub min_ready_seconds: i64,
    pub revision_history_limit: i64,
    pub update_strategy: UpdateStrategy<RollingUpdate>,
}
