//! The Job controller: runs pods until enough of them have succeeded, or too many have failed.

mod completion;
mod count;
pub mod indexes;
mod pending;
#[cfg(test)]
mod tests;

pub(crate) use count::INDEX;
use count::JobPodCounts;
pub use count::TRACKING;
use minipod_api_types::{CronJob, Job};
pub(crate) use minipod_decisions::jobs::outcome;
use minipod_decisions::jobs::{FAILURE, SUCCESS};
use minipod_proto::{Kind, v1::Time};
use serde_json::json;

use crate::{
    Conditions, ControllerPlan, MetadataChange, ObjectRef, PlanContext, PlannedWrite, Propagation, SharedObject,
    owner::count,
    pods::{self, is_ready},
    workload::ReconciledObject,
};

pub(crate) type StoredJob = ReconciledObject<Job>;

/// The longest time for which a successful Job outlives its TTL so that its CronJob can record the success.
const RECORD_SUCCESS_S: i64 = 60;

pub(crate) fn plan(job: &StoredJob, context: &PlanContext, plan: &mut ControllerPlan) {
    if let Some((_, ended)) = outcome(job.status()) {
        return clean_up(job, ended, context, plan);
    }
    if !matches!(job.spec().managed_by(), "" | "kubernetes.io/job-controller") {
        return;
    }
    let Some(owned) = job.adopt_children((context.view, Kind::Pod), |_| true, plan) else { return };
    let mut conditions = Conditions::of(job.status_json(), context.now, Some("lastProbeTime"));
    let tally = JobPodCounts::of(job, &owned, &conditions, context, plan);
    let is_suspended = job.spec().suspend();
    let is_resumed = !is_suspended && conditions.is_true("Suspended");
    let stored_start = job.status().start_time.filter(|_| !is_resumed);
    let mut start = stored_start.or((!is_suspended).then_some(context.now));
    // A start time in the future stays in the status while the Job runs, because the current clock may be the wrong
    // one.
    let jumped_at = Time::from_unix_ms(context.steady_since_ms);
    let counted_start = start.map(|time| if context.is_ahead(time) { jumped_at } else { time });

    if !conditions.is_true(SUCCESS.interim) && !conditions.is_true(FAILURE.interim) {
        if let Some((kind, reason, message)) =
            completion::decide(job, &tally, counted_start.filter(|_| !is_suspended), context, plan)
        {
            conditions.set(kind, "True", reason, &message);
        } else if !job.is_terminating() {
            pending::adjust(job, &owned, &tally, context, plan);
            if is_suspended {
                // As in Kubernetes, suspending a Job clears its start time. Queueing controllers wait for that.
                if !conditions.is_true("Suspended") {
                    start = None;
                    plan.events.push(("Suspended", "Job suspended".to_owned()));
                }
                conditions.set("Suspended", "True", "JobSuspended", "the job is suspended");
            } else if is_resumed {
                conditions.set("Suspended", "False", "JobResumed", "the job is resumed");
                plan.events.push(("Resumed", "Job resumed".to_owned()));
            }
        }
    } else {
        finish(&owned, &tally, &mut conditions, plan);
    }

    let mut status = tally.status();
    status["active"] = tally.active.len().into();
    status["ready"] = count(tally.active.iter().filter(|(_, pod)| is_ready(pod))).into();
    status["startTime"] = json!(if conditions.is_true(SUCCESS.terminal) { counted_start } else { start });
    status["completionTime"] = json!(conditions.is_true(SUCCESS.terminal).then_some(context.now));
    status["conditions"] = conditions.into_json();
    job.set_status(status, plan);
}

/// Deletes the active pods of a Job whose result is decided. When all pods are counted and have stopped, this sets the
/// final condition.
fn finish(owned: &[SharedObject], tally: &JobPodCounts, conditions: &mut Conditions, plan: &mut ControllerPlan) {
    let result = if conditions.is_true(FAILURE.interim) { FAILURE } else { SUCCESS };
    plan.delete_pods(tally.active.iter().map(|(pod, _)| *pod), "the job has its result");
    if tally.is_settled && pods::pods(owned).all(|(_, pod)| pod.is_terminal()) {
        let reason = conditions.reason(result.interim).to_owned();
        let message = conditions.message(result.interim).to_owned();
        conditions.set(result.terminal, "True", &reason, &message);
        if result.terminal == SUCCESS.terminal {
            plan.events.push(("Completed", format!("Job completed: {message}")));
        } else {
            plan.warning = Some(("Failed", message));
        }
    }
}

/// Removes the finalizer from the pods of a finished Job, and deletes the Job after its `ttlSecondsAfterFinished`.
fn clean_up(job: &StoredJob, ended: Time, context: &PlanContext, plan: &mut ControllerPlan) {
    for pod in job.children(context.view, Kind::Pod).iter().filter(|pod| count::is_tracked(pod)) {
        plan.change(pod, MetadataChange::RemoveFinalizer(TRACKING));
    }
    let end_of = |seconds| Time::from_unix_ms(context.timers().end_ms(ended.unix_ms(), seconds));
    let due = job.spec().ttl_seconds_after_finished.map(end_of);
    if !due.is_some_and(|due| context.is_due_or_requeue(due, plan)) || job.is_terminating() {
        return;
    }

    if has_unrecorded_success(job, context) && !context.is_due_or_requeue(end_of(RECORD_SUCCESS_S), plan) {
        // A change of the CronJob does not trigger its Jobs.
        plan.wake_at(context.now.plus_seconds(1));
    } else {
        plan.writes.push(PlannedWrite::Delete(ObjectRef::unchanged(&job.object), Propagation::Foreground));
    }
}

/// Whether the Job has succeeded, and its CronJob's status does not say so yet. Without the Job, that run would count
/// as failed.
fn has_unrecorded_success(job: &StoredJob, context: &PlanContext) -> bool {
    let Some(completed) = job.status().completion_time else { return false };
    let Some(owner) = job.meta().controller() else { return false };
    context.view.get_typed::<CronJob>(&job.key_of(&owner.name)).is_some_and(|cron_job| {
        cron_job.meta().uid == owner.uid
            && cron_job.status.last_successful_time.is_none_or(|recorded| recorded.seconds < completed.seconds)
    })
}
