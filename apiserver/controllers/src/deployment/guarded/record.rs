//! The persisted state of a guarded rollout (`release` in the API), which returns to the last good (*stable*)
//! ReplicaSet unless each new pod stays healthy for an observation period. The state is stored in an annotation on the
//! Deployment, and the controller keeps no other state.

use minipod_proto::{
    annotation_record::AnnotationRecord,
    guarded_rollouts::{GuardVerdict, RECORD, RolloutPhase},
    v1::Time,
};
use serde::{Deserialize, Serialize};

use super::{unproved_periods::UnprovedPeriods, unstarted::UnstartedPods};
use crate::PlanContext;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RolloutRecord {
    /// The part that clients read.
    #[serde(flatten)]
    pub verdict: GuardVerdict,
    #[serde(default, skip_serializing_if = "is_default")]
    pub progress: RolloutProgress,
    /// `None` if a revision other than the stable one may have written to the volumes, or if there are none. It outlives
    /// a rollout that does not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unstarted: Option<UnstartedPods>,
    /// Whether a pod of the stable revision was running when it was to be replaced by pods that may stay exited. It
    /// outlives a rollout that does not succeed.
    #[serde(default, rename = "replacesRunning", skip_serializing_if = "is_default")]
    pub replaces_running: bool,
    /// Whether the rollout is an undo to a revision that has served, whose pods need no observation period.
    #[serde(default, rename = "skipsObservation", skip_serializing_if = "is_default")]
    pub skips_observation: bool,
    /// It outlives every rollout.
    #[serde(default, rename = "unprovedPeriods", skip_serializing_if = "is_default")]
    pub unproved_periods: UnprovedPeriods,
}

/// The controller's own part of the record. Its size does not grow with the replicas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RolloutProgress {
    /// When the attempt or the rollback started.
    pub since_ms: i64,
    /// How many new pods are verified, meaning that they passed their observation period.
    pub proved: i64,
    /// A hash of the ready pods, which changes when one of them restarts or is unready for a moment.
    pub ready_pods: String,
    /// When `ready_pods` last changed. The observation period starts then.
    pub ready_since_ms: i64,
    /// Since when the rollout has been blocked because admission rejects a pod or no node has capacity.
    pub blocked_since_ms: Option<i64>,
    /// Whether a pod is waiting for a user to upload files.
    pub awaits_upload: bool,
    /// The number of container exits that are disregarded, because the rollout has recovered from them.
    pub forgiven_exits: i64,
    /// Whether all pods that have failed so far could not even start. Then the cause may be unrelated to the rollout.
    pub could_not_start: bool,
    /// Why the stable revision does not start.
    pub stable_cause: String,
    /// Whether no pod may be replaced yet, because the nodes may lack the images.
    #[serde(skip_serializing_if = "is_default")]
    pub needs_pull: bool,
    /// The nodes that new pods should prefer because they have the images. Their number is limited.
    #[serde(skip_serializing_if = "is_default")]
    pub pulled_on: Vec<String>,
    /// Whether the rollback waits for the proof that no pod of the failed revision has started.
    #[serde(skip_serializing_if = "is_default")]
    pub awaits_final_statuses: bool,
    /// Whether the cause of the failure can pass by itself.
    #[serde(skip_serializing_if = "is_default")]
    pub is_transient: bool,
    /// Whether enough requests at the gateways have shown that the new pods work.
    #[serde(skip_serializing_if = "is_default")]
    pub has_served_well: bool,
    /// The delay that a registry has asked for.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_after_s: u32,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl RolloutProgress {
    /// Resets timestamps that were written while the clock was ahead.
    pub fn correct_times(&mut self, context: &PlanContext) {
        for time_ms in [&mut self.since_ms, &mut self.ready_since_ms].into_iter().chain(&mut self.blocked_since_ms) {
            *time_ms = context.corrected(Time::from_unix_ms(*time_ms)).unix_ms();
        }
    }
}

impl AnnotationRecord for RolloutRecord {
    const KEY: &'static str = RECORD;
}

impl RolloutRecord {
    /// The record of a rollout that begins now.
    pub fn begin(set: String, stable: String, now: Time) -> RolloutRecord {
        let needs_pull = set != stable;
        RolloutRecord {
            verdict: GuardVerdict { set, stable, ..GuardVerdict::default() },
            progress: RolloutProgress { since_ms: now.unix_ms(), needs_pull, ..RolloutProgress::default() },
            unstarted: None,
            replaces_running: false,
            skips_observation: false,
            unproved_periods: UnprovedPeriods::default(),
        }
    }

    /// Begins the rollout of `set`, and keeps what is known about earlier ones.
    pub fn switch_to(&mut self, set: String, now: Time) {
        self.give_up_attempt();
        let unproved_periods = std::mem::take(&mut self.unproved_periods);
        let unstarted = self.unstarted.take();
        let begun = RolloutRecord::begin(set, self.verdict.stable.clone(), now);
        *self = RolloutRecord { unstarted, unproved_periods, replaces_running: self.replaces_running, ..begun };
    }

    /// Call this when the attempt in progress fails or is superseded.
    pub fn give_up_attempt(&mut self) {
        let has_had_ready_pods = self.progress.ready_since_ms > 0;
        if self.verdict.phase == RolloutPhase::Watching && self.is_unverified(&self.verdict.set) && has_had_ready_pods {
            self.unproved_periods.begin(self.progress.since_ms);
        }
    }

    /// Begins another attempt of a failed rollout.
    pub fn retry(&mut self, now: Time) {
        let retries = self.verdict.retries + 1;
        self.switch_to(self.verdict.set.clone(), now);
        self.verdict.retries = retries;
    }

    /// Whether the stable revision is the wanted one, and has replaced all others.
    pub fn is_settled(&self) -> bool {
        self.verdict.phase == RolloutPhase::Released && self.verdict.set == self.verdict.stable
    }

    /// Whether the ReplicaSet with this name is the new one, and has not passed its observation period.
    pub fn is_unverified(&self, set: &str) -> bool {
        set == self.verdict.set && set != self.verdict.stable
    }
}

/// The start of an observation period or deadline with a stored time. It restarts when the API server starts or its
/// clock jumps, because the nodes may not have reported what has happened meanwhile.
pub(super) fn timer_start(stored_ms: i64, context: &PlanContext) -> Time {
    Time::from_unix_ms(stored_ms.max(context.steady_since_ms))
}
