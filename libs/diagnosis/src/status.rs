//! Reads plain facts from a pod's status.

use minipod_proto::{
    Resource, RestartPolicy,
    v1::{Container, ContainerStateTerminated, ContainerStatus, Pod, Time},
};

/// The containers of the pod's template with their statuses, init containers first.
pub fn own_containers(pod: &Pod) -> impl Iterator<Item = (&Container, &ContainerStatus)> {
    let statuses = pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
    let own = statuses.filter(|status| pod.spec().helper(&status.name).is_none());
    own.filter_map(|status| Some((pod.spec().container(&status.name)?, status)))
}

/// The pod's own containers, and then its injected sidecars (`helpers` in the API).
pub fn all_containers(pod: &Pod) -> impl Iterator<Item = (&Container, &ContainerStatus)> {
    let statuses = pod.status().init_container_statuses.iter();
    let injected = statuses.filter_map(|status| Some((pod.spec().helper(&status.name)?.container.as_ref()?, status)));
    own_containers(pod).chain(injected)
}

/// Whether a container must exit for the pod to start.
#[must_use]
pub fn is_init(pod: &Pod, container: &Container) -> bool {
    !container.is_sidecar() && pod.spec().init_containers.iter().any(|init| init.name == container.name)
}

/// Whether a container is restarted even after a success.
#[must_use]
pub fn must_keep_running(pod: &Pod, container: &Container) -> bool {
    let spec = pod.spec();
    let inherits_policy = container.restart_policy.is_empty()
        && !is_init(pod, container)
        && spec.ephemeral_container(&container.name).is_none();
    container.is_sidecar()
        || spec.helper(&container.name).is_some()
        || (inherits_policy && spec.restart_policy() == RestartPolicy::Always)
}

/// The start time of a running container.
#[must_use]
pub fn started_at(status: &ContainerStatus) -> Option<Time> {
    Some(status.state.as_ref()?.running.as_ref()?.started_at.unwrap_or_default())
}

/// Whether a container runs or has run.
#[must_use]
pub fn has_begun(status: &ContainerStatus) -> bool {
    started_at(status).is_some() || terminations(status).next().is_some()
}

/// The known terminations of a container, newest first.
pub fn terminations(status: &ContainerStatus) -> impl Iterator<Item = &ContainerStateTerminated> {
    status.state.iter().chain(&status.last_state).filter_map(|state| state.terminated.as_ref())
}

/// The whole restart delay that a container is waiting out.
#[must_use]
pub fn back_off_seconds(status: &ContainerStatus) -> Option<i64> {
    status.state.as_ref()?.waiting.as_ref()?;
    (status.back_off_seconds != 0).then_some(status.back_off_seconds.into())
}

pub(crate) fn changed_at(pod: &Pod, condition: &str) -> Option<Time> {
    pod.condition(condition)?.last_transition_time
}

/// When the pod last made or lost progress: it was created, scheduled or initialized, or its readiness changed.
pub(crate) fn last_transition(pod: &Pod) -> Option<Time> {
    let conditions = ["PodScheduled", "Initialized", "Ready"].map(|condition| changed_at(pod, condition));
    latest(conditions.into_iter().chain([pod.meta().creation_timestamp]))
}

/// The latest start of a container that the pod's last in-place update has changed. While one of them is between two
/// runs, it is the time at which the pod lost its readiness.
pub(crate) fn last_replacement(pod: &Pod) -> Option<Time> {
    let update = pod.spec().in_place_update()?;
    let changed = own_containers(pod).filter(|(container, _)| update.changes(&container.name));
    latest(changed.map(|(_, status)| started_at(status).or_else(|| changed_at(pod, "Ready"))))
}

pub(crate) fn latest(times: impl IntoIterator<Item = Option<Time>>) -> Option<Time> {
    times.into_iter().flatten().max_by_key(Time::unix_ms)
}
