//! Combines the failed runs of a CronJob into one problem, which lasts until a run succeeds.

use minipod_api_types::CronJob;
use minipod_decisions::{owner::StoredDocument, timetable::next_time};
use minipod_proto::{Kind, v1::Time};

use super::Case;
use crate::{
    ProblemKind, ProblemObject, evaluation::Evaluation, findings::Finding, problem::one_line,
    schedules::describe_last_success,
};

impl Case<'_> {
    /// Of the failed runs of a CronJob, only the newest counts, and only until a later run succeeds.
    pub(super) fn drop_old_runs(&mut self, subject: &ProblemObject, evaluation: &Evaluation) {
        if subject.kind != Kind::CronJob.name() {
            return;
        }

        let ended_ms = |finding: &Finding| finding.since.map_or(0, |time| time.unix_ms());
        let failed = self.findings.extract_if(.., |finding| finding.problem.id.kind == ProblemKind::JobFailed);
        let failed = Vec::from_iter(failed.filter(|run| still_fails(subject, ended_ms(run), evaluation)));
        let oldest = failed.iter().filter_map(|run| run.since).min_by_key(Time::unix_ms);
        let Some(mut newest) = failed.into_iter().max_by_key(ended_ms) else { return };

        let scheduled = evaluation.estimated_start(oldest).and_then(|end| first_bad_run(subject, end, evaluation));
        newest.first_since = scheduled.or(oldest);
        if let Some(cron_job) = evaluation.view.get_typed::<CronJob>(&subject.key()) {
            newest.problem.cause = one_line(&format!("{}; {}", newest.problem.cause, describe_last_success(&cron_job)));
        }
        self.findings.push(newest);
    }
}

/// Whether a CronJob is in use, and has had no success since this time.
fn still_fails(cron_job: &ProblemObject, since_ms: i64, evaluation: &Evaluation) -> bool {
    let Some(stored) = cron_job.get(evaluation.view) else { return false };
    let Some(CronJob { spec, status, .. }) = stored.content() else { return false };
    let is_later = |success: Time| success.unix_ms() >= since_ms || evaluation.timers.is_ahead(since_ms);
    !spec.suspend && !status.last_successful_time.is_some_and(is_later)
}

/// The time of a CronJob's first run after its last success, unless that is the run that has failed at `end`.
/// By default a CronJob keeps only its last failed Job.
fn first_bad_run(cron_job: &ProblemObject, end: Time, evaluation: &Evaluation) -> Option<Time> {
    let stored = StoredDocument::of(cron_job.get(evaluation.view)?)?;
    let success = stored.object.content::<CronJob>()?.status.last_successful_time;
    let first = next_time(stored.spec_json(), success.or(stored.meta().creation_timestamp)?)?;
    (next_time(stored.spec_json(), first)?.seconds <= end.seconds).then_some(first)
}

/// Keeps a CronJob's problem listed while its next run is active, because nothing shows the failure once the failed Job
/// is gone.
pub(super) fn hold_failed_runs(evaluation: &mut Evaluation) {
    let before = evaluation.before;
    for (id, observation) in before.iter().filter(|(id, _)| id.kind == ProblemKind::JobFailed) {
        if evaluation.is_listed(id) || !still_fails(&id.object, observation.since_ms, evaluation) {
            continue;
        }

        // A CronJob that has no run is a new one with the same name.
        let cron_job = evaluation.view.get_typed::<CronJob>(&id.object.key());
        let is_running = cron_job.is_some_and(|cron_job| !cron_job.status.active.is_empty());
        match &observation.listed {
            Some(problem) if is_running => evaluation.list(None, problem.clone()),
            _ => evaluation.hide(id.clone()),
        }
    }
}
