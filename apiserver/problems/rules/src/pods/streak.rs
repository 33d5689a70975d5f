//! Tracks one container's failures to detect crash loops. A *streak* is a series of failures without a long healthy run
//! between them.

use minipod_clock::Timers;
use minipod_decisions::pods::is_active;
use minipod_diagnosis::{
    Cause, Crash, Exit, crash_of, diagnose_container,
    status::{back_off_seconds, started_at},
};
use minipod_proto::{
    Kind, Resource,
    v1::{Container, ContainerStatus, Pod},
};

use super::{context_of, sidecar_of};
use crate::{ProblemKind, ProblemObject, TimeScale};

/// A streak is over after a healthy run three times as long as the last failed run, clamped to these limits.
const MIN_HEALTHY_RUN_S: i64 = 300;
const MAX_HEALTHY_RUN_S: i64 = 3_600;
/// The node's back-off before the second restart. It doubles with each consecutive failure.
const INITIAL_BACKOFF_MS: i64 = 10_000;
const MAX_BACKOFF_MS: i64 = 300_000;
/// The minimum number of failures for a crash loop.
const LOOP_FAILURES: i64 = 3;
/// The minimum for a Job's pod. It is above the default `backoffLimit`, so that such a Job has only the problem
/// `JobFailed`.
const JOB_LOOP_FAILURES: i64 = 8;
/// The minimum total number of a container's failures from which a newly started problem tracker draws conclusions.
const MANY_FAILURES: i64 = 10;
/// The consecutive failures before a node reaches its maximum back-off.
const QUICK_FAILURES: i64 = 6;

/// A container's failures. The timestamps come from its node's clock.
#[derive(Clone)]
pub(crate) struct FailureStreak {
    pub container: String,
    pub sidecar: Option<Box<ProblemObject>>,
    pub since_ms: i64,
    last_ms: i64,
    failures: i64,
    /// All failures since the last planned restart of the container.
    exits: i64,
    /// The duration of the last failed run plus the last back-off.
    period_ms: i64,
    /// Whether the streak may have begun long before the tracker's first evaluation.
    pub may_be_older: bool,
    /// Whether the last failure was an OOM kill.
    pub is_out_of_memory: bool,
    /// Whether the process exited on its own in the last failed run. Only then does its log show the cause.
    pub has_exited_by_itself: bool,
    is_of_job: bool,
    /// The start of the current run. `None` while the container waits for its restart.
    running_since_ms: Option<i64>,
    /// The length of a run that ends the streak.
    healthy_run_ms: i64,
}

impl FailureStreak {
    /// `None` if the container has not failed, or if its failures no longer matter.
    pub fn of(
        pod: &Pod,
        spec: &Container,
        status: &ContainerStatus,
        earlier: &[FailureStreak],
        time_scale: TimeScale,
    ) -> Option<FailureStreak> {
        let context = context_of(time_scale);
        let (crash, end) = crash_of(pod, spec, status, &context)?;
        if !is_active(pod) || crash.stays_exited || diagnose_container(pod, status, &context).cause == Cause::Succeeded
        {
            return None;
        }

        let last_ms = end.finished_at?.unix_ms();
        let run_ms = end.started_at.map_or(0, |start| last_ms.saturating_sub(start.unix_ms()).max(0));
        let (mut failures, mut since_ms) = from_status(pod, status, &crash, last_ms - run_ms);

        // After a long run the node applies no back-off, so a delay before the restart comes from a reboot or an image
        // pull.
        if failures == 1 || run_ms >= 2 * MAX_BACKOFF_MS {
            (failures, since_ms) = (1, last_ms);
        }

        let earlier = earlier.iter().find(|earlier| earlier.container == status.name);
        // A long gap, such as a machine being off overnight, also ends a streak.
        let goes_on = |earlier: &&FailureStreak| {
            last_ms.saturating_sub(earlier.last_ms) <= earlier.healthy_run_ms + 2 * MAX_BACKOFF_MS
        };
        let earlier = earlier.filter(goes_on);
        if let Some(earlier) = earlier {
            failures = failures.max(earlier.failures + i64::from(earlier.last_ms != last_ms));
            since_ms = since_ms.min(earlier.since_ms);
        }

        Some(FailureStreak {
            container: status.name.clone(),
            sidecar: sidecar_of(pod, &status.name),
            since_ms,
            last_ms,
            failures,
            exits: crash.exits,
            period_ms: run_ms.saturating_add(delay_ms(status).unwrap_or(0).clamp(1_000, MAX_BACKOFF_MS)),
            may_be_older: earlier.is_some_and(|earlier| earlier.may_be_older),
            is_out_of_memory: matches!(crash.exit, Exit::OutOfMemory { .. }),
            has_exited_by_itself: crash.exit.is_by_itself(),
            is_of_job: pod.meta().controller().is_some_and(|owner| owner.kind == Kind::Job.name()),
            running_since_ms: (!crash.is_backing_off)
                .then(|| started_at(status).map_or(last_ms, |start| start.unix_ms().max(last_ms))),
            healthy_run_ms: run_ms
                .saturating_mul(3)
                .clamp(time_scale.ms(MIN_HEALTHY_RUN_S), time_scale.ms(MAX_HEALTHY_RUN_S)),
        })
    }

