//! Graceful node shutdown in the planner, which decides the node agent's next steps for a pod. The pod's containers are
//! stopped as for a deletion, but it keeps its files and its IP address, and starts again after the reboot if its
//! restart policy allows.

use minipod_proto::node_loss::SHUTDOWN;

use super::model::{ContainerSpecView, Kind, ObservedPod, PodSpecView, RestartPolicy, Shim, Step};

/// The status reason of a pod that failed because of the shutdown, as with the kubelet.
pub const TERMINATED_REASON: &str = "Terminated";
/// The status message that accompanies that reason.
pub const TERMINATED_MESSAGE: &str = "the node has shut down before the pod was done";

/// Whether a container that the shutdown has stopped starts again. Its exit code does not matter, because its work was
/// not done. A movable pod (one that fails over when its node is lost) starts again with any policy, as it would on
/// another node.
#[must_use]
pub fn restarts(container: &ContainerSpecView, is_movable: bool) -> bool {
    is_movable || container.restart != RestartPolicy::Never
}

/// Whether the shutdown stopped the latest instance of an init or app container.
pub(super) fn has_interrupted_container(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    spec.containers
        .iter()
        .filter(|container| matches!(container.kind, Kind::Init | Kind::App))
        .filter_map(|container| observed.container(&container.name).run.as_ref()?.ended())
        .any(|ended| ended.reason == SHUTDOWN)
}

/// Whether the pod is stopped for a shutdown: the machine is shutting down, and the pod [`has_no_process`].
#[must_use]
pub fn is_stopped(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    spec.shutdown_ms.is_some() && has_no_process(spec, observed)
}

/// Whether the pod has no process, and no running step can create one.
#[must_use]
pub fn has_no_process(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    observed.shim == Shim::Absent
        && !observed.in_flight.iter().any(Step::creates_resources)
        && !spec.containers.iter().any(|container| observed.is_live(&container.name))
}
