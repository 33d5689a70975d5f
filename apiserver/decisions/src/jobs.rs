//! Reads the result of a Job.

use minipod_api_types::{Job, JobCondition, JobStatus, SharedObject};
use minipod_proto::{Kind, templates, v1::Time};

/// The two condition types that report one result of a Job.
pub struct ResultConditions {
    /// Set as soon as the result is decided.
    pub interim: &'static str,
    /// Set when all pods of the Job have stopped.
    pub terminal: &'static str,
}

/// The conditions of a Job that succeeds.
pub const SUCCESS: ResultConditions = ResultConditions { interim: "SuccessCriteriaMet", terminal: "Complete" };
/// The conditions of a Job that fails.
pub const FAILURE: ResultConditions = ResultConditions { interim: "FailureTarget", terminal: "Failed" };

/// Whether a Job has succeeded, and when it finished. `None` if it has not finished yet.
pub fn outcome(status: &JobStatus) -> Option<(bool, Time)> {
    let is_final = |condition: &&JobCondition| {
        [SUCCESS.terminal, FAILURE.terminal].contains(&&*condition.r#type) && condition.status == "True"
    };
    let last = status.conditions.iter().find(is_final)?;
    Some((last.r#type == SUCCESS.terminal, last.last_transition_time.unwrap_or_default()))
}

/// Like [`templates::is_current`], but also true for an unfinished Job that no other workload stands for.
pub fn may_create_pods(workload: &SharedObject) -> bool {
    if workload.kind_of() != Some(Kind::Job) {
        return templates::is_current(workload);
    }

    let meta = workload.meta();
    meta.deletion_timestamp.is_none()
        && meta.controller().is_none()
        && workload.content::<Job>().is_some_and(|job| outcome(&job.status).is_none())
}
