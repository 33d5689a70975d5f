//! The CronJob controller: creates Jobs at their scheduled times. A Job's name contains its scheduled time, so no run
//! is started twice.

use std::collections::HashMap;

use minipod_api_types::{ConcurrencyPolicy, CronJob};
use minipod_decisions::timetable::{FORMER_TIME, Timetable};
use minipod_proto::{
    Kind,
    v1::{ObjectMeta, Time},
};
use serde_json::{Value as Json, json};

use crate::{
    ControllerPlan, MetadataChange, PlanContext, PlannedWrite,
    job::{self, StoredJob},
    owner::{count_to_usize, creation_order, document, name_with_suffix},
    workload::ReconciledObject,
};

type StoredCronJob = ReconciledObject<CronJob>;

/// The annotation that holds a Job's scheduled time.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// A Job whose scheduled time is in the future is deleted within this window, just before that time stops counting as
/// future. The window spans several reconcile passes.
const FUTURE_JOB_CLEANUP_S: i64 = 300;

fn job_name(cron: &StoredCronJob, due: Time) -> String {
    name_with_suffix(cron.name(), &(due.seconds / 60).to_string(), 63)
}

fn time_in(meta: &ObjectMeta, annotation: &str) -> Option<Time> {
    meta.annotations.get(annotation)?.parse().ok()
}

/// Whether a finished Job was created while the clock was ahead, and the real Job for that time will soon need its
/// name.
fn blocks_upcoming_job(job: &StoredJob, context: &PlanContext) -> bool {
    let is_near = |time: Time| context.is_ahead(time) && !context.is_ahead(time.plus_seconds(-FUTURE_JOB_CLEANUP_S));
    !job.is_terminating() && job::outcome(job.status()).is_some() && time_in(job.meta(), SCHEDULED).is_some_and(is_near)
}

/// The event for a Job that the status lists as active; `None` if it still is.
fn end_event(name: &str, jobs: &HashMap<&str, &StoredJob>) -> Option<(&'static str, String)> {
    let Some(found) = jobs.get(name) else {
        return Some(("MissingJob", format!("the active job {name} is gone")));
    };
    let result = if job::outcome(found.status())?.0 { "succeeded" } else { "failed" };
    Some(("SawCompletedJob", format!("job {name} has {result}")))
}

pub(crate) fn plan(cron: &StoredCronJob, context: &PlanContext, plan: &mut ControllerPlan) {
    let Some(mut jobs) = StoredJob::read_all(cron.children(context.view, Kind::Job), plan) else {
        return;
    };
    jobs.sort_by_key(|job| creation_order(&job.object, context));
    let active: Vec<&StoredJob> = jobs.iter().filter(|job| job::outcome(job.status()).is_none()).collect();
    let latest = |stored: Option<Time>, of_job: &dyn Fn(&StoredJob) -> Option<Time>| {
        let of_jobs = jobs.iter().filter_map(of_job).filter(|time| !context.is_ahead(*time));
        of_jobs.chain(stored.map(|time| context.corrected(time))).max_by_key(Time::unix_ms)
    };

    // After a clock that was ahead is corrected, the schedule restarts from now. Only the status can persist that time.
    let created = cron.meta().creation_timestamp;
    let stored = cron.status().last_schedule_time.or(created.filter(|time| context.is_ahead(*time)));

    // If the clock jumped past the previously recorded time, it had been behind, so no run before that time was missed.
    let former = time_in(cron.meta(), FORMER_TIME).filter(|time| time.unix_ms() <= context.steady_since_ms);
    let last = latest(stored, &|job| time_in(job.meta(), SCHEDULED));
    let last = last.into_iter().chain(former).max_by_key(Time::unix_ms);
    let since = last.or(created);
    let times = Timetable::of(cron.spec_json()).map(|timetable| timetable.around(context.now, since));
    let (due, next) = times.as_ref().ok().copied().unwrap_or_default();
    let due = due.filter(|due| since.is_none_or(|since| due.unix_ms() > since.unix_ms()));

    // The name shows that this run has been started, even if a webhook has removed the Job's annotation or owner.
    let started = due.filter(|due| context.view.get(Kind::Job, &cron.key_of(&job_name(cron, *due))).is_some());
    let reference = |job: &&StoredJob| {
        let meta = job.meta();
        json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": meta.namespace, "name": meta.name, "uid": meta.uid})
    };
    let status = json!({
        "active": active.iter().map(reference).collect::<Json>(),
        "lastScheduleTime": started.or(last),
        "lastSuccessfulTime": latest(cron.status().last_successful_time, &|job| job.status().completion_time),
    });
    cron.set_status(status, plan);
    if let Some(replaced) = stored.filter(|time| context.is_ahead(*time)) {
        plan.change(&cron.object, MetadataChange::Annotate(FORMER_TIME, Some(replaced.to_string())));
    }

    let by_name: HashMap<&str, &StoredJob> = jobs.iter().map(|job| (job.name(), job)).collect();
    plan.events.extend(cron.status().active.iter().filter_map(|listed| end_event(&listed.name, &by_name)));

    // Write the status first. A Job may be deleted only after the status has recorded its scheduled time.
    if !plan.writes.is_empty() || cron.is_terminating() {
        return;
    }

    jobs.iter().filter(|job| blocks_upcoming_job(job, context)).for_each(|job| plan.delete(&job.object));
    for (has_succeeded, limit) in
        [(true, cron.spec().successful_jobs_history_limit()), (false, cron.spec().failed_jobs_history_limit())]
    {
        let ended = jobs.iter().rev().filter(|job| {
            !job.is_terminating() && job::outcome(job.status()).is_some_and(|end| end.0 == has_succeeded)
        });
        ended.skip(count_to_usize(limit)).for_each(|job| plan.delete(&job.object));
    }

    match times {
        Ok(_) if cron.spec().suspend => {}
        Ok(_) => {
            // The clock may jump, so plan again at least once a minute.
            plan.wake_at(context.now.plus_seconds(60));
            if let Some(next) = next {
                plan.wake_at(next);
            }
            if let Some(due) = due {
                start(cron, due, &active, context, plan);
            }
        }
        Err(problem) => plan.warning = Some(("InvalidSchedule", problem.to_string())),
    }
}

