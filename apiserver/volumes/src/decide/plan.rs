//! Computes a backup plan's schedule and status. Stored timestamps are never trusted: a clock may have been wrong.

use minipod_api_types::ClusterView;
use minipod_backup::Manifest;
use minipod_clock::Timers;
use minipod_decisions::timetable;
use minipod_proto::{
    data_kinds::{BackupPlan, Phase, PlanSpec, PlanStatus},
    v1::Time,
};

use super::{
    agenda::{Action, after, expiry_ms},
    content::{awaits_data, claims_of, is_wanted},
    retention::{is_complete, is_damaged},
};
use crate::job_error::{JobError, JobErrorKind, mebibytes};

/// The name prefix of cluster backups. Plan names contain no dot, so a tenant's backup cannot have this prefix.
pub const CLUSTER_PREFIX: &str = "cluster.";
/// Maximum number of attempts for a plan without a schedule.
const ONE_OFF_ATTEMPTS: u32 = 3;
/// The retry delay for a one-off backup, which a user is waiting for.
const ONE_OFF_RETRY_SECONDS: i64 = 5;
/// Maximum back-off after failed scheduled backups. It starts at one minute.
const MAX_BACKOFF_SECONDS: i64 = 3_600;
/// A PVC whose pods were frozen for longer than `maxPauseSeconds` is skipped for this long. A daily schedule retries it
/// every day.
const TOO_SLOW_SECONDS: i64 = 20 * 3_600;
/// Maximum number of warnings in the status. The backup's manifest has all of them.
const MAX_WARNINGS: usize = 20;

/// The fields that a plan shares with a CronJob.
pub(super) fn timetable(spec: &PlanSpec) -> serde_json::Value {
    let times = PlanSpec { schedule: spec.schedule.clone(), time_zone: spec.time_zone.clone(), ..PlanSpec::default() };
    serde_json::json!(times)
}

/// The first scheduled run after `time`.
pub fn next_time(plan: &BackupPlan, time: Time) -> Option<Time> {
    timetable::next_time(&timetable(&plan.spec), time)
}

/// A plan's jobs, with their due times in Unix milliseconds.
pub(super) fn jobs(view: &dyn ClusterView, plan: &BackupPlan, timers: Timers) -> Vec<(Action, i64)> {
    let now_ms = timers.now_ms;
    let status = &plan.status;
    let is_seen = status.observed_generation == plan.metadata.generation;
    if plan.spec.schedule.is_empty() {
        return match status.phase.is_finished() && is_seen {
            true => vec![(Action::Expire, expiry_ms(status.finished_at, timers))],
            false if plan.spec.suspend => Vec::new(),
            false => vec![(Action::Backup, after(status.finished_at, ONE_OFF_RETRY_SECONDS, now_ms))],
        };
    }

    let next = next_time(plan, Time::from_unix_ms(now_ms));
    let is_too_far = status.due_at.zip(next).is_some_and(|(due, next)| due.unix_ms() > next.unix_ms());
    if !is_seen || is_too_far || corrected_due(plan, now_ms).is_some() || has_claims_back(view, plan) {
        return vec![(Action::Schedule, 0)];
    }

    let Some((due, overdue)) = status.due_at.zip(plan.overdue_at()) else { return Vec::new() };
    let failed_at = status.finished_at.filter(|_| status.phase == Phase::Failed);
    let backoff_seconds = (30_i64 << status.failures.min(10)).min(MAX_BACKOFF_SECONDS);

    // The back-off after one PVC's failures must not delay the next backup of the others.
    let regular_ms = failed_at.and_then(|time| next_time(plan, time)).map_or(i64::MAX, |time| time.unix_ms());
    let retry_ms = after(failed_at, backoff_seconds, now_ms).min(regular_ms);
    vec![(Action::Backup, due.unix_ms().max(retry_ms)), (Action::ReportOverdue, overdue.plus_seconds(1).unix_ms())]
}

