//! Creates the Jobs of a CronJob at their scheduled times. A Job's name contains its scheduled time, so no time gets
//! two Jobs.

use croner::{
    Cron,
    parser::{CronParser, Seconds, Year},
};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};
use minipod_kube_schema::text;
use minipod_proto::{
    Kind,
    problem::Problem,
    v1::{ObjectMeta, Time},
};
use serde_json::{Value as Json, json};

use crate::{
    Moment, Plan, Write, job,
    owner::{Owner, at_most, created_ms, document, int, name_with, time},
};

/// The annotation that holds a Job's scheduled time.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// Maximum length of a schedule. It is enough to list all minutes, hours and days.
const SCHEDULE_BYTES: usize = 1_000;

struct Schedule(Cron, TimeZone);

impl Schedule {
    fn of(spec: &Json) -> Result<Schedule, Problem> {
        let (schedule, zone) = (text(&spec["schedule"]), text(&spec["timeZone"]));
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).sloppy_ranges(true);
        let wrong = |why: String| {
            Problem::new(
                "spec.schedule",
                format!("found {schedule:.60?}: want five fields such as \"*/5 * * * *\"{why}"),
            )
        };
        if schedule.len() > SCHEDULE_BYTES || !schedule.is_ascii() {
            return Err(wrong(String::new()));
        }
        let cron = parser
            .build()
            .parse(&schedule.replace("@midnight", "@daily"))
            .map_err(|error| wrong(format!(" ({error})")))?;
        let unknown = |_| {
            let wanted = "a zone such as Europe/Berlin, from the package tzdata on the API server's machine";
            Problem::new("spec.timeZone", format!("found {zone:.60?}: want {wanted}"))
        };
        Ok(Schedule(
            cron,
            if matches!(zone, "" | "UTC" | "Etc/UTC") {
                TimeZone::UTC
            } else {
                TimeZone::get(zone).map_err(unknown)?
            },
        ))
    }

    /// The last scheduled time up to `now`, and the first scheduled time after `now`.
    fn around(&self, now: Time) -> (Option<Time>, Option<Time>) {
        let Ok(now) = Timestamp::from_second(now.seconds).map(|now| now.to_zoned_datetime(self.1.clone())) else {
            return (None, None);
        };
        let time = |zoned: ZonedDateTime| Time::from_unix(zoned.timestamp().as_second(), 0);
        (
            self.0.find_previous_occurrence(&now, true).ok().map(time),
            self.0.find_next_occurrence(&now, false).ok().map(time),
        )
    }
}

/// Checks the schedule and the time zone in the spec of a CronJob, and returns the first problem.
#[must_use]
pub fn problem(spec: &Json) -> Option<Problem> {
    Schedule::of(spec).err()
}

pub(crate) fn plan(cron: &Owner, moment: &Moment, plan: &mut Plan) {
    let mut jobs: Vec<Owner> = cron.children(moment.view, Kind::Job).into_iter().filter_map(Owner::of).collect();
    jobs.sort_by_key(|job| created_ms(&job.object));
    let active: Vec<&Owner> = jobs.iter().filter(|job| job::end(job.status()).is_none()).collect();
    let latest = |field: &str, of_job: &dyn Fn(&Owner) -> Option<Time>| {
        jobs.iter().filter_map(of_job).chain(time(&cron.status()[field])).max_by_key(Time::unix_ms)
    };
    let last = latest("lastScheduleTime", &|job| job.meta().annotations.get(SCHEDULED)?.parse().ok());
    let reference = |job: &&Owner| {
        let meta = job.meta();
        json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": meta.namespace, "name": meta.name, "uid": meta.uid})
    };
    let status = json!({
        "active": active.iter().map(reference).collect::<Json>(),
        "lastScheduleTime": last,
        "lastSuccessfulTime": latest("lastSuccessfulTime", &|job| time(&job.status()["completionTime"])),
    });
    cron.set_status(status, plan);
    // Write the status first. A Job may be deleted only after the status has recorded its scheduled time.
    if !plan.writes.is_empty() || cron.is_deleted() {
        return;
    }
    for (has_succeeded, limit) in [(true, "successfulJobsHistoryLimit"), (false, "failedJobsHistoryLimit")] {
        let ended = jobs
            .iter()
            .rev()
            .filter(|job| !job.is_deleted() && job::end(job.status()).is_some_and(|end| end.0 == has_succeeded));
        ended.skip(at_most(int(&cron.spec()[limit]))).for_each(|job| plan.delete(&job.object));
    }
    match Schedule::of(cron.spec()) {
        Ok(_) if cron.spec()["suspend"] == true => {}
        Ok(schedule) => start_if_due(cron, &schedule, last.or(cron.meta().creation_timestamp), &active, moment, plan),
        Err(problem) => plan.warning = Some(("InvalidSchedule", problem.to_string())),
    }
}

