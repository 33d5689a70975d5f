//! Problem rules for backup plans whose backups fail, will fail, are overdue or do not run. A plan has one of these
//! problems at a time. A backup plan specifies what to back up, when, and to which *destination* (a node directory or
//! S3 bucket).

use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, BackupPlan, Phase},
    v1::Time,
};

use super::{DAY_S, backup_command, report, report_overdue};
use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

/// The API server retries a failed backup. A retry within this time, or within this many attempts, may succeed.
const RETRY_S: i64 = 600;
const ATTEMPTS: u32 = 3;
/// A one-off backup may wait this long before it starts copying.
const WAIT_S: i64 = 600;

pub(super) fn find(evaluation: &mut Evaluation, plans: &[BackupPlan], destinations: &[BackupDestination]) {
    for plan in plans {
        let is_scheduled = !plan.spec.schedule.is_empty();
        find_missing_claims(evaluation, plan);
        if is_scheduled && plan.spec.suspend {
            find_suspension(evaluation, plan);
        } else if let Some(why) = is_scheduled.then(|| blocker(evaluation, plan, destinations)).flatten() {
            let cause = format!("the plan cannot make its next backup, because {why}");
            report(evaluation, plan.metadata.creation_timestamp, problem(ProblemKind::BackupBlocked, plan, &cause));
        } else if is_failing(plan) {
            find_failure(evaluation, plan);
        } else {
            find_delay(evaluation, plan);
        }
    }
}

/// Whether the plan's last attempt has failed, in whole or in part.
pub(super) fn is_failing(plan: &BackupPlan) -> bool {
    plan.status.phase == Phase::Failed || plan.status.failures > 0
}

fn problem(kind: ProblemKind, plan: &BackupPlan, cause: &str) -> Problem {
    let object = ProblemObject::of(plan.kind(), &plan.metadata);
    let command = object.command("describe");
    Problem::new(kind, object, cause, command)
}

fn find_failure(evaluation: &mut Evaluation, plan: &BackupPlan) {
    let status = &plan.status;
    let why = if status.last_failure.is_empty() { &status.message } else { &status.last_failure };
    let state = if status.phase == Phase::Succeeded { "is incomplete" } else { "has failed" };
    let problem = problem(ProblemKind::BackupFailed, plan, &format!("the last backup {state}: {why}"));

    // The due time does not advance while attempts fail.
    let times = [status.due_at, status.unfinished_at, status.finished_at].into_iter().flatten();
    let since = times.filter(|time| time.seconds <= evaluation.now.seconds).min_by_key(|time| time.seconds);
    let is_final = match status.phase {
        Phase::Failed => plan.spec.schedule.is_empty(),
        Phase::Succeeded if plan.spec.schedule.is_empty() => true,
        // A partial backup has a new due time.
        _ => status.failures >= ATTEMPTS && status.due_at.is_some_and(|due| due.seconds > evaluation.now.seconds),
    };

    let retried_ms = since.map_or(0, |since| since.unix_ms().saturating_add(evaluation.time_scale.ms(RETRY_S)));
    let due_ms = plan.overdue_at().map_or(retried_ms, |overdue| overdue.unix_ms().min(retried_ms));
    if is_final || evaluation.has_begun(&problem.id) || evaluation.is_due_or_requeue_ms(due_ms) {
        report(evaluation, since, problem);
    } else {
        evaluation.report_early(&problem);
        evaluation.hide(problem.id.clone());
        evaluation.report_pending(since, problem);
    }
}

fn find_delay(evaluation: &mut Evaluation, plan: &BackupPlan) {
    let status = &plan.status;
    let why = if status.phase.is_finished() || status.message.is_empty() {
        "no API server has begun it"
    } else {
        &status.message
    };

    if let Some((due, overdue)) = status.due_at.zip(plan.overdue_at()) {
        let problem = problem(ProblemKind::BackupOverdue, plan, &format!("the backup of {due} is overdue: {why}"));
        report_overdue(evaluation, false, due, overdue.seconds.saturating_sub(due.seconds), problem);
    } else if plan.spec.schedule.is_empty() && !plan.spec.suspend && status.phase == Phase::Waiting {
        let problem = problem(ProblemKind::BackupOverdue, plan, &format!("the backup still waits: {why}"));
        if let Some(created) = plan.metadata.creation_timestamp {
            report_overdue(evaluation, false, created, evaluation.time_scale.ms(WAIT_S) / 1_000, problem);
        }
    }
}