/// The corrected due time, if the stored one comes from a clock that was behind: it is before the last backup, or
/// before the plan's creation. An extra backup at each such boot would displace the older ones.
fn corrected_due(plan: &BackupPlan, now_ms: i64) -> Option<Time> {
    let status = &plan.status;
    let due = status.due_at.filter(|_| status.failures == 0 && status.unfinished.is_empty())?;
    let known = status.last_backup_at.or(plan.metadata.creation_timestamp);
    next_time(plan, known.filter(|time| due.seconds < time.seconds && time.unix_ms() <= now_ms)?)
}

fn has_claims_back(view: &dyn ClusterView, plan: &BackupPlan) -> bool {
    plan.status.awaits_claims
        && plan.status.phase == Phase::Succeeded
        && !claims_of(view, "").iter().any(|claim| is_wanted(&plan.spec, claim) && awaits_data(claim))
}

/// The status after the plan or the clock has changed. A backup that is due stays due.
pub fn scheduled(view: &dyn ClusterView, plan: &BackupPlan, now: Time) -> PlanStatus {
    let mut status = plan.status.clone();
    let due = corrected_due(plan, now.unix_ms()).or(status.due_at);
    status.due_at = due.filter(|due| due.unix_ms() <= now.unix_ms()).or_else(|| next_time(plan, now));
    if status.observed_generation != plan.metadata.generation {
        status.observed_generation = plan.metadata.generation;
        // The change may have fixed the cause of a failure, so the next attempt need not wait.
        status.finished_at = status.finished_at.filter(|_| status.failures == 0);
        if status.failures > 0 && status.phase == Phase::Succeeded {
            status.due_at = Some(now);
        }
        status.too_slow.clear();
        status.too_slow_at = None;
    }

    if has_claims_back(view, plan) {
        status.awaits_claims = false;
        status.restored_from.clear();
    }

    if plan.spec.suspend {
        status.due_at = None;
        status.phase = Phase::Waiting;
        "the plan is suspended".clone_into(&mut status.message);
    } else if let Some(due) = status.due_at.filter(|_| status.failures == 0 && status.phase != Phase::Copying) {
        status.message = format!("the next backup is due at {due}");
    }

    status
}

/// The status at the start of an attempt, with the backup's name in `unfinished`. `all` are the backups in the plan's
/// own repository.
///
/// Until the next scheduled run, attempts resume the unfinished backup, so that no work is repeated.
pub fn status_at_start(plan: &BackupPlan, all: &[Manifest], now: Time) -> PlanStatus {
    let mut status = PlanStatus { phase: Phase::Copying, awaits_stop: false, ..plan.status.clone() };
    let name = plan.status.unfinished.as_str();
    let stored = all.iter().find(|backup| backup.name == name);
    let began = status.unfinished_at.or(stored.map(|backup| Time::from_unix_ms(backup.time_ms)));
    let is_single = plan.spec.schedule.is_empty();
    let is_current = began.is_some_and(|began| match next_time(plan, began) {
        Some(next) => (began.seconds..next.seconds).contains(&now.seconds),
        None => !plan.status.phase.is_finished(),
    });

    // Never add to the backup that the cluster was restored from, to a corrupt one, or to one that was never checked.
    let is_closed = name == status.restored_from || stored.is_some_and(|old| is_damaged(old) || old.sequence == 0);
    if is_current && (!is_closed || stored.is_some_and(is_complete)) {
        status.unfinished = name.to_owned();
        status.unfinished_at = began;
    } else {
        // The name may be taken, because a clock that was set back passes the same second twice.
        let mut names = (now.seconds..).map(|seconds| backup_name(plan, seconds));
        let free = names.find(|new| new != name && all.iter().all(|backup| backup.name != *new));
        status.unfinished = free.unwrap_or_default();
        status.unfinished_at = Some(now);
        if is_single || after(status.too_slow_at, TOO_SLOW_SECONDS, now.unix_ms()) <= now.unix_ms() {
            status.too_slow.clear();
            status.too_slow_at = None;
        }
    }

    status.message = format!("backup {} is being made", status.unfinished);
    status
}

fn backup_name(plan: &BackupPlan, seconds: i64) -> String {
    let prefix = if plan.metadata.namespace.is_empty() { CLUSTER_PREFIX } else { "" };
    let digits: String = Time::from_unix(seconds, 0).to_string().chars().filter(char::is_ascii_digit).collect();
    let (day, time) = digits.split_at(digits.len().saturating_sub(6));
    format!("{prefix}{}-{day}-{time}", plan.metadata.name)
}

