//! Records how the rollout of an automatic update has ended.

use minipod_api_types::image_updates::{
    ImageUpdate, KEPT_BACKUPS, TimedMessage, UpdateOutcome, UpdateRecord, UpdateResult, UpdateStep,
};
use minipod_proto::v1::Time;

use super::subject::{RolloutState, UpdateSubject};
use crate::{ControllerPlan, PlanContext};

/// Gives up an update whose rollout the user has stopped before it reached a pod, because its backup would be stale by
/// the time that it continues. A later run can install the same digests. Returns the message for the user.
pub(super) fn withdraw(subject: &UpdateSubject, record: &mut UpdateRecord, context: &PlanContext) -> Option<String> {
    let reason = subject.idle_reason?;
    let pins = subject.unstarted_pins(context.view)?;
    let update = record.pending.take_if(|update| !update.backups.is_empty() && update.is_in(&pins))?;

    let message = format!("withdrew the update of {}, because {reason}", update.summary());
    record.tried.retain(|tried| update.changes.iter().flat_map(|change| change.to.keys()).all(|key| key != tried));
    record.due_at = None;
    record.last_run = Some(TimedMessage { time: context.now, message: message.clone() });
    Some(message)
}

/// Finishes the update that is rolling out, or revises the last result.
pub(super) fn follow(subject: &UpdateSubject, record: &mut UpdateRecord, now: Time, plan: &mut ControllerPlan) {
    if subject.state == RolloutState::InProgress {
        return;
    }

    if let Some(update) = record.pending.take_if(|update| update.step == UpdateStep::RollingOut) {
        record.due_at = None;
        return announce(result_of(update, subject, now), record, plan);
    }

    let Some(last) = &mut record.last_result else { return };
    if subject.state != RolloutState::Succeeded {
        return;
    }

    // A failed rollout that stays because of its volumes can still recover.
    let has_recovered = last.is_unresolved && last.update.is_in(&subject.serving);
    let is_undone = last.outcome == UpdateOutcome::Succeeded
        && last.update.changes.iter().all(|change| subject.serving_digest(&change.reference) == change.from);
    last.is_unresolved = false;
    if has_recovered || is_undone {
        announce(result_of(last.update.clone(), subject, now), record, plan);
    }
}

fn result_of(update: ImageUpdate, subject: &UpdateSubject, now: Time) -> UpdateResult {
    let mut result = UpdateResult { update, finished_at: now, ..UpdateResult::default() };
    result.outcome = match &subject.state {
        _ if result.update.is_in(&subject.serving) => UpdateOutcome::Succeeded,
        RolloutState::Failed { cause, .. } if result.update.is_in(&subject.newest) => {
            result.cause.clone_from(cause);
            result.is_unresolved = true;
            UpdateOutcome::Failed
        }
        _ => UpdateOutcome::Cancelled,
    };
    result
}

fn announce(result: UpdateResult, record: &mut UpdateRecord, plan: &mut ControllerPlan) {
    match result.outcome {
        UpdateOutcome::Succeeded => plan.events.push(("ImageUpdated", result.message())),
        UpdateOutcome::Cancelled => plan.events.push(("ImageUpdateCancelled", result.message())),
        UpdateOutcome::Failed => plan.warning = Some(("ImageUpdateFailed", result.message())),
    }

    if result.outcome != UpdateOutcome::Succeeded && !result.update.backups.is_empty() {
        record.protected_backups.push(result.update.backups.clone());
        record.protected_backups.dedup();
        if record.protected_backups.len() > usize::from(KEPT_BACKUPS) {
            record.protected_backups.remove(0);
        }
    }
    record.last_result = Some(result);
}
