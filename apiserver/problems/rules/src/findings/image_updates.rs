//! The bad states in an object's record of automatic image updates.

use minipod_api_types::image_updates::{ImageUpdate, KINDS, UpdateRecord};
use minipod_proto::{
    Kind,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    policies::TRIAL_POLICY,
    v1::ObjectMeta,
};

use super::Finding;
use crate::{ProblemKind, ProblemObject, problem::minictl};

pub(super) fn of_record(kind: Kind, meta: &ObjectMeta) -> Vec<Finding> {
    if !KINDS.contains(&kind) {
        return Vec::new();
    }

    // An unreadable record is a problem of its own.
    let Ok(Some(record)) = UpdateRecord::of(meta) else { return Vec::new() };
    let subject = ProblemObject::of(kind, meta);
    let mut findings = Vec::new();

    if let Some(blocker) = record.blocker() {
        let cause = format!("its images are not updated: {}", blocker.message);
        findings.push(Finding::new(ProblemKind::ImageUpdateBlocked, subject.clone(), &cause, Some(blocker.time)));
    }

    if let Some((update, trial)) = record.closed_trial().filter(|(_, trial)| !trial.restore_failure.is_empty()) {
        let cause = format!(
            "the update of {} has failed, and the app is down until its earlier data is restored: {}",
            update.summary(),
            trial.restore_failure
        );
        let mut finding = Finding::new(ProblemKind::ImageUpdateFailed, subject, &cause, Some(trial.since));
        finding.problem.remedy = format!(
            "fix that cause, and the restore is repeated within a minute; to restore by hand instead, first run {}",
            minictl(&["delete", "networkpolicy", TRIAL_POLICY], &meta.namespace)
        );
        findings.push(finding);
    } else if let Some(result) = record.last_result.as_ref().filter(|result| result.is_unresolved) {
        let since = Some(result.finished_at);
        let mut finding = Finding::new(ProblemKind::ImageUpdateFailed, subject, &result.message(), since);
        finding.problem.remedy = remedy(kind, meta, &result.update);
        findings.push(finding);
    }

    findings
}

fn remedy(kind: Kind, meta: &ObjectMeta, update: &ImageUpdate) -> String {
    let target = format!("{}/{}", kind.name().to_lowercase(), meta.name);
    let undo = minictl(&["rollout", "undo", &target], &meta.namespace);
    let is_held = GuardVerdict::of(meta).ok().flatten().is_some_and(|verdict| verdict.phase == RolloutPhase::Held);

    match &update.backups[..] {
        _ if update.has_returned() => format!("updates go on with the tag's next version; to clear this, run {undo}"),
        [] => format!("run {undo}"),
        [only] if is_held => {
            format!(
                "to return to the old version and its data, run {}; that loses {}",
                only.restore_command(),
                only.loss()
            )
        }
        [only] => format!(
            "run {undo}; if the new version has changed the data, then run {}, which loses {}",
            only.restore_command(),
            only.loss()
        ),
        _ => format!("run {undo}; minictl why lists the backups to restore"),
    }
}

#[cfg(test)]
mod tests {
    use minipod_api_types::{
        image_updates::{UpdateBackup, UpdateResult},
        update_trial::Trial,
    };
    use minipod_proto::{
        annotation_record::AnnotationRecord,
        guarded_rollouts::{GUARDED, RELEASE},
        v1::Time,
    };

    use super::*;

    #[test]
    fn the_remedy_for_a_failed_update_is_a_complete_command() {
        let mut meta = ObjectMeta { name: "logs".into(), namespace: "shop".into(), ..ObjectMeta::default() };
        let result = UpdateResult { is_unresolved: true, ..UpdateResult::default() };
        UpdateRecord { last_result: Some(result), ..UpdateRecord::default() }.write(&mut meta);

        assert_eq!(of_record(Kind::Sidecar, &meta)[0].problem.remedy, "run minictl rollout undo sidecar/logs -n shop");
    }

    #[test]
    fn a_held_update_has_one_command_and_its_loss_and_a_returned_one_needs_no_restore() {
        let time = Some(Time::from_unix(1_800_000_000, 0));
        let backup = UpdateBackup { namespace: "shop".into(), destination: "nas".into(), name: "b".into(), time };
        let mut update = ImageUpdate { backups: vec![backup], ..ImageUpdate::default() };
        let mut meta = ObjectMeta { name: "web".into(), namespace: "shop".into(), ..ObjectMeta::default() };
        meta.annotations.insert(RELEASE.to_owned(), GUARDED.to_owned());
        GuardVerdict { phase: RolloutPhase::Held, ..GuardVerdict::default() }.write(&mut meta);

        assert_eq!(
            remedy(Kind::Deployment, &meta, &update),
            "to return to the old version and its data, run minictl backup restore b --from nas --overwrite -n shop; \
             that loses all writes to the volumes of namespace shop since 2027-01-15T08:00:00Z"
        );

        update.trial = Some(Trial { has_returned: true, ..Trial::default() });
        assert!(!remedy(Kind::Deployment, &meta, &update).contains("restore"));
    }
}