    /// Lengthens the streak by the failures that a new tracker has not seen. The restart count belongs to the streak if
    /// the failures are dense in the pod's whole lifetime, or if the node has reached its maximum back-off. This also
    /// finds slow loops, and those on a node with a short `--max-restart-backoff-ms`.
    pub fn estimate_earlier_failures(&mut self, created_ms: i64) {
        if self.exits < MANY_FAILURES {
            return;
        }

        let mean_gap_ms = self.last_ms.saturating_sub(created_ms) / self.exits;
        if self.failures == self.exits || mean_gap_ms <= self.healthy_run_ms + 2 * MAX_BACKOFF_MS {
            let first_ms = self.last_ms.saturating_sub(self.period_ms.saturating_mul(self.exits - QUICK_FAILURES));
            (self.failures, self.since_ms) = (self.exits, self.since_ms.min(first_ms.max(created_ms)));
        } else {
            self.may_be_older = self.running_since_ms.is_none();
        }
    }

    /// Returns whether the streak continues.
    pub fn refresh(&mut self, timers: Timers) -> bool {
        if self.running_since_ms.is_some_and(|since_ms| timers.is_ahead(since_ms)) {
            self.running_since_ms = Some(timers.now_ms);
        }
        self.end_ms().is_none_or(|end_ms| timers.now_ms < end_ms)
    }

    /// The time at which the streak ends, unless the container fails again.
    pub fn end_ms(&self) -> Option<i64> {
        self.running_since_ms.map(|since_ms| since_ms.saturating_add(self.healthy_run_ms))
    }

    /// Whether the container has failed often enough, and for long enough since `earliest_ms`. Only a new failure makes
    /// a streak longer, so an app that fails until its database is up does not count.
    pub fn is_loop(&self, earliest_ms: i64, time_scale: TimeScale) -> bool {
        let length_ms = self.last_ms.saturating_sub(self.since_ms.max(earliest_ms));
        self.failures >= if self.is_of_job { JOB_LOOP_FAILURES } else { LOOP_FAILURES }
            && length_ms >= time_scale.ms(ProblemKind::PodCrashing.lasts_s())
    }

    /// Whether the container is down, or has failed too often to count as recovered.
    pub fn is_fault(&self) -> bool {
        self.running_since_ms.is_none() || self.is_severe() || (self.failures >= LOOP_FAILURES && !self.is_of_job)
    }

    /// Whether the last failure is a problem by itself. A Job retries, and reports its own result.
    pub fn is_severe(&self) -> bool {
        self.is_out_of_memory && !self.is_of_job
    }
}

/// The number of consecutive failures and the time of the first, as far as a single status shows them. They are
/// inferred from the node's back-off, because the restart count includes all past restarts.
fn from_status(pod: &Pod, status: &ContainerStatus, crash: &Crash, run_start_ms: i64) -> (i64, i64) {
    let exits = crash.exits;
    if matches!(crash.exit, Exit::StartError { .. }) {
        // Such a container shows no delay, and its pod has not been ready in between.
        let unready_since = pod.condition("Ready").filter(|ready| ready.status == "False");
        let since = unready_since.and_then(|ready| ready.last_transition_time);
        return (exits, since.map_or(run_start_ms, |time| time.unix_ms()));
    }

    // The first restart has no back-off. A delay much longer than the maximum back-off has another cause, such as a
    // reboot.
    let delay_ms = delay_ms(status).filter(|delay_ms| (INITIAL_BACKOFF_MS..2 * MAX_BACKOFF_MS).contains(delay_ms));
    let in_a_row = match delay_ms {
        Some(delay_ms) if delay_ms >= MAX_BACKOFF_MS => exits,
        Some(delay_ms) => exits.min(2 + i64::from((delay_ms / INITIAL_BACKOFF_MS).ilog2())),
        None => 1,
    };

    // Earlier restarts may predate this streak, so at most five doubled delays count.
    let earlier_delays_ms = INITIAL_BACKOFF_MS * ((1 << (in_a_row - 2).clamp(0, 5)) - 1);
    (in_a_row, run_start_ms.saturating_sub(earlier_delays_ms))
}

/// The delay of the last restart.
fn delay_ms(status: &ContainerStatus) -> Option<i64> {
    if let Some(seconds) = back_off_seconds(status) {
        return seconds.checked_mul(1_000);
    }
    let start = started_at(status).or_else(|| status.state.as_ref()?.terminated.as_ref()?.started_at)?;
    let previous_end = status.last_state.as_ref()?.terminated.as_ref()?.finished_at?;
    // Stored times may be rounded to seconds.
    Some(start.unix_ms().saturating_sub(previous_end.unix_ms()).saturating_add(1_000))
}
