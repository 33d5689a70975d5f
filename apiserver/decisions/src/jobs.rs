//! Reads the result of a Job.

use minipod_api_types::{JobCondition, JobStatus};
use minipod_proto::v1::Time;

/// Each pair has two condition types. The first announces the Job's result. The second follows when all pods of the Job
/// have stopped.
pub const SUCCESS: (&str, &str) = ("SuccessCriteriaMet", "Complete");
/// See [`SUCCESS`].
pub const FAILURE: (&str, &str) = ("FailureTarget", "Failed");

/// Whether a Job has succeeded, and when it finished. `None` if it has not finished yet.
pub fn outcome(status: &JobStatus) -> Option<(bool, Time)> {
    let is_final =
        |condition: &&JobCondition| [SUCCESS.1, FAILURE.1].contains(&&*condition.r#type) && condition.status == "True";
    let last = status.conditions.iter().find(is_final)?;
    Some((last.r#type == SUCCESS.1, last.last_transition_time.unwrap_or_default()))
}
