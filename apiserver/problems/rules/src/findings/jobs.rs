//! The failed runs and attempts in the status of a Job or a CronJob.

use minipod_api_types::{CronJob, Job, JobCondition, SharedObject};
use minipod_decisions::{jobs, timetable::FORMER_TIME};
use minipod_proto::Kind;

use super::{Finding, Relation};
use crate::{
    ProblemKind, ProblemObject,
    problem::{counted, minictl},
};

/// The failed attempts from which a Job's retries are a lasting problem. With the default `backoffLimit`, the Job fails
/// before that.
const MANY_ATTEMPTS: i64 = 8;

/// `subject` is the Job, or its CronJob.
pub(super) fn of_job(object: &SharedObject, subject: ProblemObject) -> Option<Finding> {
    let job = object.content::<Job>()?;
    let own = ProblemObject::of(Kind::Job, object.meta());
    let mut finding = match jobs::outcome(&job.status) {
        Some((true, _)) => return None,
        Some((false, _)) => of_failure(job, &own, subject)?,
        None => of_retries(job, &own, subject)?,
    };

    finding.problem.relate([own]);
    Some(finding)
}

fn true_condition<'a>(job: &'a Job, name: &str) -> Option<&'a JobCondition> {
    job.status.conditions.iter().find(|condition| condition.r#type == name && condition.status == "True")
}

fn of_failure(job: &Job, own: &ProblemObject, subject: ProblemObject) -> Option<Finding> {
    let failed = true_condition(job, jobs::FAILURE.terminal)?;
    let cause = format!("the job {} has failed: {}", own.name, failed.message);
    let ended = failed.last_transition_time.unwrap_or_default();
    let mut finding = Finding::new(ProblemKind::JobFailed, subject, &cause, Some(ended));

    // While a failed pod exists, its own log replaces this command.
    if failed.reason == "BackoffLimitExceeded" {
        finding.problem.command = minictl(&["logs", &format!("job/{}", own.name), "--gone"], &own.namespace);
    }

    Some(finding)
}

fn of_retries(job: &Job, own: &ProblemObject, subject: ProblemObject) -> Option<Finding> {
    let Job { spec, status, .. } = job;
    // Parallel pods can all fail at once, for example with their node.
    let attempts = status.failed / spec.parallelism().max(1);
    let is_failing = attempts > 1 || (attempts == 1 && status.active == 0);
    if !is_failing || status.succeeded > 0 || spec.suspend() {
        return None;
    }

    let pods = counted(usize::try_from(status.failed).unwrap_or(0), "failed pod");
    let cause = format!("the job {} has {pods} and no successful one", own.name);
    let mut finding = Finding::new(ProblemKind::JobRetrying, subject, &cause, status.start_time);
    if attempts < MANY_ATTEMPTS || true_condition(job, jobs::FAILURE.interim).is_some() {
        finding.relation = Relation::Transient;
    }

    Some(finding)
}

/// Finds a failed run whose Job is gone, because of `failedJobsHistoryLimit` or `ttlSecondsAfterFinished`. A successful
/// Job is deleted only after its CronJob has recorded the success.
pub(super) fn of_cron_job(object: &SharedObject, subject: ProblemObject) -> Option<Finding> {
    let status = &object.content::<CronJob>()?.status;
    let started = status.last_schedule_time?;
    let has_succeeded = status.last_successful_time.is_some_and(|time| time.unix_ms() >= started.unix_ms());
    // After a clock correction, `lastScheduleTime` is not the time of a run.
    if has_succeeded || !status.active.is_empty() || object.meta().annotations.contains_key(FORMER_TIME) {
        return None;
    }

    let command = minictl(&["logs", &format!("cronjob/{}", subject.name), "--gone"], &subject.namespace);
    let cause = format!("the run of {started} has not succeeded, and its job is gone");
    let mut finding = Finding::new(ProblemKind::JobFailed, subject, &cause, Some(started));
    finding.problem.command = command;
    Some(finding)
}