/// Starts the Job for the most recent scheduled time, if the spec allows it. Missed times before it get no Job.
fn start(cron: &StoredCronJob, due: Time, active: &[&StoredJob], context: &PlanContext, plan: &mut ControllerPlan) {
    let template = &cron.spec().job_template;
    if cron.spec().starting_deadline_seconds.is_some_and(|seconds| context.now.seconds - due.seconds > seconds) {
        return plan.warning =
            Some(("MissSchedule", format!("the job of {due} is later than startingDeadlineSeconds allows")));
    }

    match cron.spec().concurrency_policy {
        ConcurrencyPolicy::Forbid if !active.is_empty() => {
            return plan.events.push(("JobAlreadyActive", format!("the job of {due} waits for {}", active[0].name())));
        }
        ConcurrencyPolicy::Replace => {
            for job in active.iter().filter(|job| !job.is_terminating()) {
                plan.delete(&job.object);
                let message = format!("Deleted job {}: the next one replaces it", job.name());
                plan.events.push(("SuccessfulDelete", message));
            }
        }
        _ => {}
    }

    let name = job_name(cron, due);
    let template_meta: ObjectMeta = serde_json::from_value(template["metadata"].clone()).unwrap_or_default();
    let mut meta = ObjectMeta {
        name,
        labels: template_meta.labels,
        annotations: template_meta.annotations,
        ..cron.child_metadata()
    };
    meta.annotations.insert(SCHEDULED.to_owned(), due.to_string());
    plan.events.push(("SuccessfulCreate", format!("Created job {} for {due}", meta.name)));
    plan.writes.push(PlannedWrite::Create(document(Kind::Job, meta, json!({"spec": template["spec"]}))));
}

#[cfg(test)]
mod tests {
    use minipod_decisions::timetable::local_day;

    use super::*;
    use crate::fake::{Cluster, TEMPLATE};

