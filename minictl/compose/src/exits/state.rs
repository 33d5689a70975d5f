//! Describes a container's state as Docker does. No I/O.

use std::fmt;

use minictl_core::container_states::{status_of, terminated_state};
use minipod_diagnosis::status::{started_at, terminations};
use minipod_diagnosis::{Cause, Context, diagnose_container};
use minipod_proto::container_exits::final_exit;
use minipod_proto::sleep;
use minipod_proto::v1::{ContainerStatus, Pod, Time};

/// The result of a container's healthcheck.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Starting,
    Healthy,
    Unhealthy,
}

/// A container's state, as `docker ps` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DockerState {
    /// It has never run.
    Created,
    /// `health` is `None` without a healthcheck.
    Running { since: Time, health: Option<Health> },
    /// Its pod is frozen while idle.
    Paused { since: Time },
    /// It has exited, and waits for its next start.
    Restarting { code: i32, since: Option<Time> },
    /// It has exited, and stays so.
    Exited { code: i32, since: Option<Time> },
}

impl DockerState {
    /// Docker's word, as in `docker compose ps --status`.
    pub fn name(self) -> &'static str {
        match self {
            DockerState::Created => "created",
            DockerState::Running { .. } => "running",
            DockerState::Paused { .. } => "paused",
            DockerState::Restarting { .. } => "restarting",
            DockerState::Exited { .. } => "exited",
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Health::Starting => "starting",
            Health::Healthy => "healthy",
            Health::Unhealthy => "unhealthy",
        })
    }
}

/// The state of one container of a Deployment's or a Job's pod.
pub fn state_of(pod: &Pod, container: &str) -> DockerState {
    let Some(status) = status_of(pod, container) else { return DockerState::Created };
    if let Some(since) = started_at(status) {
        if pod.condition_true(sleep::POD_CONDITION) {
            return DockerState::Paused { since };
        }
        return DockerState::Running { since, health: health_of(pod, status) };
    }

    let Some(end) = terminations(status).next() else { return DockerState::Created };
    let has_pod_stopped = pod.is_terminal() || (pod.is_terminating() && terminated_state(status).is_some());
    if has_pod_stopped || final_exit(pod, status).is_some() {
        DockerState::Exited { code: end.exit_code, since: end.finished_at }
    } else {
        DockerState::Restarting { code: end.exit_code, since: end.finished_at }
    }
}

fn health_of(pod: &Pod, status: &ContainerStatus) -> Option<Health> {
    pod.spec().container(&status.name)?.readiness_probe.as_ref()?;

    Some(match diagnose_container(pod, status, &Context::default()).cause {
        Cause::Ready => Health::Healthy,
        Cause::NoLongerReady => Health::Unhealthy,
        _ => Health::Starting,
    })
}
