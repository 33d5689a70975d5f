//! Guarded rollouts for Deployments. A new pod counts as available only once it is *verified*: it has stayed healthy
//! for an observation period. A failed rollout is rolled back to the *stable* ReplicaSet, the last verified one. The
//! API calls a guarded rollout a `release`. See `docs/design/rollouts.md` for the rationale.
//!
//! | file | purpose |
//! |---|---|
//! | `record.rs` | the persisted state of a rollout |
//! | `pull_first.rs` | resolves and pulls the images before a pod is replaced |
//! | `pull_targets.rs` | chooses the nodes that pull |
//! | `observe.rs`, `pod_stage.rs` | interprets the status of one pod |
//! | `evaluation.rs` | evaluates all pods of a ReplicaSet together |
//! | `acknowledgement.rs` | asks the nodes before an observation period ends |
//! | `requests.rs`, `request_rule.rs` | compares the new and the old pods' requests at the gateways |
//! | `outages.rs` | finds an outage of another Service, which may explain failing requests |
//! | `unproved_periods.rs` | which earlier requests do not count as the old pods' |
//! | `queries.rs` | repeats requests to nodes |
//! | `phases.rs` | decides the next phase |
//! | `undo.rs` | lets an undo skip observation, and start all pods at once |
//! | `unstarted.rs` | proves that a failed revision has not touched the volumes |
//! | `retries.rs` | decides when a failed rollout is tried again |
//! | `report.rs` | conditions and events |
//! | `triggers.rs` | which pod changes trigger a reconcile pass |

mod acknowledgement;
mod evaluation;
mod observe;
mod outages;
mod phases;
mod pod_stage;
mod pull_first;
mod pull_targets;
mod queries;
mod record;
mod report;
mod request_rule;
mod requests;
mod retries;
#[cfg(test)]
mod tests;
mod triggers;
mod undo;
mod unhealthy;
mod unproved_periods;
mod unstarted;

use std::collections::BTreeMap;

use minipod_api_types::{
    image_pins::ImagePins,
    revision_record::{FAILED_AS, RevisionRequest},
};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    guarded_rollouts::{GuardSettings, GuardVerdict, READY_LIMIT, RECORD, RolloutPhase},
    v1::ObjectMeta,
};
pub(crate) use pull_first::wanted_images;
pub(super) use pull_targets::{MAX_TARGETS, PULLED_ON, PullTargets, may_find_capacity};
pub(crate) use pull_targets::{MAX_WEIGHT, prefer_nodes, prefer_pulled_nodes};
pub(super) use record::RolloutRecord;
pub(crate) use triggers::WatchedSets;
pub(crate) use unstarted::{FINAL_STATUS, release_final_status};

use super::{
    StoredDeployment, StoredReplicaSet,
    scaling::{Limits, PodCounts, Size},
};
use crate::{ControllerPlan, PlanContext, image_updates::TrialEffect, owner::count, pods};

/// The latest rollout of a guarded Deployment, as one reconcile pass sees it.
pub(super) struct GuardedRollout {
    stored: Option<RolloutRecord>,
    next: RolloutRecord,
    /// Whether one of the rollout's deadlines or observation periods is running, so that the Deployment needs no
    /// progress deadline of its own.
    pub is_evaluating: bool,
    /// The counts of each ReplicaSet. A pod of the new one is available only after its observation period.
    pub counts: Vec<PodCounts>,
    /// Whether no pod may be replaced yet, because the nodes may lack the new images.
    pub awaits_images: bool,
    /// The pins that nodes have resolved. The pull waits until the new ReplicaSet has them.
    pub resolved_pins: ImagePins,
    /// Whether the old pods must be gone before new ones start, because an automatic update may change their data.
    pub stops_first: bool,
    /// See [`phases::PassFindings::lacks_finalizers`].
    lacks_finalizers: bool,
}

impl GuardedRollout {
    /// `None` if the Deployment is not guarded. `wanted` is the name of the new ReplicaSet, which may not exist yet.
    pub fn of(
        deployment: &StoredDeployment,
        sets: &[StoredReplicaSet],
        stored: Option<RolloutRecord>,
        request: Option<&RevisionRequest>,
        wanted: impl FnOnce() -> String,
        context: &PlanContext,
        plan: &mut ControllerPlan,
    ) -> Option<GuardedRollout> {
        let settings = GuardSettings::of(deployment.meta())?;
        let mut counts: Vec<PodCounts> = sets.iter().map(|set| true_counts(set, context, plan)).collect();
        let trial = TrialEffect::on(deployment.meta());
        let facts = phases::PhaseInputs { deployment, settings, sets, counts: &counts, request, trial, context };
        let (next, findings) = facts.next(stored.clone(), wanted(), plan);
        if let Some(index) = sets.iter().position(|set| next.is_unverified(set.name())) {
            counts[index].available = counts[index].available.min(next.progress.proved);
        }

        let phases::PassFindings { is_evaluating, resolved_pins, lacks_finalizers } = findings;
        let awaits_images = next.progress.needs_pull && deployment.spec().replicas > 0;
        let stops_first = trial.is_some();
        Some(GuardedRollout {
            stored,
            next,
            is_evaluating,
            counts,
            awaits_images,
            resolved_pins,
            stops_first,
            lacks_finalizers,
        })
    }

