//! The record of a release. It is an annotation of the Deployment, and the controller remembers nothing else.

use minipod_proto::{
    releases::{RECORD, ReleaseVerdict},
    v1::{ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

use crate::PlanContext;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RolloutRecord {
    /// The part that clients read.
    #[serde(flatten)]
    pub verdict: ReleaseVerdict,
    #[serde(default, skip_serializing_if = "RolloutProgress::is_empty")]
    pub progress: RolloutProgress,
}

/// The controller's own part of the record. Its size does not grow with the replicas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RolloutProgress {
    /// The start of the attempt, or of the way back.
    pub since_ms: i64,
    /// How many new pods have passed their watch.
    pub proved: i64,
    /// A hash of the ready pods, which changes when one of them restarts or is unready for a moment.
    pub ready_pods: String,
    /// When `ready_pods` has changed last. The watch counts from there.
    pub ready_since_ms: i64,
    /// Since when nothing moves because admission refuses a pod, or no node has room.
    pub blocked_since_ms: Option<i64>,
    /// Whether a pod waits for a user's files.
    pub awaits_upload: bool,
    /// The exits of a container that no longer count, because the release has recovered from them.
    pub forgiven_exits: i64,
    /// Whether all pods that have failed so far could not even start. Then the cause may lie outside of the release.
    pub could_not_start: bool,
    /// Why the stable revision does not start.
    pub stable_cause: String,
    /// How often the controller has begun this release again.
    pub retries: u32,
}

impl RolloutProgress {
    fn is_empty(&self) -> bool {
        *self == RolloutProgress::default()
    }

    /// Lets the times of a clock that was ahead begin again.
    pub fn correct_times(&mut self, context: &PlanContext) {
        for time_ms in [&mut self.since_ms, &mut self.ready_since_ms].into_iter().chain(&mut self.blocked_since_ms) {
            *time_ms = context.corrected(Time::from_unix_ms(*time_ms)).unix_ms();
        }
    }
}

impl RolloutRecord {
    pub fn of(deployment: &ObjectMeta) -> Option<RolloutRecord> {
        serde_json::from_str(deployment.annotations.get(RECORD)?).ok()
    }

    /// The record of a release that begins now.
    pub fn begin(set: String, stable: String, now: Time) -> RolloutRecord {
        RolloutRecord {
            verdict: ReleaseVerdict { set, stable, ..ReleaseVerdict::default() },
            progress: RolloutProgress { since_ms: now.unix_ms(), ..RolloutProgress::default() },
        }
    }

    pub fn to_annotation(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Whether the ReplicaSet with this name is the new one, and has not passed its watch.
    pub fn is_unverified(&self, set: &str) -> bool {
        set == self.verdict.set && set != self.verdict.stable
    }
}

/// The start of a watch or a deadline with a stored time. It begins again when the API server starts or its clock
/// jumps, because the nodes may not have reported what has happened meanwhile.
pub(super) fn timer_start(stored_ms: i64, context: &PlanContext) -> Time {
    Time::from_unix_ms(stored_ms.max(context.steady_since_ms))
}
