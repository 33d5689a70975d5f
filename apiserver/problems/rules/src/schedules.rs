//! The problem rule for CronJobs whose runs do not start or do not finish. It compares the status with the schedule,
//! so it needs no history.

use std::collections::BTreeMap;

use minipod_api_types::{ConcurrencyPolicy, CronJob, SharedObject};
use minipod_decisions::{
    owner::StoredDocument,
    timetable::{RESCHEDULED_AT, next_time},
};
use minipod_proto::{Kind, v1::Time};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

/// The CronJobs that are not suspended, by key. Each has the time before which it need not be read, unless it changes.
#[derive(Default)]
pub(crate) struct Schedules(BTreeMap<String, i64>);

impl Schedules {
    /// Records the latest state of a CronJob; `None` if it is gone.
    pub fn note(&mut self, key: &str, object: Option<&SharedObject>) {
        match object.and_then(|object| object.content::<CronJob>()) {
            Some(cron_job) if !cron_job.spec.suspend => self.0.insert(key.to_owned(), 0),
            _ => self.0.remove(key),
        };
    }

    pub fn forget_missing(&mut self, exists: impl Fn(Kind, &str) -> bool) {
        self.0.retain(|key, _| exists(Kind::CronJob, key));
    }

    /// Applies the rule. It runs after the rules for pods and Jobs, which know more specific causes.
    pub fn find(&mut self, evaluation: &mut Evaluation) {
        for (key, quiet_until_ms) in &mut self.0 {
            if !evaluation.is_due_or_requeue_ms(*quiet_until_ms) {
                continue;
            }

            let stored = evaluation.view.get(Kind::CronJob, key).and_then(StoredDocument::of);
            let Some(stored) = stored.filter(|stored| !stored.is_terminating()) else { continue };
            let Some(cron_job) = stored.object.content::<CronJob>() else { continue };
            let Some((since, miss)) = first_miss(&stored, cron_job, evaluation) else { continue };
            if !evaluation.is_due_or_requeue(since) {
                *quiet_until_ms = since.unix_ms();
                continue;
            }

            let problem = miss.problem(ProblemObject::of(Kind::CronJob, stored.meta()), cron_job, since);
            if evaluation.has_lasting_problem(&problem.id.object) {
                evaluation.hide(problem.id);
            } else if !evaluation.may_recover(&problem.id) {
                evaluation.report(Some(since), problem);
            }
        }
    }
}

/// How a CronJob falls behind its schedule.
#[derive(Clone, Copy)]
enum Miss {
    /// A scheduled run has no Job.
    NotStarted,
    /// Runs start, but none has succeeded by the time of the next.
    NotFinished,
}

/// The time from which the CronJob is behind unless its status changes. `None` if it has no further run.
fn first_miss(stored: &StoredDocument, cron_job: &CronJob, evaluation: &Evaluation) -> Option<(Time, Miss)> {
    let rescheduled = stored.meta().annotations.get(RESCHEDULED_AT).and_then(|text| text.parse::<Time>().ok());
    let changed_ms = rescheduled.map(|time| time.unix_ms()).filter(|time_ms| !evaluation.timers.is_ahead(*time_ms));

    let status = &cron_job.status;
    let next_run = |time_ms: i64| next_time(stored.spec_json(), Time::from_unix_ms(time_ms));
    let good_ms = status.last_successful_time.or(stored.meta().creation_timestamp)?.unix_ms();
    let good_ms = good_ms.max(changed_ms.unwrap_or_default());
    let started_ms = status.last_schedule_time.map_or(0, |time| time.unix_ms());

    // The first run after the cluster was off had no predecessor that could have succeeded.
    let may_follow_downtime = status.active.len() == 1 && !evaluation.facts.is_mere_restart;
    let counted_ms = if may_follow_downtime { good_ms.max(evaluation.timers.steady_since_ms) } else { good_ms };
    if !status.active.is_empty()
        && cron_job.spec.concurrency_policy != ConcurrencyPolicy::Forbid
        && let Some(second) = next_run(counted_ms).and_then(|first| next_run(first.unix_ms()))
        && second.unix_ms() <= started_ms
    {
        return Some((second, Miss::NotFinished));
    }

    Some((next_run(good_ms.max(started_ms))?, Miss::NotStarted))
}

impl Miss {
    fn problem(self, object: ProblemObject, cron_job: &CronJob, since: Time) -> Problem {
        let CronJob { spec, status, .. } = cron_job;
        let (reason, state, remedy) = match (self, status.active.first()) {
            (Miss::NotFinished, _) => (
                "RunsDoNotFinish",
                "its runs do not succeed before the next one starts".to_owned(),
                "find out why its jobs take so long, or run them less often",
            ),
            (Miss::NotStarted, Some(job)) if spec.concurrency_policy == ConcurrencyPolicy::Forbid => (
                "RunStillActive",
                format!("the run of {since} has not started, because the job {} is still running", job.name),
                "delete that job if it hangs, and set activeDeadlineSeconds in the job template",
            ),
            (Miss::NotStarted, _) if spec.starting_deadline_seconds.is_some() => (
                "StartingDeadlineMissed",
                format!("the run of {since} has not started within startingDeadlineSeconds"),
                "raise startingDeadlineSeconds, so that a missed run is made up for",
            ),
            (Miss::NotStarted, _) => ("RunNotStarted", format!("the run of {since} has not started"), ""),
        };

        let cause = format!("{state}; {}", describe_last_success(cron_job));
        let mut problem = Problem::new(ProblemKind::ScheduleMissed, object.clone(), &cause, object.command("why"));
        problem.reason = reason.to_owned();
        problem.remedy = remedy.to_owned();
        problem.relate(status.active.iter().map(|job| ProblemObject::named(Kind::Job, &object.namespace, &job.name)));
        problem
    }
}

/// A clause for a cause.
pub(crate) fn describe_last_success(cron_job: &CronJob) -> String {
    match cron_job.status.last_successful_time {
        Some(time) => format!("the last success was at {time}"),
        None => "no run has succeeded yet".to_owned(),
    }
}