/// The result of a backup attempt, overall or for one namespace.
#[derive(Debug, Default)]
pub struct AttemptOutcome {
    /// The backup's current manifest in the repository.
    pub manifest: Option<Manifest>,
    /// The errors that make the attempt count as failed.
    pub failures: Vec<JobError>,
    /// Data that no backup can have, and persistent, tenant-caused failures in a scheduled cluster backup. They are
    /// counted, but trigger no retry.
    pub tolerated: Vec<JobError>,
    /// The PVCs that have exceeded `maxPauseSeconds` in this attempt, as `NAMESPACE/NAME`.
    pub too_slow: Vec<String>,
    /// Failures that do not affect the backup's content, each with its event reason.
    pub warnings: Vec<(&'static str, String)>,
}

impl From<JobError> for AttemptOutcome {
    fn from(error: JobError) -> AttemptOutcome {
        AttemptOutcome { failures: vec![error], ..AttemptOutcome::default() }
    }
}

/// The status at the end of an attempt.
pub fn status_at_end(plan: &BackupPlan, outcome: &AttemptOutcome, now: Time) -> PlanStatus {
    let mut status = plan.status.clone();
    status.finished_at = Some(now);
    status.observed_generation = plan.metadata.generation;
    status.too_slow.extend(outcome.too_slow.iter().cloned());
    status.too_slow_at = status.too_slow_at.or((!status.too_slow.is_empty()).then_some(now));

    let left_out = outcome.manifest.iter().flat_map(|manifest| &manifest.left_out);
    let left_out = left_out.filter(|sentence| outcome.warnings.iter().all(|(_, warning)| warning != *sentence));
    let warnings = outcome.warnings.iter().map(|(_, sentence)| sentence).chain(left_out);
    status.warnings = warnings.take(MAX_WARNINGS).cloned().collect();
    if let [first, others @ ..] = &outcome.failures[..] {
        status.failures += 1;
        let is_hopeless = outcome.failures.iter().all(|error| error.kind == JobErrorKind::Fail);
        let is_last = is_hopeless || status.failures >= ONE_OFF_ATTEMPTS;
        status.phase = if is_last || !plan.spec.schedule.is_empty() { Phase::Failed } else { Phase::Waiting };
        status.message = match others.len() {
            0 => first.message().to_owned(),
            count => format!("{} (further failures: {count})", first.message()),
        };
        status.last_failure.clone_from(&status.message);
    } else if let Some(manifest) = &outcome.manifest {
        let claims = manifest.total_claims + manifest.claims.len() as u64;
        let bytes = manifest.total_bytes + manifest.claims.iter().map(|copy| copy.bytes).sum::<u64>();
        let state = match &manifest.missing[..] {
            [] => "is complete".to_owned(),
            [only] => format!("lacks {only}"),
            [first, others @ ..] => format!("lacks {first} and {} more", others.len()),
        };

        status.phase = Phase::Succeeded;
        status.message = format!("backup {} {state}; PVCs: {claims}, data: {}", manifest.name, mebibytes(bytes));

        // A late attempt may finish after the next scheduled run, when the other PVCs are due for another backup.
        let began = status.unfinished_at.filter(|began| status.failures > 0 && began.seconds < now.seconds);
        status.due_at = next_time(plan, began.unwrap_or(now));
        (status.done_bytes, status.total_bytes) = (bytes, bytes);
        status.failures = if outcome.tolerated.is_empty() { 0 } else { status.failures + 1 };
        outcome.tolerated.first().map_or("", JobError::message).clone_into(&mut status.last_failure);
        status.last_backup.clone_from(&manifest.name);
        status.last_backup_at = Some(Time::from_unix_ms(manifest.time_ms));
        status.unfinished.clear();
        status.unfinished_at = None;
    }

    status
}

/// Whether the plan still exists.
pub fn exists(view: &dyn ClusterView, plan: &BackupPlan) -> bool {
    let key = format!("{}/{}", plan.metadata.namespace, plan.metadata.name);
    view.get(plan.kind(), key.trim_start_matches('/')).is_some_and(|stored| stored.meta().uid == plan.metadata.uid)
}
