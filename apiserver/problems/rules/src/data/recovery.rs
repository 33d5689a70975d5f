//! The problem rule for a backup schedule that runs, but could not bring an app back after the loss of a machine.
//! `minipod_apiserver_recovery` finds the gaps. An app that no schedule covers causes no problem.

use std::collections::BTreeMap;

use minipod_apiserver_recovery::{AppAssessment, Gap, GapReason, RecoveryFacts, assess};
use minipod_proto::{
    Kind,
    data_kinds::BackupPlan,
    v1::{ProblemSubject, recovery_gap::Effect, recovery_part},
};

use super::{plans::is_failing, report};
use crate::{Problem, ProblemId, ProblemKind, ProblemObject, evaluation::Evaluation, problem::minictl};

pub(super) fn find(evaluation: &mut Evaluation, plans: &[BackupPlan]) {
    let namespaces = scheduled_namespaces(plans);
    let facts = RecoveryFacts { datastore: evaluation.facts.data.datastore.clone(), ..RecoveryFacts::default() };
    let apps: Vec<_> =
        namespaces.into_iter().flat_map(|namespace| assess(evaluation.view, &facts, namespace)).collect();

    // For each plan, the first gap of each app, without those that another problem reports.
    let mut by_plan = BTreeMap::<ProblemObject, Vec<(&AppAssessment, &Gap)>>::new();
    for app in &apps {
        for (gap, is_reported) in losses(evaluation, app) {
            let Some(plan) = &gap.failed_plan else { continue };
            let found = by_plan.entry(object_of(plan)).or_default();
            if !is_reported && found.last().is_none_or(|(last, _)| last.app != app.app) {
                found.push((app, gap));
            }
        }
    }

    for plan in plans {
        let object = ProblemObject::of(plan.kind(), &plan.metadata);
        let Some(gaps) = by_plan.remove(&object) else { continue };

        match problem(&object, &gaps) {
            Some(problem) if !is_failing(plan) => {
                let since = evaluation.estimated_start(plan.status.last_backup_at);
                report(evaluation, since, problem);
            }
            _ => evaluation.hide(ProblemId { object, kind: ProblemKind::AppNotRecoverable }),
        }
    }
}

/// The namespaces that have a schedule, or only the empty one if the cluster has.
fn scheduled_namespaces(plans: &[BackupPlan]) -> Vec<&str> {
    let scheduled = plans.iter().filter(|plan| !plan.spec.schedule.is_empty() && !plan.spec.suspend);
    let mut namespaces: Vec<&str> = scheduled.map(|plan| plan.metadata.namespace.as_str()).collect();
    if namespaces.contains(&"") {
        return vec![""];
    }

    namespaces.dedup();
    namespaces
}

/// The gaps that would cost an app a part, each with whether another kind of problem reports its cause.
fn losses<'a>(evaluation: &Evaluation, app: &'a AppAssessment) -> Vec<(&'a Gap, bool)> {
    let mut losses = Vec::new();
    for part in &app.parts {
        let is_claim_reported = part.kind == recovery_part::Kind::Claim && has_own_problem(evaluation, app, &part.name);
        for gap in part.gaps.iter().filter(|gap| gap.effect == Effect::Loss) {
            let is_reported = matches!(
                gap.reason,
                GapReason::CopyUnavailable | GapReason::BackupDamaged | GapReason::RecordUnreadable
            );
            losses.push((gap, is_reported || is_claim_reported));
        }
    }

    losses
}

/// Whether `ClaimLost`, `ClaimNotBackedUp`, `ClaimCopyOld` or `RecordUnreadable` covers a PVC. One with a standby
/// policy has a gap only while that copy is unusable.
fn has_own_problem(evaluation: &Evaluation, app: &AppAssessment, name: &str) -> bool {
    let stored = evaluation.view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", app.app.namespace));

    stored.as_ref().and_then(|object| object.as_claim()).is_some_and(|claim| {
        let Ok(data) = claim.data() else { return true };
        claim.is_lost() || data.backup.is_none() || !data.backup_problem.is_empty() || data.standby_policy().is_some()
    })
}

fn object_of(subject: &ProblemSubject) -> ProblemObject {
    ProblemObject { kind: subject.kind.clone(), namespace: subject.namespace.clone(), name: subject.name.clone() }
}

fn problem(plan: &ProblemObject, gaps: &[(&AppAssessment, &Gap)]) -> Option<Problem> {
    let (first, gap) = gaps.first()?;
    let command = match plan.namespace.as_str() {
        "" => minictl(&["backup", "status", "-A"], ""),
        namespace => minictl(&["backup", "status"], namespace),
    };

    let others = match gaps.len() - 1 {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let cause = format!("{}{others} would not survive the loss of a machine: {}", object_of(&first.app), gap.cause);

    let mut problem = Problem::new(ProblemKind::AppNotRecoverable, plan.clone(), &cause, command);
    problem.count = u32::try_from(gaps.len()).unwrap_or(u32::MAX);
    problem.reason = gap.reason.name();
    Some(problem)
}
