//! Computes the status of a Deployment from the statuses of its ReplicaSets. `release` is the API's term for a guarded
//! rollout, which rolls back automatically if new pods fail.

use minipod_api_types::{DeploymentStatus, ReplicaSet};
use minipod_proto::{
    Kind,
    guarded_rollouts::{self, RolloutPhase},
    sleep::State,
};
use serde_json::json;

use super::{
    REVISION, RolloutState, StoredDeployment, StoredReplicaSet,
    desired::note_desired,
    guarded::{self, GuardedRollout},
    scaling::Limits,
};
use crate::{
    Conditions, ControllerPlan, PlanContext, PlannedWrite,
    owner::{document, is_same_but_for_zeros},
    sleep::{self, Rollout},
    workload::{ReconciledObject, with_conditions},
};

const FAILURE: &str = "ReplicaFailure";
const PROGRESSING: &str = "Progressing";
const FINISHED: &str = "NewReplicaSetAvailable";
const UPDATED: &str = "ReplicaSetUpdated";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";
/// Used as the type and reason of a condition, and as the reason of its event.
pub(super) const TEMPLATE_CHANGED: &str = "TemplateChanged";

/// Plans a write of the status and the revision, if they have changed. Returns whether the rollout is complete. `new`
/// has the new ReplicaSet's index in `sets`, and its revision. `alteration` is the message for a new ReplicaSet whose
/// template differs from the Deployment's.
pub(super) fn write(
    facts: &RolloutState,
    sets: &[StoredReplicaSet],
    new: Option<(usize, i64)>,
    alteration: Option<&str>,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> bool {
    let deployment = facts.deployment;
    let limits = &facts.limits;
    let release = facts.release.as_ref();
    let is_released = release.is_none_or(|release| release.phase() == RolloutPhase::Released);
    let mut all: i64 = sets.iter().map(|set| set.status().replicas).sum();
    if facts.method.is_in_place() {
        // For a moment, a pod that has moved is in the statuses of both its ReplicaSets.
        all = all.min(limits.replicas);
    }
    let wanted: i64 = sets.iter().map(|set| set.spec().replicas).sum();
    let ready: i64 = (0..sets.len()).map(|index| facts.counts(sets, index).ready).sum();
    let available: i64 = (0..sets.len()).map(|index| facts.counts(sets, index).available).sum();
    let updated = new.map_or(0, |(new, _)| sets[new].status().replicas);
    let counts = DeploymentStatus {
        observed_generation: deployment.meta().generation,
        replicas: all,
        updated_replicas: updated,
        ready_replicas: ready,
        available_replicas: available,
        unavailable_replicas: (wanted - available).max(0),
        terminating_replicas: Some(sets.iter().map(|set| set.status().terminating_replicas()).sum()),
        ..DeploymentStatus::default()
    };
    let is_complete =
        is_released && new.is_some() && [all, updated, available].iter().all(|count| *count == limits.replicas);

    let mut conditions = Conditions::of(deployment.status_json(), context.now, Some("lastUpdateTime"));
    let mut old = sets.iter().enumerate().filter(|(index, _)| new.is_none_or(|(new, _)| new != *index));
    let is_outdated =
        !is_released || new.is_none() || old.any(|(_, set)| set.spec().replicas > 0 || set.status().replicas > 0);
    let rollout = Rollout { replicas: limits.replicas, is_outdated, is_complete };
    let pods = || sets.iter().flat_map(|set| set.children(context.view, Kind::Pod)).collect();
    let of_sleep = sleep::next_status(deployment, rollout, pods, context, plan);
    let sleeping = of_sleep.sleeping.as_ref();
    let mut is_waking = || sleeping.is_some_and(|sleeping| sleep::is_waking(deployment, sleeping, context, plan));
    if let Some(found) = of_sleep.cannot_wake.as_ref().filter(|_| of_sleep.state().is_some_and(State::is_down)) {
        let message = format!("it cannot wake: {}", found.message);
        conditions.set("Available", "False", "MinimumReplicasUnavailable", &message);
    } else {
        let is_available = available >= limits.min_available() || (conditions.is_true("Available") && is_waking());
        set_available(&mut conditions, is_available);
    }
    let mut meta = deployment.meta().clone();
    meta.annotations.extend(new.map(|(_, revision)| (REVISION.to_owned(), revision.to_string())));
    let has_new_revision = meta != *deployment.meta();
    guarded::note_record(release, &mut meta.annotations);
    note_desired(facts.desired.as_ref(), &mut meta.annotations);
    let name = new.map_or("the new replica set".to_owned(), |(new, _)| format!("replica set {}", sets[new].name()));
    let has_new_template = new.is_none() && deployment.status().observed_generation != counts.observed_generation;
    let has_moved = has_new_revision || has_new_template || has_progressed(deployment.status(), &counts);
    let is_only_scaled = new.is_some() && all == updated && !has_new_revision;
    let is_evaluating = release.is_some_and(|release| release.is_evaluating);
    if let Some(failed) = release.filter(|release| release.phase().has_failed()) {
        // kubectl, Helm 4, Flux and Argo CD recognize only this reason as a failure.
        conditions.set(PROGRESSING, "False", TIMED_OUT, &failed.message());
    } else {
        // The previous rollout's result must not count for this one. It may be a failure from before guarded rollouts
        // were turned off.
        let was_failed = || conditions.get(guarded_rollouts::CONDITION)["status"] == "False";
        if release.map_or_else(was_failed, GuardedRollout::is_transition) {
            conditions.renew(PROGRESSING, "True", UPDATED, &format!("{name} makes progress"));
        }
        let progress = Progress { is_complete, has_moved, is_only_scaled, is_evaluating };
        note_progress(deployment, &name, progress, &mut conditions, context, plan);
    }
    match release {
        Some(release) => release.report(&mut conditions, plan),
        None => conditions.remove(guarded_rollouts::CONDITION),
    }

    let mut of_sets = sets.iter().rev().flat_map(|set| &set.status().conditions);
    match of_sets.find(|condition| condition.r#type == FAILURE && condition.status == "True") {
        Some(failure) => conditions.set(FAILURE, "True", &failure.reason, &failure.message),
        None => conditions.remove(FAILURE),
    }
    match alteration {
        Some(message) => conditions.set(TEMPLATE_CHANGED, "True", TEMPLATE_CHANGED, message),
        None => conditions.remove(TEMPLATE_CHANGED),
    }
    facts.handover.report(&mut conditions, plan);
    if let Some((_, revision)) = new
        && release.is_none_or(|release| !release.phase().has_failed())
    {
        facts.method.report(revision, &mut conditions, plan);
    }
    facts.sources.note_observed(&mut conditions);
    of_sleep.write(&mut conditions);
    let status = with_conditions(&counts, conditions);
    if meta != *deployment.meta() || !is_same_but_for_zeros(deployment.status_json(), &status) {
        let content = json!({"spec": deployment.spec_json(), "status": status});
        plan.writes.push(PlannedWrite::Status(document(Kind::Deployment, meta, content)));
    }
    is_complete
}

/// Keeps the numbers of pods true while an unreadable record holds the rollout. The observed generation stays.
pub(super) fn write_counts(
    deployment: &StoredDeployment,
    sets: &[ReconciledObject<ReplicaSet>],
    context: &PlanContext,
    plan: &mut ControllerPlan,
) {
    let stored = deployment.status();
    let replicas: i64 = sets.iter().map(|set| set.status().replicas).sum();
    let available: i64 = sets.iter().map(|set| set.status().available_replicas).sum();
    let counts = DeploymentStatus {
        replicas,
        updated_replicas: stored.updated_replicas.min(replicas),
        ready_replicas: sets.iter().map(|set| set.status().ready_replicas).sum(),
        available_replicas: available,
        unavailable_replicas: (deployment.spec().replicas - available).max(0),
        ..stored.clone()
    };

    let mut conditions = Conditions::of(deployment.status_json(), context.now, Some("lastUpdateTime"));
    set_available(&mut conditions, available >= Limits::of(deployment.spec()).min_available());

    let status = with_conditions(&counts, conditions);
    if !is_same_but_for_zeros(deployment.status_json(), &status) {
        plan.writes.push(PlannedWrite::Status(deployment.edited_copy(|json| json["status"] = status)));
    }
}

fn set_available(conditions: &mut Conditions, is_available: bool) {
    if is_available {
        conditions.set("Available", "True", "MinimumReplicasAvailable", "enough pods are available");
    } else {
        conditions.set("Available", "False", "MinimumReplicasUnavailable", "too few pods are available");
    }
}

fn has_progressed(before: &DeploymentStatus, after: &DeploymentStatus) -> bool {
    let old_pods = |status: &DeploymentStatus| status.replicas - status.updated_replicas;
    old_pods(after) < old_pods(before)
        || after.updated_replicas > before.updated_replicas
        || after.ready_replicas > before.ready_replicas
        || after.available_replicas > before.available_replicas
}

/// The state of a rollout.
#[derive(Clone, Copy)]
struct Progress {
    is_complete: bool,
    has_moved: bool,
    is_only_scaled: bool,
    /// See [`GuardedRollout::is_evaluating`].
    is_evaluating: bool,
}

/// Sets the condition `Progressing`. Its `lastUpdateTime` is the time of the last progress.
fn note_progress(
    deployment: &StoredDeployment,
    set: &str,
    progress: Progress,
    conditions: &mut Conditions,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) {
    let Progress { is_complete, has_moved, is_only_scaled, is_evaluating } = progress;
    let deadline_s = deployment.spec().progress_deadline_seconds();
    let reason = conditions.reason(PROGRESSING).to_owned();
    if deadline_s == i64::from(i32::MAX) {
        return conditions.remove(PROGRESSING);
    } else if deployment.spec().paused {
        if reason != TIMED_OUT {
            conditions.set(PROGRESSING, "Unknown", PAUSED, "the deployment is paused");
        }
        return;
    } else if is_complete || (is_only_scaled && reason == FINISHED) {
        return conditions.set(PROGRESSING, "True", FINISHED, &format!("{set} has replaced all old pods"));
    } else if has_moved || reason.is_empty() || reason == FINISHED {
        conditions.renew(PROGRESSING, "True", UPDATED, &format!("{set} makes progress"));
    } else if reason == PAUSED {
        conditions.renew(PROGRESSING, "Unknown", "DeploymentResumed", "the deployment is resumed");
    } else if reason == TIMED_OUT {
        return;
    } else if conditions.touched_at(PROGRESSING).is_some_and(|time| context.is_ahead(time)) {
        conditions.renew(PROGRESSING, "True", UPDATED, &format!("{set} makes progress"));
    }

    // The stored time is rounded down to whole seconds, so add one second.
    let due = conditions.touched_at(PROGRESSING).unwrap_or(context.now).plus_seconds(deadline_s + 1);
    if !is_evaluating && context.is_due_or_requeue(due, plan) {
        conditions.set(PROGRESSING, "False", TIMED_OUT, &format!("{set} has made no progress for {deadline_s} s"));
    }
}
