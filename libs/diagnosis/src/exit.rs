//! Decides whether the end of a run (one execution of a container) is a crash.

use minipod_proto::{
    container_exits::{self, RestartCondition},
    container_reasons::{TerminationReason, WaitingReason},
    resize,
    resources::MEMORY,
    v1::{Container, ContainerStateTerminated, ContainerStatus, Pod, TerminationDetails},
};
use serde::{Deserialize, Serialize};

use crate::{
    Context, Crash, Exit, FailedProbe, MemoryLimit,
    status::{must_keep_running, started_at, terminations},
};

/// The exit codes after SIGKILL and SIGTERM.
pub(crate) const KILL_EXIT_CODES: [i32; 2] = [137, 143];
/// An exit with 0 after this long is intended: queue workers limit their lifetime to release memory.
const LONG_RUN_S: i64 = 120;
/// The limit for scaling [`LONG_RUN_S`]. With timestamps in seconds, an immediate exit can seem to take one.
const MIN_LONG_RUN_MS: i64 = 2_000;
/// Docker's restart delays count as a back-off once they reach the first delay of Kubernetes.
const MIN_BACK_OFF_S: i32 = 10;

/// What the node knows about the end of a run. It is the typed form of [`TerminationDetails`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExitDetails {
    /// Set if the node has killed the container because of this failure.
    pub killed_for: Option<FailedProbe>,
    /// Whether the node has stopped a container that had not failed.
    pub is_stopped: bool,
    /// The number of runs up to the last [`RunOutcome::Planned`] or in-place update, plus the later ones that a user
    /// has restarted.
    pub settled_runs: u32,
}

impl From<TerminationDetails> for ExitDetails {
    fn from(details: TerminationDetails) -> ExitDetails {
        ExitDetails {
            killed_for: details.killed_for.and_then(FailedProbe::of),
            is_stopped: details.stopped,
            settled_runs: u32::try_from(details.settled_runs).unwrap_or(0),
        }
    }
}

impl From<ExitDetails> for TerminationDetails {
    fn from(details: ExitDetails) -> TerminationDetails {
        TerminationDetails {
            killed_for: details.killed_for.map(Into::into),
            stopped: details.is_stopped,
            settled_runs: i32::try_from(details.settled_runs).unwrap_or(i32::MAX),
        }
    }
}

/// A run that has ended, from a pod's status or from the node's own records.
#[derive(Debug, Clone, Copy)]
pub struct FinishedRun {
    /// The reason in the container's status.
    pub reason: TerminationReason,
    /// 128 + the signal, if one has killed the process.
    pub exit_code: i32,
    /// 0 if it is unknown.
    pub duration_ms: i64,
    /// `None` if the node has not recorded any.
    pub details: Option<ExitDetails>,
}

/// What the end of a run says about its container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunOutcome {
    /// The container has failed.
    Failed,
    /// It has exited with 0 after a short time. That is a failure if it must keep running.
    Finished,
    /// It has exited with 0 after a long time.
    Planned,
    /// Something else has ended it, such as a reboot or a new image.
    Interrupted,
}

impl FinishedRun {
    pub(crate) fn of(end: &ContainerStateTerminated) -> FinishedRun {
        // Clients that write a status may omit the reason.
        let reason = match end.typed_reason() {
            TerminationReason::Unknown if end.exit_code == 0 => TerminationReason::Completed,
            TerminationReason::Unknown if end.reason.is_empty() => TerminationReason::Error,
            reason => reason,
        };
        let times = end.started_at.zip(end.finished_at);
        let duration_ms = times.map_or(0, |(start, finish)| finish.unix_ms().saturating_sub(start.unix_ms()));
        FinishedRun { reason, exit_code: end.exit_code, duration_ms, details: end.details.map(Into::into) }
    }

    /// Classifies the end of this run of `container`.
    #[must_use]
    pub fn outcome(&self, container: Option<&Container>, context: &Context) -> RunOutcome {
        let is_long = self.duration_ms >= context.scaled_ms(LONG_RUN_S).max(MIN_LONG_RUN_MS);
        match self.reason {
            TerminationReason::OomKilled | TerminationReason::StartError => RunOutcome::Failed,
            reason if !reason.is_plain_exit() => RunOutcome::Interrupted,
            _ if self.killed_for().is_some() => RunOutcome::Failed,
            _ if self.details.is_some_and(|details| details.is_stopped) => RunOutcome::Interrupted,
            TerminationReason::Error => RunOutcome::Failed,
            _ if is_long && !self.may_be_probe_kill(container) => RunOutcome::Planned,
            _ => RunOutcome::Finished,
        }
    }