    /// Overrides the sizes of a rollback until it is certain that the volumes are untouched. The other revisions' pods
    /// stop once they have their finalizers, and the stable revision gets no new pod.
    pub fn hold_for_final_statuses(&self, sets: &[StoredReplicaSet], sizes: &mut [Size]) {
        if !self.next.progress.awaits_final_statuses {
            return;
        }

        for (set, size) in sets.iter().zip(sizes) {
            size.replicas = if self.is_stable(set) || self.lacks_finalizers { set.spec().replicas } else { 0 };
        }
    }

    /// Whether [`GuardedRollout::hold_for_final_statuses`] needs this ReplicaSet's pods to be deleted.
    pub fn must_stop_pods_of(&self, set: &StoredReplicaSet) -> bool {
        self.next.progress.awaits_final_statuses && !self.is_stable(set)
    }

    /// The ReplicaSet that the pods move to, once its images are known. `new` is the index of the new one.
    pub fn complete_target<'s>(
        &self,
        sets: &'s [StoredReplicaSet],
        new: Option<usize>,
        is_paused: bool,
    ) -> Option<&'s StoredReplicaSet> {
        let forward = if self.awaits_images { None } else { new };
        self.rollback_target(sets, is_paused).or(forward).map(|index| &sets[index])
    }

    /// Replaces the verdict of a rollout that has passed by that of an earlier one, which remains rolled back. The
    /// back-off of its retry starts again.
    pub fn return_to_failure(&mut self, failure: GuardVerdict) {
        let stable = self.next.verdict.stable.clone();
        self.next.progress.is_transient =
            failure.retry_at_ms.is_some() || failure.cause_kind.is_some_and(|kind| kind.is_transient());
        self.next.verdict = GuardVerdict {
            phase: RolloutPhase::RolledBack,
            stable,
            no_way_back: String::new(),
            retry_at_ms: None,
            ..failure
        };
    }

    pub fn phase(&self) -> RolloutPhase {
        self.next.verdict.phase
    }

    /// Whether no pod may be replaced yet, although no node is pulling.
    pub fn awaits_preflight(&self) -> bool {
        self.awaits_images && self.phase() == RolloutPhase::Watching && self.next.verdict.waits_for.is_none()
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
            RolloutPhase::GoingBack | RolloutPhase::RolledBack | RolloutPhase::Waiting => true,
            RolloutPhase::Watching => !is_paused && self.next.verdict.set == self.next.verdict.stable,
            RolloutPhase::Released | RolloutPhase::Held | RolloutPhase::Failed => false,
        };
        sets.iter().position(|set| goes_back && self.is_stable(set))
    }
}

/// Whether a Deployment's rollout may still create pods, and its volumes allow giving it up.
pub(super) fn can_withdraw(deployment: &ObjectMeta) -> bool {
    let Ok(Some(record)) = RolloutRecord::read(deployment) else { return false };
    if record.verdict.phase.has_failed() {
        return record.verdict.phase == RolloutPhase::RolledBack && record.progress.is_transient;
    }

    record.unstarted.is_some_and(|pods| pods.is_empty())
        || GuardSettings::of(deployment).is_some_and(|settings| settings.goes_back_with_claims)
}

/// Writes the record into the annotations of a Deployment, or removes it.
pub(super) fn note_record(rollout: Option<&GuardedRollout>, annotations: &mut BTreeMap<String, String>) {
    match rollout {
        Some(rollout) => annotations.insert(RECORD.to_owned(), rollout.next.to_annotation()),
        None => annotations.remove(RECORD),
    };

    // These describe a ReplicaSet, from which `kubectl rollout undo` copies them.
    annotations.remove(FAILED_AS);
    annotations.remove(PULLED_ON);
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

/// Lists the nodes that the new pods of an unverified ReplicaSet should prefer.
pub(super) fn note_pulled_nodes(rollout: &GuardedRollout, set: &str, annotations: &mut BTreeMap<String, String>) {
    let record = &rollout.next;
    if record.is_unverified(set) && !record.progress.pulled_on.is_empty() {
        annotations.insert(PULLED_ON.to_owned(), record.progress.pulled_on.join(","));
    } else {
        annotations.remove(PULLED_ON);
    }
}

/// The counts of a ReplicaSet without its [`READY_LIMIT`]. Its status may show the limit after the annotation is gone.
fn true_counts(set: &StoredReplicaSet, context: &PlanContext, plan: &mut ControllerPlan) -> PodCounts {
    let status = set.status();
    if status.available_replicas >= status.replicas {
        return PodCounts::of(status);
    }
    let owned = set.children(context.view, Kind::Pod);
    let ready = || pods::pods(&owned).filter(|(_, pod)| pods::is_active(pod) && pods::counts_as_ready(pod));
    let available = ready().filter(|(_, pod)| pods::is_available(pod, set.spec().min_ready_seconds, context, plan));
    PodCounts { available: count(available).min(status.replicas), ready: count(ready()).min(status.replicas) }
}