    #[test]
    fn the_times_of_schedules() {
        let now: Time = "2026-03-28T12:00:30Z".parse().expect("a time");
        for (schedule, zone, want) in [
            ("*/5 * * * *", "", "2026-03-28T12:00:00Z 2026-03-28T12:05:00Z"),
            ("@midnight", "", "2026-03-28T00:00:00Z 2026-03-29T00:00:00Z"),
            ("0 0 1 * MON", "UTC", "2026-03-23T00:00:00Z 2026-03-30T00:00:00Z"),
            // Daylight saving time begins in between.
            ("0 9 * * ?", "Europe/Berlin", "2026-03-28T08:00:00Z 2026-03-29T07:00:00Z"),
            ("0 0 30 2 *", "", ""),
            ("0 0 29 2 *", "", "2024-02-29T00:00:00Z 2028-02-29T00:00:00Z"),
            // A step of 1 leaves a day field unrestricted, while a larger step restricts it.
            ("0 0 */1 * 1", "", "2026-03-23T00:00:00Z 2026-03-30T00:00:00Z"),
            ("0 0 1 * */1", "", "2026-03-01T00:00:00Z 2026-04-01T00:00:00Z"),
            ("0 0 5,* * 1", "", "2026-03-23T00:00:00Z 2026-03-30T00:00:00Z"),
            ("0 0 */2 * 1", "", "2026-03-27T00:00:00Z 2026-03-29T00:00:00Z"),
            ("0 0 * * 1/2", "", "2026-03-27T00:00:00Z 2026-03-30T00:00:00Z"),
            ("0 0 * feb-Dec/2 *", "", "2026-02-28T00:00:00Z 2026-04-01T00:00:00Z"),
            ("? ? * * *", "", "2026-03-28T12:00:00Z 2026-03-28T12:01:00Z"),
            // This local time is skipped on 29 March, and occurs twice on 26 October.
            ("30 2 * * *", "Europe/Berlin", "2026-03-28T01:30:00Z 2026-03-30T00:30:00Z"),
            ("30 2 25,26 10 *", "Europe/Berlin", "2025-10-26T01:30:00Z 2026-10-25T00:30:00Z"),
            ("@every 1h30m", "", "2026-03-28T11:30:30Z 2026-03-28T13:00:30Z"),
            // Kubernetes rejects these two.
            ("0 0 * * 7", "", "2026-03-22T00:00:00Z 2026-03-29T00:00:00Z"),
            ("0 0 L * *", "", "2026-02-28T00:00:00Z 2026-03-31T00:00:00Z"),
            ("@every 59s", "", "spec.schedule"),
            ("0 0 * * 8", "", "spec.schedule"),
            ("*/0 * * * *", "", "spec.schedule"),
            ("TZ=UTC * * * * *", "", "spec.schedule"),
            ("* * * * * *", "", "spec.schedule"),
            ("61 * * * *", "", "spec.schedule"),
            ("* * * * *", "../Mars", "spec.timeZone"),
        ] {
            let found = Timetable::of(&json!({"schedule": schedule, "timeZone": zone}));
            let found = found.map(|it| it.around(now, Some(now.plus_seconds(-7_200))));
            let times = |(last, next): (Option<Time>, Option<Time>)| {
                last.iter().chain(&next).map(Time::to_string).collect::<Vec<_>>()
            };
            assert_eq!(found.map_or_else(|problem| problem.path, |found| times(found).join(" ")), want, "{schedule}");
        }
    }

    #[test]
    fn days_and_months_begin_in_the_zone_of_the_schedule() {
        for (time, zone, want) in [
            ("1970-01-01T00:00:00Z", "", (0, 1970 * 12 + 1)),
            ("1970-01-01T00:00:00Z", "America/New_York", (-1, 1969 * 12 + 12)),
            ("2026-06-30T21:59:59Z", "Europe/Berlin", (20_634, 2026 * 12 + 6)),
            ("2026-06-30T22:00:00Z", "Europe/Berlin", (20_635, 2026 * 12 + 7)),
            ("2026-06-30T22:00:00Z", "Mars", (20_634, 2026 * 12 + 6)),
        ] {
            assert_eq!(local_day(&json!({"timeZone": zone}), time.parse().expect("a time")), want, "{time} {zone}");
        }
    }

    #[test]
    fn a_schedule_goes_on_after_the_clock_was_ahead() {
        // With 0 s, only the CronJob's creation lies in the future.
        for (schedule, ahead_for_s) in [("* * * * *", 60), ("* * * * *", 0), ("@every 1m", 60), ("@every 1m", 0)] {
            let fields = format!("schedule: '{schedule}', successfulJobsHistoryLimit: 1");
            let spec = format!("{{{fields}, jobTemplate: {{spec: {{{TEMPLATE}}}}}}}");
            let mut cluster = Cluster::with(&format!("kind: CronJob\nmetadata: {{name: a}}\nspec: {spec}"));
            cluster.pass(ahead_for_s).set_phase("", "Succeeded").set_clock_back(3 * 86_400).pass(60);
            let before = cluster.created(Kind::Job);
            for _ in 0..3 {
                cluster.pass(60).set_phase("", "Succeeded");
            }

            assert_eq!(cluster.created(Kind::Job) - before, 3, "{schedule} {ahead_for_s}");
            let now = cluster.context().now.to_string();
            assert_eq!(cluster.column("CronJob", "/status/lastSuccessfulTime"), now);
            assert_eq!(cluster.column("Job", "/metadata/creationTimestamp"), now, "the history has the last job");
        }
    }

