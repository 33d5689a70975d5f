//! The bad states in an object's record of automatic image updates.

use minipod_api_types::image_updates::{KINDS, UpdateRecord};
use minipod_proto::{Kind, v1::ObjectMeta};

use super::Finding;
use crate::{ProblemKind, ProblemObject};

pub(super) fn of_record(kind: Kind, meta: &ObjectMeta) -> Vec<Finding> {
    let record = if KINDS.contains(&kind) { UpdateRecord::of(meta) } else { None };
    let Some(record) = record else { return Vec::new() };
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
        let remedy = format!("run minictl rollout undo{restore}");

        let since = Some(result.finished_at);
        let mut finding = Finding::new(ProblemKind::ImageUpdateFailed, subject, &result.message(), since);
        finding.problem.remedy = remedy;
        findings.push(finding);
    }

    findings
}