/// Starts the Job for the most recent scheduled time, if that time is after `since` and the spec allows it. Missed
/// times before the most recent one get no Job.
fn start_if_due(
    cron: &Owner,
    schedule: &Schedule,
    since: Option<Time>,
    active: &[&Owner],
    moment: &Moment,
    plan: &mut Plan,
) {
    let (spec, (due, next)) = (cron.spec(), schedule.around(moment.now));
    // The clock may jump, so plan again at least once a minute.
    plan.wake_at(moment.now.plus_seconds(60));
    next.into_iter().for_each(|next| plan.wake_at(next));
    let Some(due) = due.filter(|due| since.is_none_or(|since| due.unix_ms() > since.unix_ms())) else { return };
    if spec["startingDeadlineSeconds"].as_i64().is_some_and(|seconds| moment.now.seconds - due.seconds > seconds) {
        return plan.warning =
            Some(("MissSchedule", format!("the job of {due} is later than startingDeadlineSeconds allows")));
    }
    match text(&spec["concurrencyPolicy"]) {
        "Forbid" if !active.is_empty() => {
            return plan.events.push(("JobAlreadyActive", format!("the job of {due} waits for {}", active[0].name())));
        }
        "Replace" => active.iter().filter(|job| !job.is_deleted()).for_each(|job| plan.delete(&job.object)),
        _ => {}
    }
    let name = name_with(cron.name(), &(due.seconds / 60).to_string(), 63);
    let given: ObjectMeta = serde_json::from_value(spec["jobTemplate"]["metadata"].clone()).unwrap_or_default();
    let mut meta = ObjectMeta { name, labels: given.labels, annotations: given.annotations, ..cron.child() };
    meta.annotations.insert(SCHEDULED.to_owned(), due.to_string());
    plan.events.push(("SuccessfulCreate", format!("created job {}", meta.name)));
    plan.writes.push(Write::Create(document(Kind::Job, meta, json!({"spec": spec["jobTemplate"]["spec"]}))));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{Cluster, TEMPLATE};

    #[test]
    fn the_times_of_schedules() {
        let now: Time = "2026-03-28T12:00:30Z".parse().expect("a time");
        for (schedule, zone, want) in [
            ("*/5 * * * *", "", "2026-03-28T12:00:00Z 2026-03-28T12:05:00Z"),
            ("@midnight", "", "2026-03-28T00:00:00Z 2026-03-29T00:00:00Z"),
            ("0 0 1 * MON", "UTC", "2026-03-23T00:00:00Z 2026-03-30T00:00:00Z"),
            // Summer time begins in between.
            ("0 9 * * ?", "Europe/Berlin", "2026-03-28T08:00:00Z 2026-03-29T07:00:00Z"),
            ("0 0 30 2 *", "", ""),
            ("* * * * * *", "", "spec.schedule"),
            ("61 * * * *", "", "spec.schedule"),
            ("* * * * *", "../Mars", "spec.timeZone"),
        ] {
            let found = Schedule::of(&json!({"schedule": schedule, "timeZone": zone})).map(|it| it.around(now));
            let times = |(last, next): (Option<Time>, Option<Time>)| {
                last.iter().chain(&next).map(Time::to_string).collect::<Vec<_>>()
            };
            assert_eq!(found.map_or_else(|problem| problem.path, |found| times(found).join(" ")), want, "{schedule}");
        }
    }

    #[test]
    fn each_policy_has_its_jobs() {
        for (fields, step_s, result, want) in [
            ("concurrencyPolicy: Allow", 60, "Running", 5),
            ("concurrencyPolicy: Forbid", 60, "Running", 1),
            ("concurrencyPolicy: Replace", 60, "Running", 1),
            ("suspend: true", 60, "Running", 0),
            ("successfulJobsHistoryLimit: 2", 60, "Succeeded", 2),
            ("successfulJobsHistoryLimit: 0", 60, "Succeeded", 0),
            // If several times were missed, only the last one gets a Job.
            ("suspend: false", 6_000, "Running", 5),
            ("startingDeadlineSeconds: 5", 6_010, "Running", 0),
        ] {
            let spec = format!("{{schedule: '* * * * *', {fields}, jobTemplate: {{spec: {{{TEMPLATE}}}}}}}");
            let mut cluster = Cluster::with(&format!("kind: CronJob\nmetadata: {{name: a}}\nspec: {spec}"));
            for _ in 0..5 {
                cluster.pass(step_s).set_phase("", result);
            }
            assert_eq!(cluster.all("Job").len(), want, "{fields}");
        }
    }
}
