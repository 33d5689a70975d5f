//! In-place pod resize (KEP-1287) in the node agent's planner: compares the CPU and memory of running containers with
//! the desired values, and plans the changes.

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

/// How a container's latest run (instance) gets its desired resources. Nothing changes if its current resources are
/// unknown.
#[must_use]
pub fn change(container: &ContainerSpecView, observed: &ObservedContainer) -> Change {
    let Some(current) = observed.applied else { return Change::None };
    let desired = container.resources;

    let cpu = |all: Resources| (all.cpu_request_milli, all.cpu_ceiling_milli());
    let memory = |all: Resources| (all.memory_request_bytes, all.memory_ceiling_bytes());
    let cpu_differs = cpu(current) != cpu(desired);
    let memory_differs = memory(current) != memory(desired);
    let policy = container.resize;

    if (cpu_differs && policy.cpu_restarts) || (memory_differs && policy.memory_restarts) {
        Change::Restart
    } else if current != desired {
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

/// Whether `limit` allows more than `other`. `None` is no limit.
fn exceeds(limit: Option<u64>, other: Option<u64>) -> bool {
    limit.unwrap_or(u64::MAX) > other.unwrap_or(u64::MAX)
}

/// Whether the container's start has to wait until a limit of the pod has been raised. For example, a container grows
/// to 2 GiB while the pod's cgroup still has 1 GiB: the kernel would kill the container at 1 GiB. With cgroup v1, the
/// kernel also rejects a CPU limit above that of the pod.
///
/// Resizing the pod may never succeed. So a container that fits within the current limits does not wait, and after a
/// failure no container waits for CPU.
#[must_use]
pub fn waits_for_pod_limit(container: &ContainerSpecView, spec: &PodSpecView, observed: &ObservedPod) -> bool {
    let Some(current) = observed.pod_applied else { return false };
    let lacks = |limit: fn(&Resources) -> Option<u64>| {
        let needed = limit(&container.resources);
        needed.is_some() && exceeds(needed, limit(&current)) && exceeds(limit(&spec.resources), limit(&current))
    };

    let lacks_cpu = observed.resize_error.is_empty() && lacks(Resources::cpu_ceiling_milli);
    let is_changed = observed.container(&container.name).applied != Some(container.resources);
    is_changed && (lacks_cpu || lacks(Resources::memory_ceiling_bytes))
}

/// Whether lowering a pod limit has to wait for a container that still has its old limits and cannot be resized now,
/// because it is about to restart or is just starting. Such a container still uses its memory, and with cgroup v1 the
/// kernel rejects a pod CPU limit below a container's.
fn waits_for_old_run(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    let Some(current) = observed.pod_applied else { return false };
    let shrinks = |limit: fn(&Resources) -> Option<u64>| exceeds(limit(&current), limit(&spec.resources));

    (shrinks(Resources::cpu_ceiling_milli) || shrinks(Resources::memory_ceiling_bytes))
        && spec.containers.iter().any(|container| keeps_old_limits(container, observed))
}

fn keeps_old_limits(container: &ContainerSpecView, observed: &ObservedPod) -> bool {
    match change(container, observed.container(&container.name)) {
        Change::None => false,
        Change::InPlace => observed.is_starting(&container.name),
        Change::Restart => observed.is_live(&container.name),
    }
}

/// Whether a change to only the pod's cgroup is due to injected sidecars. Users do not see that as a resize unless it
/// fails.
fn is_caused_by_sidecars(observed: &ObservedPod) -> bool {
    !observed.is_resizing
        && observed.resize_error.is_empty()
        && observed.containers.values().any(|container| container.injected.is_some())
}

/// Whether a resize is still in progress. A container that restarts for the resize has to be running again first.
#[must_use]
pub fn is_in_progress(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    (pod_differs(spec, observed) && !is_caused_by_sidecars(observed))
        || spec.containers.iter().any(|container| is_pending(container, observed))
}

/// Whether the container has yet to run with its new resources.
fn is_pending(container: &ContainerSpecView, observed: &ObservedPod) -> bool {
    let state = observed.container(&container.name);
    let differs = change(container, state) != Change::None;
    let ended = state.run.as_ref().and_then(Run::ended);
    let is_between_runs =
        container.injected.is_none() && ended.is_some_and(|ended| ended.restart && container.restarts(ended));

    (differs && observed.is_live(&container.name)) || (is_between_runs && (differs || observed.is_resizing))
}

impl Planner<'_> {
    /// Plans a single step that changes all limits of the containers and of the pod that differ from the desired ones.
    /// While this step runs, the planner emits no second one.
    pub(super) fn resize(&mut self) {
        let is_under_way = self.observed.in_flight.iter().any(|step| matches!(step, Step::Resize { .. }));
        if is_under_way || waits_for_old_run(self.spec, self.observed) {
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
