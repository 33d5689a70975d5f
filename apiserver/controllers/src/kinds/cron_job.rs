//! The fields of a CronJob that the controllers read.

use minipod_proto::v1::Time;
use serde::Deserialize;

use crate::workload::{Workload, lenient_time};

pub(crate) type CronJob = Workload<Spec, Status>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub suspend: bool,
    pub starting_deadline_seconds: Option<i64>,
    pub concurrency_policy: ConcurrencyPolicy,
    pub successful_jobs_history_limit: i64,
    pub failed_jobs_history_limit: i64,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum ConcurrencyPolicy {
    Forbid,
    Replace,
    #[default]
    #[serde(other)]
    Allow,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub active: Vec<ActiveJob>,
    #[serde(deserialize_with = "lenient_time")]
    pub last_schedule_time: Option<Time>,
    #[serde(deserialize_with = "lenient_time")]
    pub last_successful_time: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ActiveJob {
    pub name: String,
}

/// The fields of the spec that give the times. Validation reads them from a spec that may be invalid.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Timing {
    pub schedule: String,
    pub time_zone: String,
}
