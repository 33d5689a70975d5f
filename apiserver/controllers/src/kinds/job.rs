//! The fields of a Job that the controllers read.

use minipod_proto::v1::Time;
use serde::Deserialize;

use crate::workload::{Workload, lenient_time};

pub(crate) type Job = Workload<Spec, Status>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub parallelism: i64,
    pub completions: Option<i64>,
    pub completion_mode: CompletionMode,
    pub suspend: bool,
    pub managed_by: String,
    pub backoff_limit: i64,
    pub backoff_limit_per_index: Option<i64>,
    pub max_failed_indexes: Option<i64>,
    pub active_deadline_seconds: Option<i64>,
    pub ttl_seconds_after_finished: Option<i64>,
    pub pod_replacement_policy: PodReplacementPolicy,
    pub pod_failure_policy: PodFailurePolicy,
    pub success_policy: SuccessPolicy,
}

impl Spec {
    pub fn is_indexed(&self) -> bool {
        self.completion_mode == CompletionMode::Indexed
    }

    /// The number of indexes of an indexed Job.
    pub fn index_count(&self) -> i64 {
        self.completions.unwrap_or(0)
    }
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum CompletionMode {
    Indexed,
    #[default]
    #[serde(other)]
    NonIndexed,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum PodReplacementPolicy {
    Failed,
    #[default]
    #[serde(other)]
    TerminatingOrFailed,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodFailurePolicy {
    pub rules: Vec<FailureRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct FailureRule {
    pub action: Action,
    pub on_exit_codes: Option<OnExitCodes>,
    pub on_pod_conditions: Vec<OnPodCondition>,
}

/// The consequence of a failed pod.
#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum Action {
    Ignore,
    FailIndex,
    FailJob,
    #[default]
    #[serde(other)]
    Count,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct OnExitCodes {
    pub container_name: Option<String>,
    pub operator: Operator,
    pub values: Vec<i64>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum Operator {
    In,
    #[default]
    #[serde(other)]
    NotIn,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct OnPodCondition {
    pub r#type: String,
    pub status: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SuccessPolicy {
    pub rules: Vec<SuccessRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SuccessRule {
    pub succeeded_indexes: Option<String>,
    pub succeeded_count: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    #[serde(deserialize_with = "lenient_time")]
    pub start_time: Option<Time>,
    #[serde(deserialize_with = "lenient_time")]
    pub completion_time: Option<Time>,
    pub succeeded: i64,
    pub failed: i64,
    pub completed_indexes: String,
    pub failed_indexes: String,
    pub uncounted_terminated_pods: UncountedPods,
    pub conditions: Vec<Condition>,
}

/// The uids of the pods that have ended and are not yet in the counters.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct UncountedPods {
    pub succeeded: Vec<String>,
    pub failed: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition {
    pub r#type: String,
    pub status: String,
    #[serde(deserialize_with = "lenient_time")]
    pub last_transition_time: Option<Time>,
}
