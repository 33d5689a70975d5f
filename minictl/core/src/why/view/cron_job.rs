//! The runs of a CronJob for `minictl why`: its last success, its last failure, and the Jobs that have not finished.

use minipod_api_types::{ConcurrencyPolicy, CronJob, Job};
use minipod_proto::v1::{Object, Time};
use serde::Serialize;

use crate::view::age;

/// The maximum number of unfinished Jobs that are shown.
const MAX_ACTIVE: usize = 5;

/// The outcome of a CronJob's recent runs.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CronJobRuns {
    last_schedule_time: Option<Time>,
    last_successful_time: Option<Time>,
    /// The newest run that has failed since the last success.
    last_failure: Option<Run>,
    /// The oldest first.
    active: Vec<Run>,
    /// Whether no run starts while another is active.
    forbids_concurrency: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    /// `None` if the Job has been deleted.
    job: Option<String>,
    start_time: Option<Time>,
    /// Why it has failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
}

fn unix_ms(time: Option<Time>) -> Option<i64> {
    time.map(|time| time.unix_ms())
}

impl CronJobRuns {
    /// `jobs` are those that the CronJob owns, or `None` if they cannot be listed.
    pub fn of(cron_job: &Object, jobs: Option<&[Object]>) -> CronJobRuns {
        let CronJob { spec, status, .. } = CronJob::of(cron_job);
        let mut runs = CronJobRuns {
            last_schedule_time: status.last_schedule_time,
            last_successful_time: status.last_successful_time,
            last_failure: None,
            active: Vec::new(),
            forbids_concurrency: spec.concurrency_policy == ConcurrencyPolicy::Forbid,
        };
        let Some(jobs) = jobs else { return runs };

        let mut jobs: Vec<&Object> = jobs.iter().collect();
        jobs.sort_by_key(|job| unix_ms(job.meta().creation_timestamp));
        for job in &jobs {
            runs.add(job);
        }

        let scheduled_ms = unix_ms(runs.last_schedule_time);
        let has_job = jobs.last().is_some_and(|job| unix_ms(job.meta().creation_timestamp) >= scheduled_ms);
        if scheduled_ms > unix_ms(runs.last_successful_time) && !has_job && status.active.is_empty() {
            let message = "it did not succeed, and its job has been deleted".to_owned();
            runs.last_failure = Some(Run { job: None, start_time: runs.last_schedule_time, message });
        }

        runs
    }

    fn add(&mut self, job: &Object) {
        let conditions = Job::of(job).status.conditions;
        let holding = |kind: &str| conditions.iter().find(|end| end.r#type == kind && end.status == "True");
        let meta = job.meta();
        let run = Run { job: Some(meta.name.clone()), start_time: meta.creation_timestamp, message: String::new() };

        match holding("Failed") {
            Some(failure) if unix_ms(run.start_time) >= unix_ms(self.last_successful_time) => {
                self.last_failure = Some(Run { message: failure.message.clone(), ..run });
            }
            None if holding("Complete").is_none() => self.active.push(run),
            _ => {}
        }
    }

    /// The names of the Jobs whose pods are worth showing.
    pub(crate) fn notable_jobs(&self) -> impl Iterator<Item = &str> {
        self.last_failure.iter().chain(self.active.iter().take(MAX_ACTIVE)).filter_map(|run| run.job.as_deref())
    }

    /// The lines that follow the CronJob's state.
    pub fn lines(&self, cron_job: &Object, now: Time) -> Vec<String> {
        let mut lines = vec![match self.last_successful_time {
            Some(time) => format!("  last success: {} ago, at {time}", age::since(Some(time), now)),
            None => "  last success: never".to_owned(),
        }];

        if let Some(Run { job, start_time, message }) = &self.last_failure {
            let meta = cron_job.meta();
            let run = job.as_ref().map_or_else(|| "the run".to_owned(), |job| format!("job {job}"));
            lines.push(format!("  last failure: {run} of {} ago: {message}", age::since(*start_time, now)));
            lines.push(match job {
                Some(job) => format!("    see: minictl why job/{job} -n {}", meta.namespace),
                None => format!("    see: minictl logs cronjob/{} --gone -n {}", meta.name, meta.namespace),
            });
        }

        for run in self.active.iter().take(MAX_ACTIVE) {
            let job = run.job.as_deref().unwrap_or_default();
            lines.push(format!("  job {job} has been running for {}", age::since(run.start_time, now)));
        }
        if self.forbids_concurrency && !self.active.is_empty() {
            lines.push("    no other run starts until it ends, because concurrencyPolicy is Forbid".to_owned());
        }

        lines
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::Kind;
    use serde_json::json;

    use super::*;

    fn at(seconds: i64) -> Time {
        Time::from_unix(1_800_000_000 + seconds, 0)
    }

    fn job(created_s: i64, condition: &str) -> Object {
        let status = json!({"conditions": [{"type": condition, "status": "True", "message": "too slow"}]});
        let metadata = json!({"name": format!("sum-{created_s}"), "creationTimestamp": at(created_s)});
        Object::from_json(Kind::Job, json!({"kind": "Job", "metadata": metadata, "status": status})).expect("a Job")
    }

    #[test]
    fn the_last_success_and_a_failed_or_hanging_run_are_named() {
        for (success_s, jobs, expected, has_failure) in [
            (45, Some(vec![job(20, "Failed"), job(40, "Complete")]), "last success: 15s ago", false),
            (45, Some(vec![]), "last success: 15s ago", false),
            (5, Some(vec![job(40, "Failed"), job(20, "Failed")]), "job sum-40 of 20s ago: too slow", true),
            (5, Some(vec![job(0, "Complete")]), "minictl logs cronjob/sum --gone -n shop", true),
            (5, Some(vec![job(40, "Other")]), "job sum-40 has been running for 20s|    no other run starts", false),
            (5, None, "last success: 55s ago", false),
        ] {
            let json = json!({
                "kind": "CronJob",
                "metadata": {"namespace": "shop", "name": "sum"},
                "spec": {"concurrencyPolicy": "Forbid"},
                "status": {"lastScheduleTime": at(40), "lastSuccessfulTime": at(success_s)},
            });
            let cron_job = Object::from_json(Kind::CronJob, json).expect("a CronJob");

            let text = CronJobRuns::of(&cron_job, jobs.as_deref()).lines(&cron_job, at(60)).join("|");
            assert!(text.contains(expected), "{text}");
            assert_eq!(text.contains("last failure"), has_failure, "{text}");
        }
    }
}
