//! Backs up volumes before an automatic update, through one unscheduled BackupPlan for each namespace. The plans run
//! with the permissions of the user who configured the updates.

use minipod_api_types::image_updates::{self, BACKUP_PURPOSE, BACKUP_TO, BackupPurpose, UpdateBackup, UpdateRecord};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    data_kinds::{self, BackupDestination, BackupPlan, Phase, PlanSpec},
    v1::ObjectMeta,
};

use super::{UpdateError, subject::UpdateSubject, volumes};
use crate::{
    ClusterView, ControllerPlan, PlanContext, PlannedWrite,
    owner::{hash_for_name, name_with_suffix},
};

/// A backup that finished longer ago is repeated before the rollout.
const MAX_AGE_S: i64 = 600;
/// Changes to plans trigger no reconcile pass.
const POLL_INTERVAL_S: i64 = 2;
/// This leaves room for the time in the names of the plan's backups.
const MAX_NAME_CHARS: usize = 47;

/// The plans that an update needs now. In a trial, that is one for the stopped app's data. Fails if a volume cannot be
/// backed up.
pub(super) fn wanted_plans(
    subject: &UpdateSubject,
    destination: &str,
    record: &UpdateRecord,
    view: &dyn ClusterView,
) -> Result<Vec<BackupPlan>, UpdateError> {
    let meta = subject.meta();
    let trial = record.closed_trial().map(|(_, trial)| trial);

    let name = plan_name(meta, trial.is_some());
    let claims = match trial {
        Some(trial) => volumes::claims_of_trial(&meta.namespace, trial, view),
        None => volumes::claims_of_app(subject, view)?,
    };

    let mut plans = Vec::new();
    for (namespace, claims) in claims {
        let protected = record.protected_backups.iter().flatten().filter(|backup| backup.namespace == namespace);
        let purpose = BackupPurpose {
            update: record.pending.as_ref().map(|update| update.id.clone()).unwrap_or_default(),
            claim_uids: claims.values().cloned().collect(),
            protected: protected.map(|backup| backup.name.clone()).collect(),
            is_of_stopped_app: trial.is_some(),
        };
        let annotations = [
            (BACKUP_PURPOSE.to_owned(), serde_json::json!(purpose).to_string()),
            (data_kinds::AUTHOR.to_owned(), meta.annotations.get(image_updates::AUTHOR).cloned().unwrap_or_default()),
        ];

        let destination = find_destination(destination, &namespace, view)?;
        plans.push(BackupPlan {
            metadata: ObjectMeta {
                name: name.clone(),
                namespace,
                annotations: annotations.into(),
                ..ObjectMeta::default()
            },
            spec: PlanSpec { destination, claims: claims.into_keys().collect(), ..PlanSpec::default() },
            ..BackupPlan::default()
        });
    }

    Ok(plans)
}

/// Retention goes by the plan's name, so it must not cover the backups of a former object with this name.
fn plan_name(subject: &ObjectMeta, is_of_stopped_app: bool) -> String {
    let suffix = hash_for_name(&subject.uid, 6) + if is_of_stopped_app { "-stopped" } else { "" };
    name_with_suffix(&format!("update-{}", subject.name.replace('.', "-")), &suffix, MAX_NAME_CHARS)
}

/// Whether the backup of a trial has saved all that it can while the app runs.
pub(super) fn awaits_stop(subject: &UpdateSubject, update_id: &str, view: &dyn ClusterView) -> bool {
    let stored = view.get(Kind::BackupPlan, &subject.document.key_of(&plan_name(subject.meta(), true)));
    stored.and_then(|object| BackupPlan::read(&object)).is_some_and(|plan| {
        let purpose = BackupPurpose::read(&plan.metadata).ok().flatten();
        plan.status.awaits_stop && purpose.is_some_and(|purpose| purpose.update == update_id)
    })
}

fn find_destination(name: &str, namespace: &str, view: &dyn ClusterView) -> Result<String, UpdateError> {
    let objects = view.list(Kind::BackupDestination, "");
    let all: Vec<BackupDestination> = objects.iter().filter_map(|object| BackupDestination::read(object)).collect();

    let obstacle = match data_kinds::find_destination(&all, name, |destination| &destination.metadata.name) {
        Some(found) if found.spec.admits(namespace) => return Ok(found.metadata.name.clone()),
        Some(found) => format!("destination {} does not admit namespace {namespace}", found.metadata.name),
        None if all.is_empty() => "there is no destination: create one with minictl backup destination".to_owned(),
        None => format!("there is no destination {name:?}: name one in {BACKUP_TO}"),
    };
    Err(UpdateError::Blocked(format!("the volumes of its app need a backup, and {obstacle}")))
}

/// Runs the plans. Returns their backups once all are complete and recent.
pub(super) fn make(
    wanted: &[BackupPlan],
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Result<Option<Vec<UpdateBackup>>, UpdateError> {
    let mut complete = Vec::new();
    let mut stale = Vec::new();
    for wanted in wanted {
        let key = format!("{}/{}", wanted.metadata.namespace, wanted.metadata.name);
        let Some(object) = context.view.get(Kind::BackupPlan, &key) else {
            if let Some(refusal) = context.last_refusal {
                return Err(UpdateError::Blocked(format!("the backup plan is rejected: {refusal}")));
            }
            let new = data_kinds::new_object(Kind::BackupPlan, &wanted.metadata, &wanted.spec);
            plan.writes.push(PlannedWrite::Create(new));
            continue;
        };

        let purpose = BackupPurpose::read(object.meta()).ok().flatten();
        if purpose.is_none() {
            return Err(UpdateError::Blocked(format!("backupplan {key} has the name that updates need: delete it")));
        }

        // An edited plan may exclude data.
        let BackupPlan { spec, status, .. } = BackupPlan::read(&object).unwrap_or_default();
        if Ok(&purpose) != BackupPurpose::read(&wanted.metadata).as_ref() || object.meta().generation > 1 {
            plan.delete(&object);
        } else if status.phase == Phase::Failed {
            return Err(UpdateError::Blocked(format!("backupplan {key} has failed: {}", status.message)));
        } else if status.phase == Phase::Succeeded {
            let finished_at = status.finished_at.unwrap_or_default();
            if context.is_ahead(finished_at) || context.is_past(finished_at.plus_seconds(MAX_AGE_S)) {
                stale.push(object);
            }

            let namespace = wanted.metadata.namespace.clone();
            let time = status.last_backup_at;
            complete.push(UpdateBackup { namespace, destination: spec.destination, name: status.last_backup, time });
        }
    }

    if complete.len() == wanted.len() {
        if stale.is_empty() {
            return Ok(Some(complete));
        }
        stale.iter().for_each(|object| plan.delete(object));
    }

    plan.wake_at(context.now.plus_seconds(POLL_INTERVAL_S));
    Ok(None)
}
