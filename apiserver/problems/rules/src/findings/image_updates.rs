//! The bad states in an object's record of automatic image updates.

use minipod_api_types::image_updates::{KINDS, UpdateRecord};
use minipod_proto::{Kind, v1::ObjectMeta};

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

    if let Some(result) = record.last_result.filter(|result| result.is_unresolved) {
        let restore = match &result.update.backups[..] {
            [] => String::new(),
            [only] => format!("; if the new version has changed the data, then run {}", only.restore_command()),
            _ => "; minictl why lists the backups to restore".to_owned(),
        };
        let target = format!("{}/{}", kind.name().to_lowercase(), meta.name);
        let remedy = format!("run {}{restore}", minictl(&["rollout", "undo", &target], &meta.namespace));

        let since = Some(result.finished_at);
        let mut finding = Finding::new(ProblemKind::ImageUpdateFailed, subject, &result.message(), since);
        finding.problem.remedy = remedy;
        findings.push(finding);
    }

    findings
}

#[cfg(test)]
mod tests {
    use minipod_api_types::image_updates::UpdateResult;
    use minipod_proto::annotation_record::AnnotationRecord;

    use super::*;

    #[test]
    fn the_remedy_for_a_failed_update_is_a_complete_command() {
        let mut meta = ObjectMeta { name: "logs".into(), namespace: "shop".into(), ..ObjectMeta::default() };
        let result = UpdateResult { is_unresolved: true, ..UpdateResult::default() };
        UpdateRecord { last_result: Some(result), ..UpdateRecord::default() }.write(&mut meta);

        assert_eq!(of_record(Kind::Sidecar, &meta)[0].problem.remedy, "run minictl rollout undo sidecar/logs -n shop");
    }
}
