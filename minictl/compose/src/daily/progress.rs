//! Decides whether a workload that `start` or `restart` has acted on has come far enough. No I/O.

use minictl_core::container_states::status_of;
use minictl_core::view::pod_status::summary;
use minipod_proto::Resource;
use minipod_proto::v1::{Object, Pod};

use super::stopped::wanted_pods;
use crate::exits::{DockerState, Health, RequestedStart, state_of};
use crate::record::StartCondition;

#[derive(Debug, PartialEq, Eq)]
pub enum StartProgress {
    Reached,
    /// With the state that it is in.
    Waiting(String),
    /// With what has happened.
    Failed(String),
}

/// `replicas` are the workload's current pods, and `requested` the restarts that their nodes have accepted.
pub fn of_workload(
    workload: &Object,
    replicas: &[&Pod],
    requested: &[RequestedStart],
    goal: StartCondition,
) -> StartProgress {
    let wanted = usize::try_from(wanted_pods(workload)).unwrap_or_default();
    let mut progress = StartProgress::Reached;
    if replicas.len() < wanted {
        progress = StartProgress::Waiting(format!("{} of {wanted} pods exist", replicas.len()));
    }

    for pod in replicas {
        if requested.iter().any(|start| is_pending(start, pod)) {
            progress = StartProgress::Waiting("is restarting".to_owned());
            continue;
        }

        for container in &pod.spec().containers {
            match of_container(pod, state_of(pod, &container.name), goal) {
                StartProgress::Reached => {}
                waiting @ StartProgress::Waiting(_) => progress = waiting,
                failed @ StartProgress::Failed(_) => return failed,
            }
        }
    }

    progress
}

fn is_pending(start: &RequestedStart, pod: &Pod) -> bool {
    let status = status_of(pod, &start.container);
    pod.uid() == start.pod_uid && status.is_some_and(|status| status.restart_count <= start.restart_count)
}

fn of_container(pod: &Pod, state: DockerState, goal: StartCondition) -> StartProgress {
    match (state, goal) {
        (DockerState::Created, _) => StartProgress::Waiting(summary(pod).status),
        (_, StartCondition::Started)
        | (DockerState::Exited { code: 0, .. }, _)
        | (
            DockerState::Running { health: None | Some(Health::Healthy), .. } | DockerState::Paused { .. },
            StartCondition::Healthy,
        ) => StartProgress::Reached,
        (DockerState::Exited { code, .. }, _) => StartProgress::Failed(format!("has exited with {code}")),
        (DockerState::Running { health: Some(Health::Unhealthy), .. }, StartCondition::Healthy) => {
            StartProgress::Failed("is unhealthy".to_owned())
        }
        (DockerState::Running { .. }, StartCondition::Healthy) => {
            StartProgress::Waiting("is not healthy yet".to_owned())
        }
        (state, _) => StartProgress::Waiting(format!("is {}", state.name())),
    }
}