/// A suspension that skips no backup is not a problem. Restoring a cluster also suspends plans.
fn find_suspension(evaluation: &mut Evaluation, plan: &BackupPlan) {
    let last = plan.status.last_backup_at.or(plan.metadata.creation_timestamp);
    let known = last.filter(|last| !evaluation.timers.is_ahead(last.unix_ms()));
    let gap_ms = evaluation.time_scale.ms(longest_gap_days(&plan.spec.schedule) * DAY_S);
    if known.is_none_or(|last| evaluation.is_due_or_requeue_ms(last.unix_ms().saturating_add(gap_ms))) {
        let command = backup_command(&["resume", &plan.metadata.name], &plan.metadata.namespace);
        let problem = problem(ProblemKind::BackupSuspended, plan, "the plan is suspended, and makes no backups");
        report(evaluation, known, Problem { command, ..problem });
    }
}

/// The PVCs that are still missing after the cluster's datastore was restored.
fn find_missing_claims(evaluation: &mut Evaluation, plan: &BackupPlan) {
    let status = &plan.status;
    let destination = &plan.spec.destination;
    let unknown =
        status.unknown_claims.iter().filter(|key| evaluation.view.get(Kind::PersistentVolumeClaim, key).is_none());
    let unknown = Vec::from_iter(unknown.filter_map(|key| key.split_once('/')));
    let (cause, command) = match unknown.first() {
        _ if status.awaits_claims => (
            "the cluster comes from a backup, and some PVCs are not back yet".to_owned(),
            backup_command(&["restore", "latest", "--from", destination], ""),
        ),
        Some((namespace, name)) => (
            format!(
                "PVC {namespace}/{name} is newer than the restored datastore, and only a backup has it; restore it, \
                 or delete that backup"
            ),
            backup_command(&["restore", "latest", "--from", destination, "--claim", name], namespace),
        ),
        None => return,
    };

    let count = u32::try_from(unknown.len().max(1)).unwrap_or(u32::MAX);
    let problem = Problem { command, count, ..problem(ProblemKind::RestoreIncomplete, plan, &cause) };
    report(evaluation, None, problem);
}

/// An upper bound for the time between two backups. A change to daylight saving time can skip one of them.
fn longest_gap_days(schedule: &str) -> i64 {
    match schedule.split_whitespace().collect::<Vec<_>>()[..] {
        ["@hourly" | "@daily" | "@midnight"] | [_, _, "*", "*", "*"] => 2,
        ["@weekly"] | [_, _, "*", "*", _] => 14,
        ["@monthly"] | [_, _, _, "*", _] => 122,
        // The next 29 February can be eight years away.
        _ => 8 * 366,
    }
}

/// Why a schedule has no next time, or cannot use its destination or a PVC that it lists.
fn blocker(evaluation: &Evaluation, plan: &BackupPlan, destinations: &[BackupDestination]) -> Option<String> {
    let BackupPlan { metadata, spec, status } = plan;
    let is_too_late =
        |due: &Time| due.seconds > evaluation.now.seconds + longest_gap_days(&spec.schedule) * DAY_S + WAIT_S;
    if status.observed_generation > 0 && status.observed_generation == metadata.generation && status.due_at.is_none() {
        return Some(format!("the schedule {:?} has no next time", spec.schedule));
    } else if let Some(due) = status.due_at.filter(is_too_late) {
        return Some(format!("it is due at {due}, too far in the future for the schedule; compare the clocks"));
    }

    plan.destination_obstacle(destinations).or_else(|| {
        let is_missing = |name: &&String| {
            evaluation.view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", metadata.namespace)).is_none()
        };
        Some(format!("PVC {:?} does not exist", spec.claims.iter().find(is_missing)?))
    })
}
