//! Compares the CPU and memory of running containers with the desired values, and plans the changes (KEP-1287).

use super::Planner;
use super::model::{
    ContainerSpecView, ObservedContainer, ObservedPod, PodSpecView, Resources, Run, SandboxState, Step,
};

/// How a running container gets its desired CPU and memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The container already has the desired values.
    None,
    /// The agent can change the container's limits while it runs.
    InPlace,
    /// The container has to restart.
    Restart,
}

/// How the newest run of a container gets its desired resources. Nothing changes if its present resources are unknown.
#[must_use]
pub fn change(container: &ContainerSpecView, observed: &ObservedContainer) -> Change {
    let Some(current) = observed.applied else { return Change::None };
    let desired = container.resources;
    let cpu = |all: Resources| (all.cpu_request_milli, all.cpu_limit_milli);
    let memory = |all: Resources| (all.memory_request_bytes, all.memory_limit_bytes);
    let (cpu_differs, memory_differs) = (cpu(current) != cpu(desired), memory(current) != memory(desired));
    let policy = container.resize;
    if (cpu_differs && policy.cpu_restarts) || (memory_differs && policy.memory_restarts) {
        Change::Restart
    } else if cpu_differs || memory_differs {
        Change::InPlace
    } else {
        Change::None
    }
}

/// Whether the limits of the pod's own cgroup have to change.
#[must_use]
pub fn pod_differs(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    observed.sandbox == SandboxState::Up && observed.pod_applied.is_some_and(|current| current != spec.resources)
}

/// Whether the container's start has to wait until the pod's memory limit has been raised. For example, a container
/// grows to 2 GiB while the pod's cgroup still has 1 GiB: the kernel would kill the container at 1 GiB.
///
/// A container that fits into the pod's present limit does not wait, because the change of that limit may never
/// succeed.
#[must_use]
pub fn waits_for_room(container: &ContainerSpecView, spec: &PodSpecView, observed: &ObservedPod) -> bool {
    let limit = |all: Resources| all.memory_limit_bytes;
    let Some(current) = observed.pod_applied.and_then(limit) else { return false };
    let is_changed = observed.container(&container.name).applied != Some(container.resources);
    let grows = limit(spec.resources).is_none_or(|wanted| wanted > current);
    is_changed && grows && limit(container.resources).is_some_and(|container_limit| container_limit > current)
}

/// Whether a change of the pod's cgroup alone comes from its helpers. For users that is no resize, unless it fails.
#[must_use]
pub fn follows_helpers(observed: &ObservedPod) -> bool {
    observed.resize_error.is_empty() && observed.containers.values().any(|container| container.helper.is_some())
}

/// Whether a change of the pod's resources is not complete yet.
#[must_use]
pub fn is_in_progress(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    let running =
        |container: &&ContainerSpecView| observed.container(&container.name).run.as_ref().is_some_and(Run::is_running);
    let mut running = spec.containers.iter().filter(running);
    (pod_differs(spec, observed) && !follows_helpers(observed))
        || running.any(|container| change(container, observed.container(&container.name)) != Change::None)
}

impl Planner<'_> {
    /// Plans a single step that changes all limits of the containers and of the pod that differ from the desired ones.
    /// While this step runs, the planner asks for no second one.
    pub(super) fn resize(&mut self) {
        if self.observed.in_flight.iter().any(|step| matches!(step, Step::Resize { .. })) {
            return;
        }
        let runs: Vec<(String, u32)> = self
            .spec
            .containers
            .iter()
            .filter_map(|container| {
                let observed = self.observed.container(&container.name);
                let run = observed.run.as_ref().filter(|run| run.is_running())?;
                (change(container, observed) == Change::InPlace).then(|| (container.name.clone(), run.attempt))
            })
            .collect();
        if !runs.is_empty() || pod_differs(self.spec, self.observed) {
            self.emit(Step::Resize { runs }, "its resources have changed");
        }
    }
}
