//! Decides which pods the other controllers may create during a trial.

use minipod_api_types::{
    revision_record::REQUEST,
    update_trial::{TrialMember, TrialPhase},
};
use minipod_decisions::closed_apps::{self, ClosedApp};
use minipod_proto::{
    Resource,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    policies::TRIAL_LABEL,
    v1::Pod,
};

use super::scope::may_write;
use crate::{ControllerPlan, PlanContext, PlannedWrite, SharedObject, pods};

/// How long members wait for those that they need. The health checks of two may depend on each other.
pub(super) const START_ORDER_S: i64 = 120;

/// Takes the pods that have to wait out of a plan, and labels the members' pods for the trial's policy.
pub(crate) fn gate_new_pods(plan: &mut ControllerPlan, context: &PlanContext) {
    let first = plan.writes.iter_mut().find_map(new_pod);
    let app = first.and_then(|pod| ClosedApp::in_namespace(pod.namespace(), context.view));
    let Some(app) = app.filter(|app| app.trial.phase != TrialPhase::Open) else { return };

    let planned = plan.writes.len();
    plan.writes.retain_mut(|write| new_pod(write).is_none_or(|pod| admit(pod, &app, context)));
    if plan.writes.len() < planned {
        plan.events.retain(|(reason, _)| *reason != "SuccessfulCreate");
        closed_apps::poll(context, plan);
    }
}

fn new_pod(write: &mut PlannedWrite) -> Option<&mut Pod> {
    match write {
        PlannedWrite::Create(object) => object.as_pod_mut(),
        _ => None,
    }
}

fn admit(pod: &mut Pod, app: &ClosedApp, context: &PlanContext) -> bool {
    let Some(member) = app.member_of(pod.meta(), context.view) else { return !may_write(pod, &app.trial.data) };
    if !matches!(app.trial.phase, TrialPhase::Testing | TrialPhase::Resuming) {
        return app.trial.phase == TrialPhase::Preparing;
    }
    if member.uid == app.deployment.meta().uid && !is_wanted_version(pod, app) {
        return false;
    }

    pod.meta_mut().labels.insert(TRIAL_LABEL.to_owned(), app.update_id.clone());
    has_what_it_needs(member, app, context)
}

/// Until the Deployment has acted on the trial's phase, its ReplicaSets still want the pod of the other version.
fn is_wanted_version(pod: &Pod, app: &ClosedApp) -> bool {
    let is_old = pod.meta().controller().is_some_and(|owner| owner.name == app.old_set);
    if app.trial.phase == TrialPhase::Resuming {
        return is_old;
    }

    // A rollout goes back by itself if the new version has not started.
    let meta = app.deployment.meta();
    let verdict = GuardVerdict::of(meta).ok().flatten().unwrap_or_default();
    let moves_on = verdict.phase == RolloutPhase::Watching && verdict.set != app.old_set;
    !is_old || !(moves_on || meta.annotations.contains_key(REQUEST))
}

fn has_what_it_needs(member: &TrialMember, app: &ClosedApp, context: &PlanContext) -> bool {
    let running = app.pods(context.view);
    context.is_past(app.trial.since.plus_seconds(START_ORDER_S))
        || member.needs.iter().all(|uid| is_ready(uid, &running))
}

/// Whether the member with this uid has a ready pod among those of [`ClosedApp::pods`].
pub(super) fn is_ready(uid: &str, running: &[(&str, SharedObject)]) -> bool {
    let own = running.iter().filter(|(member, _)| *member == uid);
    own.filter_map(|(_, object)| object.as_pod()).any(|pod| pods::is_active(pod) && pods::counts_as_ready(pod))
}
