//! Problem rules for a backup destination's daily maintenance (`care` in the API), which verifies backups and frees
//! space. A destination is a node directory or S3 bucket that stores backups.

use std::{cell::LazyCell, collections::BTreeSet};

use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, BackupPlan, find_destination},
    v1::PersistentVolumeClaim,
};

use super::{DAY_S, backup_command, plans::is_failing, report, report_overdue, report_unless};
use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation, nodes::is_lost, problem::minictl};

/// Maintenance of a large destination may take a day.
const OVERDUE_S: i64 = 3 * DAY_S;

pub(super) fn find(
    evaluation: &mut Evaluation,
    all: &[BackupDestination],
    plans: &[BackupPlan],
    claims: &[&PersistentVolumeClaim],
) {
    let failing = plans.iter().filter(|plan| is_failing(plan) && !plan.spec.schedule.is_empty() && !plan.spec.suspend);
    let failing =
        failing.filter_map(|plan| find_destination(all, &plan.spec.destination, |found| &found.metadata.name));
    let failing = BTreeSet::from_iter(failing.map(|destination| &destination.metadata.name));
    let readable_records = claims.iter().flat_map(|claim| claim.data());
    let used =
        LazyCell::new(|| BTreeSet::from_iter(readable_records.filter_map(|data| Some(data.backup?.destination))));

    for destination in all {
        let name = &destination.metadata.name;
        // An unreadable record is a problem of its own.
        let Ok(maintenance) = destination.care() else { continue };
        for (namespace, damage) in &maintenance.damage {
            let object = ProblemObject { kind: "Backups".to_owned(), namespace: namespace.clone(), name: name.clone() };
            let command = backup_command(&["list", "--from", name], namespace);
            report(evaluation, None, Problem::new(ProblemKind::BackupDamaged, object, damage, command));
        }

        let problem = |cause: &str| {
            let object = ProblemObject::of(Kind::BackupDestination, &destination.metadata);
            let cause = format!("the daily check and prune {cause}");
            Problem::new(ProblemKind::BackupCareFailed, object, &cause, minictl(&["backup", "destinations"], ""))
        };

        let is_symptom_of_other_problem = failing.contains(name)
            || destination.spec.directory.as_ref().is_some_and(|directory| is_lost(evaluation.view, &directory.node));

        // A destination without backups gets no maintenance.
        let last =
            maintenance.cared_at.or_else(|| destination.metadata.creation_timestamp.filter(|_| used.contains(name)));
        match last {
            _ if !maintenance.problem.is_empty() => {
                report_unless(
                    evaluation,
                    is_symptom_of_other_problem,
                    maintenance.cared_at,
                    problem(&format!("has failed: {}", maintenance.problem)),
                );
            }
            // A timestamp in the future makes maintenance due immediately, so it persists only if maintenance does not
            // run.
            Some(last) if evaluation.timers.is_ahead(last.unix_ms()) => {
                let has_had_time = evaluation.is_due_or_requeue_ms(evaluation.timers.end_ms(last.unix_ms(), DAY_S));
                let problem = problem(&format!("counts from {last}, in the future; compare the clocks"));
                report_unless(evaluation, is_symptom_of_other_problem || !has_had_time, None, problem);
            }
            Some(last) => {
                report_overdue(
                    evaluation,
                    is_symptom_of_other_problem,
                    last,
                    OVERDUE_S,
                    problem(&format!("has not run since {last}")),
                );
            }
            None => {}
        }
    }
}
