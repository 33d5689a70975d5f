//! Diagnoses one container.

use std::borrow::Cow;

use minipod_proto::{
    Phase, container_exits,
    container_reasons::WaitingReason,
    v1::{Container, ContainerStateWaiting, ContainerStatus, Pod, Time},
};

use crate::{
    Cause, Context, Crash, Diagnosis, Exit, FailedProbe, FinishedRun, ProbeReport, RootCause, RunOutcome, crash_of,
    kubernetes_messages,
    pod::{GRACE_S, explain_creation},
    references::missing_environment,
    startup_allowance_s,
    status::{
        changed_at, is_init, last_replacement, last_transition, latest, must_keep_running, started_at, terminations,
    },
};

/// Diagnoses each container except ephemeral ones: the pod's own first, then its injected sidecars.
#[must_use]
pub fn diagnose_containers(pod: &Pod, context: &Context) -> Vec<Diagnosis> {
    let statuses = pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
    let mut all: Vec<Diagnosis> = statuses.map(|status| diagnose_container(pod, status, context)).collect();
    all.sort_by_key(|diagnosis| diagnosis.sidecar.is_some());
    all
}

/// Diagnoses the current state of one container.
#[must_use]
pub fn diagnose_container(pod: &Pod, status: &ContainerStatus, context: &Context) -> Diagnosis {
    let subject = Subject::new(pod, status, context);
    if let Some(started) = started_at(status) {
        return subject.running(started);
    }

    match status.state.as_ref().and_then(|state| state.waiting.as_ref()) {
        Some(waiting) => subject.waiting(waiting),
        None => subject.exited().unwrap_or_else(|| subject.waiting(&ContainerStateWaiting::default())),
    }
}

/// Diagnoses a container's last crash, even if the container runs again.
#[must_use]
pub fn last_crash(pod: &Pod, status: &ContainerStatus, context: &Context) -> Option<Diagnosis> {
    Subject::new(pod, status, context).last_crash()
}

struct Subject<'a> {
    pod: &'a Pod,
    spec: Cow<'a, Container>,
    status: &'a ContainerStatus,
    context: &'a Context<'a>,
}

