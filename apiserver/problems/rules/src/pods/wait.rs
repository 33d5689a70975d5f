//! Maps the diagnosis of an unready pod to the kind of problem that it can become, and tracks how long it has lasted.

use minipod_clock::Timers;
use minipod_diagnosis::{
    Cause, Context, Diagnosis, diagnose, diagnose_containers, startup_allowance_s,
    status::{all_containers, started_at},
};
use minipod_proto::{Resource, RestartPolicy, defaults, v1::Pod};

use super::{context_of, sidecar_of};
use crate::{ProblemKind, ProblemObject, TimeScale};

/// The state of a pod that is not serving.
pub(crate) struct Wait {
    /// `None` if the state never becomes a problem, or belongs to another problem.
    pub kind: Option<ProblemKind>,
    /// The container that is holding up the pod; empty if the state concerns the whole pod.
    pub container: String,
    pub sidecar: Option<Box<ProblemObject>>,
    /// Whether the pod has failed, and its controller decides what follows.
    pub has_failed: bool,
    /// Whether the container waits for its restart after a long, successful run.
    pub is_planned: bool,
    /// Whether the container has served, and now fails its readiness probe.
    pub was_ready: bool,
    is_fault: bool,
    /// How long the wait is normal progress, if that has a limit.
    normal_ms: Option<i64>,
    /// The time that the pod's spec allows for probes or for termination.
    pub granted_s: i64,
    /// When the wait began, according to the pod.
    stored_ms: i64,
    /// The effective start. It is the time of the first evaluation if the stored time is in the future, or is known to
    /// be too early.
    pub since_ms: i64,
}

impl Wait {
    /// `None` for a pod that is serving, or has finished its work.
    pub fn of(pod: &Pod, before: Option<&Wait>, time_scale: TimeScale) -> Option<Wait> {
        let diagnosis = diagnose_wait(pod, &context_of(time_scale));
        if matches!(diagnosis.cause, Cause::Ready | Cause::Asleep | Cause::Succeeded) {
            return None;
        }

        // Nothing replaces a pod without a controller. That matters only if the pod is meant to run forever.
        let has_failed = pod.is_terminal() && !pod.is_terminating();
        if has_failed && pod.meta().controller().is_none() && !restarts_always(pod) {
            return None;
        }

        let container = diagnosis.container.clone().unwrap_or_default();
        let stored_ms = diagnosis.since.map_or(i64::MAX, |since| since.unix_ms());
        let mut wait = Wait {
            kind: kind_of(pod, &diagnosis),
            sidecar: if has_failed { None } else { sidecar_of(pod, &container) },
            container,
            has_failed,
            is_planned: matches!(diagnosis.cause, Cause::PlannedRestart { .. }),
            was_ready: diagnosis.cause == Cause::NoLongerReady,
            // The restart after a single crash is immediate, and further crashes are a streak.
            is_fault: diagnosis.is_fault()
                && (has_failed || diagnosis.stays_exited() || !matches!(diagnosis.cause, Cause::Crashed(_))),
            normal_ms: diagnosis.overdue_at.map(|overdue| overdue.unix_ms().saturating_sub(stored_ms).max(0)),
            granted_s: granted_s(pod),
            stored_ms,
            since_ms: stored_ms,
        };

        match before {
            // A pod does not record when its last scheduling gate was removed.
            Some(before) if before.kind.is_none() && pod.node_name().is_none() => wait.since_ms = i64::MAX,
            Some(before) if before.stored_ms == wait.stored_ms => wait.since_ms = before.since_ms,
            _ => {}
        }

        Some(wait)
    }

    pub fn refresh(&mut self, timers: Timers) {
        if timers.is_ahead(self.since_ms) {
            self.since_ms = timers.now_ms;
        }
    }

    /// From when the wait is a fault of the pod.
    pub(super) fn fault_from_ms(&self) -> Option<i64> {
        match self.kind {
            None => None,
            Some(_) if self.is_fault => Some(i64::MIN),
            Some(_) => self.normal_ms.map(|normal_ms| self.since_ms.saturating_add(normal_ms)),
        }
    }
}

/// The diagnosis of the pod or, if it is ready, of an injected sidecar that is not.
pub(super) fn diagnose_wait(pod: &Pod, context: &Context) -> Diagnosis {
    let diagnosis = diagnose(pod, context);
    if diagnosis.cause != Cause::Ready || pod.spec().helpers.is_empty() {
        return diagnosis;
    }

    let mut injected = diagnose_containers(pod, context).into_iter().filter(|found| found.sidecar.is_some());
    injected.find(|found| !matches!(found.cause, Cause::Ready | Cause::AwaitingTurn)).unwrap_or(diagnosis)
}

fn kind_of(pod: &Pod, diagnosis: &Diagnosis) -> Option<ProblemKind> {
    match &diagnosis.cause {
        Cause::Terminating { .. } => Some(ProblemKind::PodNotEnding),
        // The user of `minictl compose run` has seen the exit code.
        _ if pod.is_terminal() && pod.meta().labels.contains_key(minipod_proto::network_names::PROJECT_LABEL) => None,
        _ if pod.is_terminal() => pod.meta().controller().is_none().then_some(ProblemKind::PodFailed),
        Cause::AwaitingScheduler { scheduler } if scheduler == defaults::SCHEDULER => Some(ProblemKind::NoScheduler),
        Cause::AwaitingScheduler { .. } | Cause::Unschedulable { .. } => Some(ProblemKind::PodUnschedulable),
        _ if diagnosis.missing_image().is_some() => Some(ProblemKind::PodImageMissing),
        Cause::ImageMissing { .. }
        | Cause::Misconfigured { .. }
        | Cause::CannotStart
        | Cause::Creating { .. }
        | Cause::AwaitingTurn
        | Cause::AwaitingUpload { .. } => Some(ProblemKind::PodNotStarting),
        Cause::Crashed(crash) if crash.stays_exited => Some(ProblemKind::PodFailed),
        // Crash loop detection (`streak.rs`) covers such a container.
        Cause::Crashed(crash) if crash.is_backing_off => None,
        // The containers of a run-to-completion pod may run for hours, and need not be ready.
        Cause::InitRunning => restarts_always(pod).then_some(ProblemKind::PodNotStarting),
        Cause::Starting | Cause::NoLongerReady | Cause::NotReady { .. } | Cause::Crashed(_) | Cause::Stopped => {
            restarts_always(pod).then_some(ProblemKind::PodNotReady)
        }
        Cause::Ready
        | Cause::Asleep
        | Cause::Succeeded
        | Cause::Failed { .. }
        | Cause::Working
        | Cause::PlannedRestart { .. }
        | Cause::SchedulingGated { .. }
        | Cause::NodeNotReady { .. }
        | Cause::NodeShutdown { .. } => None,
    }
}

fn restarts_always(pod: &Pod) -> bool {
    pod.spec().restart_policy() == RestartPolicy::Always
}

fn granted_s(pod: &Pod) -> i64 {
    if pod.is_terminating() {
        return pod.meta().deletion_grace_period_seconds.unwrap_or(0).max(0);
    }

    let starting = all_containers(pod).filter(|(_, status)| !status.ready && started_at(status).is_some());
    starting.map(|(spec, _)| startup_allowance_s(spec)).max().unwrap_or(0)
}
