//! Guarded rollouts for Deployments. A new pod counts as available only once it is *verified*: it has stayed healthy
//! for an observation period. A failed rollout is rolled back to the *stable* ReplicaSet, the last verified one. The
//! API calls a guarded rollout a `release`. See `docs/design/releases.md` for the rationale.
//!
//! | file | purpose |
//! |---|---|
//! | `record.rs` | the persisted state of a rollout |
//! | `observe.rs` | interprets the status of one pod |
//! | `evaluation.rs` | evaluates all pods of a ReplicaSet together |
//! | `phases.rs` | decides the next phase |
//! | `report.rs` | conditions and events |
//! | `triggers.rs` | which pod changes trigger a reconcile pass |

mod evaluation;
mod observe;
mod phases;
mod record;
mod report;
#[cfg(test)]
mod tests;
mod triggers;

use std::collections::BTreeMap;

use minipod_proto::{
    Kind,
    releases::{READY_LIMIT, RECORD, ReleasePhase, ReleaseSettings},
};
use record::RolloutRecord;
pub(crate) use triggers::WatchedSets;

use super::{
    StoredDeployment, StoredReplicaSet,
    scaling::{Limits, PodCounts},
};
use crate::{ControllerPlan, PlanContext, owner::count, pods};

/// The ReplicaSet annotation that records the last phase of its failed rollout, for `minictl rollout history`.
pub(super) const FAILED_AS: &str = "minipod.dev/release-failed-as";

/// The latest rollout of a guarded Deployment, as one reconcile pass sees it.
pub(super) struct GuardedRollout {
    stored: Option<RolloutRecord>,
    next: RolloutRecord,
    /// Whether one of the rollout's deadlines or observation periods is running, so that the Deployment needs no
    /// progress deadline of its own.
    pub is_evaluating: bool,
    /// The counts of each ReplicaSet. A pod of the new one is available only after its observation period.
    pub counts: Vec<PodCounts>,
}

impl GuardedRollout {
    /// `None` if the Deployment is not guarded. `wanted` is the name of the new ReplicaSet, which may not exist yet.
    pub fn of(
        deployment: &StoredDeployment,
        sets: &[StoredReplicaSet],
        wanted: impl FnOnce() -> String,
        context: &PlanContext,
        plan: &mut ControllerPlan,
    ) -> Option<GuardedRollout> {
        let settings = ReleaseSettings::of(deployment.meta())?;
        let mut counts: Vec<PodCounts> = sets.iter().map(|set| true_counts(set, context, plan)).collect();
        let stored = RolloutRecord::of(deployment.meta());
        let facts = phases::PhaseInputs { deployment, settings, sets, counts: &counts, context };
        let (next, is_evaluating) = facts.next(stored.clone(), wanted(), plan);
        if let Some(index) = sets.iter().position(|set| next.is_unverified(set.name())) {
            counts[index].available = counts[index].available.min(next.progress.proved);
        }
        Some(GuardedRollout { stored, next, is_evaluating, counts })
    }

    pub fn phase(&self) -> ReleasePhase {
        self.next.verdict.phase
    }

    /// Whether the plan changes the record. If so, the ReplicaSets are updated only in the next pass, so that they
    /// never reflect a decision that was lost in a crash.
    pub fn is_unsaved(&self) -> bool {
        self.stored.as_ref() != Some(&self.next)
    }

    /// Whether this is the last ReplicaSet that has passed its observation period.
    pub fn is_stable(&self, set: &StoredReplicaSet) -> bool {
        set.name() == self.next.verdict.stable
    }

    /// The index of the stable ReplicaSet, if all pods must return to it: after a failure, or because the user wants
    /// that revision again.
    pub fn rollback_target(&self, sets: &[StoredReplicaSet], is_paused: bool) -> Option<usize> {
        let goes_back = match self.phase() {
            ReleasePhase::GoingBack | ReleasePhase::RolledBack | ReleasePhase::Waiting => true,
            ReleasePhase::Watching => !is_paused && self.next.verdict.set == self.next.verdict.stable,
            ReleasePhase::Released | ReleasePhase::Held | ReleasePhase::Failed => false,
        };
        sets.iter().position(|set| goes_back && self.is_stable(set))
    }
}

/// Writes the record into the annotations of a Deployment, or removes it.
pub(super) fn note_record(rollout: Option<&GuardedRollout>, annotations: &mut BTreeMap<String, String>) {
    match rollout {
        Some(rollout) => annotations.insert(RECORD.to_owned(), rollout.next.to_annotation()),
        None => annotations.remove(RECORD),
    };
}

/// Marks the ReplicaSet of a failed rollout. The annotation stays until that ReplicaSet is retried.
pub(super) fn note_failure(rollout: Option<&GuardedRollout>, set: &str, annotations: &mut BTreeMap<String, String>) {
    let Some(phase) = rollout.filter(|rollout| rollout.next.verdict.set == set).map(GuardedRollout::phase) else {
        return;
    };
    annotations.remove(FAILED_AS);
    annotations.extend(phase.has_failed().then(|| (FAILED_AS.to_owned(), phase.reason().to_owned())));
}

/// Caps the ready pods that an unverified ReplicaSet reports. Helm 3 reads nothing else, and stops waiting when they
/// reach [`Limits::min_available`].
pub(super) fn note_ready_limit(
    rollout: Option<&GuardedRollout>,
    set: &str,
    limits: &Limits,
    annotations: &mut BTreeMap<String, String>,
) {
    match rollout.filter(|rollout| rollout.next.is_unverified(set)) {
        Some(_) => annotations.insert(READY_LIMIT.to_owned(), (limits.min_available() - 1).max(0).to_string()),
        None => annotations.remove(READY_LIMIT),
    };
}

/// The counts of a ReplicaSet without its [`READY_LIMIT`]. Its status may show the limit after the annotation is gone.
fn true_counts(set: &StoredReplicaSet, context: &PlanContext, plan: &mut ControllerPlan) -> PodCounts {
    let status = set.status();
    if status.available_replicas >= status.replicas {
        return PodCounts::of(status);
    }
    let owned = set.children(context.view, Kind::Pod);
    let ready = || pods::pods(&owned).filter(|(_, pod)| pods::is_active(pod) && pods::is_ready(pod));
    let available = ready().filter(|(_, pod)| pods::is_available(pod, set.spec().min_ready_seconds, context, plan));
    PodCounts { available: count(available).min(status.replicas), ready: count(ready()).min(status.replicas) }
}