impl<'a> Subject<'a> {
    fn new(pod: &'a Pod, status: &'a ContainerStatus, context: &'a Context<'a>) -> Subject<'a> {
        let injected = pod.spec().helper(&status.name).and_then(|sidecar| sidecar.container.as_ref());
        let spec = match injected.or_else(|| pod.spec().container(&status.name)) {
            Some(spec) => Cow::Borrowed(spec),
            // An ephemeral container has no probes and no limits.
            None => {
                Cow::Owned(Container { name: status.name.clone(), image: status.image.clone(), ..Container::default() })
            }
        };
        Subject { pod, spec, status, context }
    }

    fn with(&self, cause: Cause) -> Diagnosis {
        let injected = self.pod.spec().helper(&self.status.name);
        let unready_since = injected.and_then(|sidecar| self.pod.status().of_helper(sidecar)?.unready_since);
        Diagnosis {
            container: Some(self.status.name.clone()),
            sidecar: injected.map(|sidecar| sidecar.source.clone()),
            ..Diagnosis::new(self.pod, cause, latest([last_transition(self.pod), unready_since]))
        }
    }

    fn probe_cause(&self, failed: Option<FailedProbe>) -> Option<RootCause> {
        failed.map(|failed| RootCause::Probe(ProbeReport::of(&self.spec, failed)))
    }

    fn running(&self, started: Time) -> Diagnosis {
        if self.status.ready {
            return self.with(Cause::Ready);
        }
        if self.status.restarting {
            return self.with(Cause::Stopped);
        }

        // A proxy fails its probe while the app behind it is being replaced.
        let started = latest([Some(started), last_replacement(self.pod)]).unwrap_or(started);
        let diagnosis = if is_init(self.pod, &self.spec) {
            self.with(Cause::InitRunning)
        } else if !must_keep_running(self.pod, &self.spec) {
            self.with(Cause::Working)
        } else if self.was_ready(started) {
            self.with(Cause::NoLongerReady)
        } else {
            self.starting(started)
        };
        Diagnosis { root: self.probe_cause(self.status.probe_failure.and_then(FailedProbe::of)), ..diagnosis }
    }

    fn starting(&self, started: Time) -> Diagnosis {
        let mut starting = self.with(Cause::Starting);
        starting.overdue_at = Some(self.start_deadline(started));

        // The back-off before a planned restart is not part of the start.
        let previous = terminations(self.status).next().map(FinishedRun::of);
        if previous.is_some_and(|run| run.outcome(Some(&self.spec), self.context) == RunOutcome::Planned) {
            starting.since = Some(started);
        }

        starting
    }

    /// All times are from the node's clock. Its first report may come after the container started, and then sets the
    /// time of both conditions.
    fn was_ready(&self, started: Time) -> bool {
        let changed_s = |condition: &str| changed_at(self.pod, condition).map(|time| time.seconds);
        !self.pod.condition_true("Ready") && changed_s("Ready") > changed_s("Initialized").max(Some(started.seconds))
    }

    /// The first readiness probe often comes too early, so a healthy container needs further periods.
    fn start_deadline(&self, started: Time) -> Time {
        let probes = self.spec.startup_probe.iter().chain(&self.spec.readiness_probe);
        let periods_s = probes.map(|probe| i64::from(probe.period_seconds) * i64::from(probe.success_threshold.max(1)));
        let allowed_s = periods_s.fold(startup_allowance_s(&self.spec), i64::saturating_add);
        self.context.after(started.plus_seconds(allowed_s.min(i32::MAX.into())), GRACE_S)
    }

    fn waiting(&self, waiting: &ContainerStateWaiting) -> Diagnosis {
        let message = waiting.message.clone();
        match waiting.typed_reason() {
            WaitingReason::PodInitializing => self.with(Cause::AwaitingTurn),
            WaitingReason::AwaitingUpload => self.with(Cause::AwaitingUpload { message }),
            WaitingReason::NodeShutdown => self.with(Cause::NodeShutdown { node: self.pod.spec().node_name.clone() }),
            reason @ (WaitingReason::CreateContainerConfigError | WaitingReason::CreateContainerError) => {
                let root = missing_environment(&self.spec, self.context);
                Diagnosis { root, ..self.with(Cause::Misconfigured { reason, message }) }
            }
            reason if reason.lacks_image() || reason.is_failed_pull() => {
                let message = kubernetes_messages::pull_error(&message).to_owned();
                let pull_policy = self.spec.image_pull_policy.clone();
                self.with(Cause::ImageMissing { image: self.spec.image.clone(), pull_policy, reason, message })
            }
            reason if reason.is_restart_back_off() => self.exited().unwrap_or_else(|| {
                let restarts = self.status.restart_count;
                let exits = i64::from(restarts) + 1;
                let crash = Crash { exit: Exit::Unknown, restarts, exits, is_backing_off: true, stays_exited: false };
                self.with(Cause::Crashed(crash))
            }),
            _ => {
                let creating = self.with(Cause::Creating { reason: waiting.reason.clone(), message });
                if waiting.message.is_empty() { explain_creation(creating, self.pod, self.context) } else { creating }
            }
        }
    }

    /// `None` if the status has no termination.
    fn exited(&self) -> Option<Diagnosis> {
        if let Some(end) = container_exits::final_exit(self.pod, self.status) {
            let diagnosis = self.last_crash().unwrap_or_else(|| self.with(Cause::Succeeded));
            return Some(Diagnosis { since: end.finished_at.or(diagnosis.since), ..diagnosis });
        }

        let run = FinishedRun::of(terminations(self.status).next()?);
        let restarts = must_keep_running(self.pod, &self.spec) && !self.pod.is_terminal();
        // Most processes exit with an error on the termination signal.
        let is_deleted = self.pod.is_terminating() && self.status.waiting_reason().is_none();

        let cause = match run.outcome(Some(&self.spec), self.context) {
            _ if self.pod.phase() == Phase::Succeeded => Cause::Succeeded,
            RunOutcome::Finished | RunOutcome::Planned if !restarts => Cause::Succeeded,
            _ if is_deleted => Cause::Stopped,
            RunOutcome::Interrupted => Cause::Stopped,
            RunOutcome::Planned => Cause::PlannedRestart { run_seconds: run.duration_ms / 1_000 },
            RunOutcome::Finished | RunOutcome::Failed => return self.last_crash(),
        };
        Some(self.with(cause))
    }

    fn last_crash(&self) -> Option<Diagnosis> {
        let (crash, end) = crash_of(self.pod, &self.spec, self.status, self.context)?;
        let root = if crash.exit == Exit::Killed { self.probe_cause(FinishedRun::of(end).killed_for()) } else { None };
        let crashed = self.with(Cause::Crashed(crash));
        let since = if self.status.ready { end.finished_at } else { crashed.since };
        Some(Diagnosis { root, since, ..crashed })
    }
}
