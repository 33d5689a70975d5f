//! Automatic image updates for guarded Deployments and Sidecars. Each scheduled *run* takes these steps:
//!
//! ```text
//!  resolve the tags ─▶ check the age ─▶ pull ─▶ back up ─▶ close the app ─▶ request the rollout ─▶ record its result
//! ```
//!
//! All state is in the object's [`UpdateRecord`]. The request for the rollout is in the same write as the record, and
//! every earlier step can be repeated, so the API server may exit at any point.
//!
//! | file | responsibility |
//! |---|---|
//! | `subject.rs` | what differs between Deployments and Sidecars |
//! | `schedule.rs` | when runs start, and when tags are polled in between |
//! | `run.rs` | the steps of a run |
//! | `queries.rs` | resolves and pulls images through nodes |
//! | `candidates.rs` | which digests qualify |
//! | `volumes.rs`, `backups.rs` | what needs a backup, and the BackupPlans for it |
//! | `trial/` | keeps the app closed until its new version is healthy, and returns the data after a failure |
//! | `dependents.rs` | which workloads restart after an update |
//! | `outcome.rs` | the result of the rollout |

mod backups;
mod candidates;
mod dependents;
mod outcome;
mod queries;
mod run;
mod schedule;
mod subject;
#[cfg(test)]
mod tests;
mod trial;
mod volumes;

use minipod_api_types::image_updates::{AUTHOR, KINDS, RECORD, TimedMessage, UpdateRecord, UpdateSettings, UpdateStep};
use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError},
    v1::{Object, ObjectMeta},
};

pub(crate) use self::trial::{TrialEffect, gate_new_pods};
use self::{run::RunPlanner, subject::UpdateSubject};
use crate::{ControllerPlan, ControllerTask, PlanContext, PlannedWrite, owner::StoredDocument};

/// Why a run cannot continue.
#[derive(Debug)]
enum UpdateError {
    /// The run ends, and the user has to act.
    Blocked(String),
    /// The cause can pass.
    Transient { message: String, retry_after_s: i64 },
}

/// The task that an object's change triggers, if it has or had automatic updates.
pub(crate) fn task_of(kind: Kind, object: &Object) -> Option<ControllerTask> {
    let is_involved =
        KINDS.contains(&kind) && [AUTHOR, RECORD].iter().any(|name| object.meta().annotations.contains_key(*name));
    is_involved.then(|| ControllerTask::UpdateImages(kind, object.key()))
}

pub(crate) fn plan(kind: Kind, key: &str, context: &PlanContext) -> ControllerPlan {
    let mut plan = ControllerPlan::default();
    let document = context.view.get(kind, key).and_then(StoredDocument::of);
    let Some(subject) = document.and_then(|document| UpdateSubject::of(document, context.view)) else { return plan };

    let Some(stored) = plan.require(stored_record(subject.meta())) else { return plan };
    let mut record = stored.clone();
    trial::remove_unused_policy(&subject, &stored, context, &mut plan);
    if stored.closed_trial().is_some() {
        advance_trial(&subject, &mut record, context, &mut plan);
        if record != stored {
            plan.writes.push(PlannedWrite::Status(with_record(&subject, &record)));
        }
        if record != stored || is_rolling_out(&record) {
            return plan;
        }
    }

    let rolling_out = stored.pending.as_ref().filter(|_| is_rolling_out(&stored));
    if rolling_out.is_some_and(|update| dependents::restart(&subject, update, context, &mut plan)) {
        plan.wake_at(context.now.plus_seconds(1));
        return plan;
    }

    if let Some(message) = outcome::withdraw(&subject, &mut record, context) {
        plan.events.push(("ImageUpdateCancelled", message));
        plan.writes.push(subject.request_serving_images(with_record(&subject, &record), context.now));
        return plan;
    }

    outcome::follow(&subject, &mut record, context.now, &mut plan);
    if is_rolling_out(&record) {
        return plan;
    }

    let settings = UpdateSettings::of(subject.meta());
    if record.settings != settings {
        start_over(&mut record, settings.clone());
    }

    // A result gets a write of its own, because a plan has room for only one warning.
    if let Some(settings) = &settings
        && record.last_result == stored.last_result
    {
        RunPlanner { subject: &subject, settings, context, record: &mut record, plan: &mut plan }.advance();
    }

    if record != stored {
        let object = with_record(&subject, &record);
        plan.writes.push(match &record.pending {
            Some(update) if is_rolling_out(&record) => subject.request_rollout(object, update, context.now),
            _ => PlannedWrite::Status(object),
        });
    }

    plan
}

/// Ends the run if its trial is given up before the rollout. The app then starts again as it was.
fn advance_trial(subject: &UpdateSubject, record: &mut UpdateRecord, context: &PlanContext, plan: &mut ControllerPlan) {
    let Some(update) = &mut record.pending else { return };
    let Err(reason) = trial::advance(subject, update, context, plan) else { return };

    let message = format!("gave up the update of {}: {reason}", update.summary());
    plan.warning = Some((run::BLOCKED, message.clone()));
    record.pending = None;
    record.due_at = None;
    record.last_run = Some(TimedMessage { time: context.now, message });
    record.last_run_failed = true;
}

fn with_record(subject: &UpdateSubject, record: &UpdateRecord) -> Object {
    let mut object = Object::clone(&subject.document.object);
    if let Some(meta) = object.meta_mut() {
        record.write(meta);
    }
    object
}

fn stored_record(meta: &ObjectMeta) -> Result<UpdateRecord, RecordError> {
    Ok(UpdateRecord::of(meta)?.unwrap_or_else(|| UpdateRecord { uid: meta.uid.clone(), ..UpdateRecord::default() }))
}

fn is_rolling_out(record: &UpdateRecord) -> bool {
    record.pending.as_ref().is_some_and(|update| update.step == UpdateStep::RollingOut)
}

/// Drops what depends on the former settings. What is known about digests stays.
fn start_over(record: &mut UpdateRecord, settings: Option<UpdateSettings>) {
    record.settings = settings;
    record.due_at = None;
    record.pending = None;
    record.obstacle = None;
    record.last_run_failed = false;
}
