//! Returns the data of a failed trial through ordinary VolumeRestores, one after the other. They keep what they
//! replace. The app stays stopped until the last one has succeeded, so it never runs on a mixture.

use minipod_api_types::{
    image_updates::{self, UpdateBackup},
    update_trial::{Trial, TrialData},
};
use minipod_proto::{
    Kind,
    data_kinds::{self, Phase, RestoreSpec, RestoredClaim, VolumeRestore},
    v1::{Object, ObjectMeta},
};

use super::{super::subject::UpdateSubject, scope::stored_claim};
use crate::{ControllerPlan, PlanContext, PlannedWrite, owner::hash_for_name};

/// The delay before a failed restore is repeated, for example after a full disk.
const RETRY_DELAY_S: i64 = 60;

/// Takes the next step. Returns whether all data is back.
pub(super) fn advance(
    subject: &UpdateSubject,
    trial: &mut Trial,
    backup: &UpdateBackup,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> bool {
    let Some(item) = trial.data.get(trial.restored) else { return true };
    let name = format!("update-{}-{}", hash_for_name(&trial.policy_uid, 10), trial.restored);

    let Some(stored) = context.view.get(Kind::VolumeRestore, &subject.document.key_of(&name)) else {
        plan.writes.push(PlannedWrite::Create(new_restore(subject, name, item, backup, context)));
        if let Some(refusal) = context.last_refusal {
            refusal.clone_into(&mut trial.restore_failure);
        }
        return false;
    };

    let status = VolumeRestore::read(&stored).unwrap_or_default().status;
    match status.phase {
        Phase::Succeeded => {
            trial.restored += 1;
            trial.restore_failure.clear();
        }
        Phase::Failed => {
            trial.restore_failure = status.message;
            let failed_at = status.finished_at.unwrap_or_default();
            if context.is_ahead(failed_at) || context.is_past(failed_at.plus_seconds(RETRY_DELAY_S)) {
                plan.delete(&stored);
            }
        }
        _ => {}
    }

    false
}

/// Stops the restores of a trial that has ended early. The app may be serving again.
pub(super) fn cancel(subject: &UpdateSubject, context: &PlanContext, plan: &mut ControllerPlan) {
    for stored in subject.document.children(context.view, Kind::VolumeRestore) {
        if VolumeRestore::read(&stored).is_some_and(|restore| !restore.status.phase.is_finished()) {
            plan.delete(&stored);
        }
    }
}

fn new_restore(
    subject: &UpdateSubject,
    name: String,
    item: &TrialData,
    backup: &UpdateBackup,
    context: &PlanContext,
) -> Object {
    let author = subject.meta().annotations.get(image_updates::AUTHOR).cloned().unwrap_or_default();
    let annotations = [(data_kinds::AUTHOR.to_owned(), author)].into();
    let metadata = ObjectMeta { name, annotations, ..subject.document.child_metadata() };

    let mut spec = RestoreSpec {
        destination: backup.destination.clone(),
        backup: backup.name.clone(),
        claims: vec![RestoredClaim { name: item.claim.clone(), from: String::new() }],
        overwrite: true,
        ..RestoreSpec::default()
    };

    // The project's other directories stay as they are.
    let claim = stored_claim(&metadata.namespace, &item.claim, context.view).unwrap_or_default();
    let root = claim.host_paths().ok().flatten().map(|paths| paths.root).unwrap_or_default();
    if item.host_path == root {
        claim.node().unwrap_or_default().clone_into(&mut spec.node);
    } else {
        spec.path.clone_from(&item.host_path);
    }

    data_kinds::new_object(Kind::VolumeRestore, &metadata, &spec)
}