    /// Whether the node has killed the run for a probe or a hook. Without details, the exit code decides.
    #[must_use]
    pub fn may_be_probe_kill(&self, container: Option<&Container>) -> bool {
        match self.details {
            Some(details) => details.killed_for.is_some(),
            None => container.is_some_and(|container| fits_probe_kill(container, self.exit_code)),
        }
    }

    pub(crate) fn killed_for(&self) -> Option<FailedProbe> {
        self.details?.killed_for
    }
}

/// Whether an exit code fits a kill after a failed probe.
fn fits_probe_kill(container: &Container, exit_code: i32) -> bool {
    let mut probes = container.liveness_probe.iter().chain(&container.startup_probe);
    probes.any(|probe| crate::probe::can_give_up(probe)) && (exit_code == 0 || KILL_EXIT_CODES.contains(&exit_code))
}

/// A container's last crash, and the termination that shows it. A planned restart supersedes earlier crashes.
#[must_use]
pub fn crash_of<'a>(
    pod: &Pod,
    spec: &Container,
    status: &'a ContainerStatus,
    context: &Context,
) -> Option<(Crash, &'a ContainerStateTerminated)> {
    let policy = container_exits::policy_of(pod, &status.name);
    let may_complete = policy.is_some_and(|policy| policy.restart != RestartCondition::Always && !policy.server);
    let stays_exited = container_exits::final_exit(pod, status).is_some();
    let is_short_delay = policy.is_some() && (1..MIN_BACK_OFF_S).contains(&status.back_off_seconds);

    for (age, end) in terminations(status).enumerate() {
        let run = FinishedRun::of(end);
        match run.outcome(Some(spec), context) {
            RunOutcome::Finished | RunOutcome::Planned if may_complete => return None,
            _ if stays_exited => {}
            RunOutcome::Planned => return None,
            RunOutcome::Interrupted => continue,
            RunOutcome::Finished if !must_keep_running(pod, spec) => continue,
            RunOutcome::Finished | RunOutcome::Failed => {}
        }

        let is_down = age == 0 && started_at(status).is_none();
        let settled_runs = run.details.map_or(0, |details| details.settled_runs);
        let exits = i64::from(status.restart_count) + i64::from(is_down) - i64::from(settled_runs);
        // The crash belongs to an earlier revision of the pod, or a user has started the container since.
        if settled_runs > 0 && exits <= 0 && !stays_exited {
            return None;
        }

        let crash = Crash {
            exit: exit_of(pod, spec, end),
            restarts: status.restart_count,
            exits: exits.max(1),
            is_backing_off: status.waiting_reason().is_some_and(WaitingReason::is_restart_back_off) && !is_short_delay,
            stays_exited,
        };
        return Some((crash, end));
    }

    None
}

fn exit_of(pod: &Pod, spec: &Container, end: &ContainerStateTerminated) -> Exit {
    let run = FinishedRun::of(end);
    match run.reason {
        TerminationReason::OomKilled => Exit::OutOfMemory { limit: memory_limit(pod, spec) },
        TerminationReason::StartError => Exit::StartError { message: end.message.clone() },
        _ if run.killed_for().is_some() => Exit::Killed,
        _ if run.may_be_probe_kill(Some(spec)) => Exit::ProbablyKilled { code: end.exit_code },
        TerminationReason::Completed => Exit::Premature,
        _ => Exit::Code { code: end.exit_code },
    }
}

fn memory_limit(pod: &Pod, spec: &Container) -> MemoryLimit {
    let own = spec.resources.as_ref().and_then(|resources| resources.limits.get(MEMORY));
    match (own, resize::pod_resources(pod.spec()).limits.get(MEMORY)) {
        (Some(limit), _) => MemoryLimit::Container(limit.clone()),
        (None, Some(limit)) => MemoryLimit::Pod(limit.clone()),
        (None, None) => MemoryLimit::Node,
    }
}