    fn hourly(history: u32) -> Cluster {
        let fields = format!("schedule: '@hourly', successfulJobsHistoryLimit: {history}");
        let spec = format!("{{{fields}, jobTemplate: {{spec: {{{TEMPLATE}}}}}}}");
        Cluster::with(&format!("kind: CronJob\nmetadata: {{name: a}}\nspec: {spec}"))
    }

    #[test]
    fn booting_with_a_clock_in_the_past_neither_adds_nor_loses_jobs() {
        for (ran_s, off_s, want) in [(60, 0, 0), (3_600, 0, 1), (60, 3_600, 1), (3_600, 3_600, 2)] {
            for behind_s in [86_400, 1_800_000_000] {
                let mut cluster = hourly(0);
                cluster.pass(ran_s).set_phase("", "Succeeded").set_clock_back(behind_s).pass(60);
                cluster.set_clock_back(-behind_s - off_s).pass(60);
                assert_eq!(cluster.created(Kind::Job), want, "{ran_s} {off_s} {behind_s}");
                assert_eq!(cluster.pass(3_600).created(Kind::Job), want + 1);
            }
        }
    }

    #[test]
    fn a_job_from_a_clock_that_was_ahead_does_not_replace_the_real_one() {
        let mut cluster = hourly(3);
        cluster.pass(3_600).set_phase("", "Succeeded").set_clock_back(1_800);
        for _ in 0..29 {
            assert_eq!(cluster.pass(60).created(Kind::Job), 1);
        }
        assert_eq!(cluster.pass(60).created(Kind::Job), 2);
    }

    #[test]
    fn a_small_step_of_the_clock_repeats_no_job() {
        let mut cluster = hourly(0);
        cluster.pass(3_600).set_phase("", "Succeeded").set_clock_back(200).pass(60).pass(200);
        assert_eq!(cluster.created(Kind::Job), 1);
    }

    #[test]
    fn each_concurrency_policy_creates_the_expected_jobs() {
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

    #[test]
    fn a_schedule_that_kubernetes_refuses_gets_its_jobs() {
        // The cluster's clock begins on the 15th of January.
        let spec = format!("{{schedule: '0 0 L * *', jobTemplate: {{spec: {{{TEMPLATE}}}}}}}");
        let mut cluster = Cluster::with(&format!("kind: CronJob\nmetadata: {{name: a}}\nspec: {spec}"));
        assert_eq!(cluster.pass(20 * 86_400).column("CronJob", "/status/lastScheduleTime"), "2027-01-31T00:00:00Z");
    }

    #[test]
    fn a_success_is_recorded_before_a_ttl_of_zero_deletes_the_job() {
        let job = format!("{{spec: {{ttlSecondsAfterFinished: 0, {TEMPLATE}}}}}");
        let spec = format!("{{schedule: '* * * * *', jobTemplate: {job}}}");
        let mut cluster = Cluster::with(&format!("kind: CronJob\nmetadata: {{name: a}}\nspec: {spec}"));
        cluster.pass(60).set_phase("", "Succeeded").pass(1);
        assert_eq!(cluster.column("CronJob", "/status/lastSuccessfulTime"), "2027-01-15T08:01:00Z");
        assert_eq!(cluster.names("Job"), "");
    }

    #[test]
    fn the_end_of_each_active_job_is_one_event() {
        let spec = format!("{{schedule: '* * * * *', jobTemplate: {{spec: {{{TEMPLATE}}}}}}}");
        let mut cluster = Cluster::with(&format!("kind: CronJob\nmetadata: {{name: a}}\nspec: {spec}"));
        let first = cluster.pass(60).names("Job");
        cluster.delete(&format!("Job {first}")).pass(60).set_phase("", "Succeeded").pass(1);
        cluster.reasons.retain(|reason| reason.ends_with("Job"));
        assert_eq!(cluster.reasons, ["MissingJob", "SawCompletedJob"]);
    }
}
