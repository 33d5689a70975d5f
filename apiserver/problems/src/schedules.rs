//! The problem rule for CronJobs whose runs do not start or do not finish. It compares the status with the schedule,
//! so it needs no history.

use std::collections::BTreeMap;

use minipod_api_types::{ConcurrencyPolicy, CronJob, SharedObject};
use minipod_decisions::{owner::StoredDocument, timetable::next_time};
use minipod_proto::{Kind, v1::Time};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

/// The fields of a CronJob that determine when it runs.
#[derive(PartialEq)]
struct Timing {
    schedule: String,
    time_zone: Option<String>,
    is_suspended: bool,
}

struct Schedule {
    timing: Timing,
    /// When the tracker saw `timing` change. No run was missed before that. `i64::MAX` until the next evaluation.
    changed_ms: i64,
    /// The CronJob need not be read before this time, unless it changes.
    quiet_until_ms: i64,
}

/// The schedules of all CronJobs, by key.
#[derive(Default)]
pub(crate) struct Schedules(BTreeMap<String, Schedule>);

impl Schedules {
    /// Records the latest state of a CronJob; `None` if it is gone.
    pub fn note(&mut self, key: &str, object: Option<&SharedObject>) {
        let earlier = self.0.remove(key);
        let Some(CronJob { spec, .. }) = object.and_then(|object| object.content::<CronJob>()) else { return };
        let timing =
            Timing { schedule: spec.schedule.clone(), time_zone: spec.time_zone.clone(), is_suspended: spec.suspend };
        let changed_ms = match earlier {
            Some(earlier) if earlier.timing == timing => earlier.changed_ms,
            Some(_) => i64::MAX,
            None => 0,
        };
        self.0.insert(key.to_owned(), Schedule { timing, changed_ms, quiet_until_ms: 0 });
    }

    pub fn forget_missing(&mut self, exists: impl Fn(Kind, &str) -> bool) {
        self.0.retain(|key, _| exists(Kind::CronJob, key));
    }

    /// Applies the rule. It runs after the rules for pods and Jobs, which know more specific causes.
    pub fn find(&mut self, evaluation: &mut Evaluation) {
        for (key, schedule) in self.0.iter_mut().filter(|(_, schedule)| !schedule.timing.is_suspended) {
            schedule.changed_ms = schedule.changed_ms.min(evaluation.timers.now_ms);
            if !evaluation.is_due_or_requeue_ms(schedule.quiet_until_ms) {
                continue;
            }

            let stored = evaluation.view.get(Kind::CronJob, key).and_then(StoredDocument::of);
            let Some(stored) = stored.filter(|stored| !stored.is_terminating()) else { continue };
            let Some(cron_job) = stored.object.content::<CronJob>() else { continue };
            let Some((since, miss)) = first_miss(&stored, cron_job, schedule.changed_ms, evaluation) else { continue };
            if !evaluation.is_due_or_requeue(since) {
                schedule.quiet_until_ms = since.unix_ms();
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
fn first_miss(
    stored: &StoredDocument,
    cron_job: &CronJob,
    changed_ms: i64,
    evaluation: &Evaluation,
) -> Option<(Time, Miss)> {
    let status = &cron_job.status;
    let next_run = |time_ms: i64| next_time(stored.spec_json(), Time::from_unix_ms(time_ms));
    let good_ms = status.last_successful_time.or(stored.meta().creation_timestamp)?.unix_ms().max(changed_ms);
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
