//! Classifies and describes a pod's startup progress, for rollout status and problem reports (the cluster's diagnoses
//! of persistent failures). No message here includes container output, because users who may not read logs can read
//! Deployments and problems.

use minipod_proto::{
    Phase,
    fill::AWAITS_UPLOAD,
    v1::{Container, ContainerStateTerminated, ContainerStatus, Pod, Time},
};

use crate::{
    pods,
    rollout_analysis::{ALLOWED_STARTUP_EXITS, LACKS_IMAGE},
};

const MISCONFIGURED: &str = "CreateContainerConfigError";
/// The exit codes after SIGKILL and SIGTERM.
const KILLED: [i32; 2] = [137, 143];

/// How far a pod's startup has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum PodStage {
    /// The scheduler finds no node.
    Unschedulable,
    Starting,
    AwaitsUpload,
    LacksImage,
    /// The pod references a ConfigMap, a Secret or a key that does not exist.
    Misconfigured,
    /// A container has exited more often than allowed.
    Crashed,
    Ready,
    NoLongerReady,
    /// The whole pod has failed.
    Ended,
}

/// The containers of the template with their statuses. Injected sidecars have their own rollout.
pub fn containers(pod: &Pod) -> impl Iterator<Item = (&Container, &ContainerStatus)> {
    let statuses = pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
    let own = statuses.filter(|status| pod.spec().helper(&status.name).is_none());
    own.filter_map(|status| Some((pod.spec().container(&status.name)?, status)))
}

/// Whether a container must exit for the pod to start.
pub fn is_init(pod: &Pod, container: &Container) -> bool {
    !container.is_sidecar() && pod.spec().init_containers.iter().any(|init| init.name == container.name)
}

/// The start time of a running container.
pub fn started_at(status: &ContainerStatus) -> Option<Time> {
    Some(status.state.as_ref()?.running.as_ref()?.started_at.unwrap_or_default())
}

/// Whether a container runs or has run.
pub fn has_begun(status: &ContainerStatus) -> bool {
    started_at(status).is_some() || terminations(status).next().is_some()
}

/// The known terminations of a container, newest first.
pub fn terminations(status: &ContainerStatus) -> impl Iterator<Item = &ContainerStateTerminated> {
    status.state.iter().chain(&status.last_state).filter_map(|state| state.terminated.as_ref())
}

/// How often a container has exited, and the last termination that it caused itself. Reboots do not count, nor does a
/// stop because the pod's lease (its permitted run time without API server contact) expired.
pub fn crash<'a>(
    pod: &Pod,
    spec: &Container,
    status: &'a ContainerStatus,
) -> Option<(i64, &'a ContainerStateTerminated)> {
    let is_fault = |end: &&ContainerStateTerminated| match end.reason.as_str() {
        "Completed" => !is_init(pod, spec),
        reason => matches!(reason, "Error" | "OOMKilled" | "StartError"),
    };
    let end = terminations(status).find(is_fault)?;
    let is_down = started_at(status).is_none() && terminations(status).next().as_ref().is_some_and(is_fault);
    Some(((i64::from(status.restart_count) + i64::from(is_down)).max(1), end))
}

/// Describes a container's termination for users.
pub fn describe_termination(spec: &Container, end: &ContainerStateTerminated) -> String {
    let name = &spec.name;
    let code = end.exit_code;

    // `minictl compose` generates startup probes that never give up.
    let has_deadly_probe =
        spec.liveness_probe.iter().chain(&spec.startup_probe).any(|probe| probe.failure_threshold < i32::MAX);
    match end.reason.as_str() {
        "OOMKilled" => format!("container {name} was killed for lack of memory (OOMKilled)"),
        "StartError" => format!("container {name} cannot start: {}", end.message),
        _ if has_deadly_probe && (code == 0 || KILLED.contains(&code)) => {
            format!("container {name} has exited with code {code}, probably after a failed liveness or startup probe")
        }
        _ => format!("container {name} has exited with code {code}"),
    }
}

/// The stage, its container, and its description. Each container may have exited `allowed_exits` times. `None` for a
/// pod that has succeeded.
pub fn stage_of(pod: &Pod, allowed_exits: i64) -> Option<(PodStage, &str, String)> {
    let first = pod.spec().containers.first().map_or("", |container| &container.name);
    if pod.is_terminal() {
        let why = format!("{}: {}", pod.status().reason, pod.status().message);
        return (pod.phase() == Phase::Failed).then_some((PodStage::Ended, first, why));
    }

    for (spec, status) in containers(pod) {
        // No client waits for an init container, and many of them fail until another service is up.
        let allowed = if is_init(pod, spec) { allowed_exits.max(ALLOWED_STARTUP_EXITS) } else { allowed_exits };
        if let Some((_, end)) = crash(pod, spec, status).filter(|(exits, _)| *exits > allowed) {
            return Some((PodStage::Crashed, &spec.name, describe_termination(spec, end)));
        }
    }

    if pods::is_ready(pod) {
        return Some((PodStage::Ready, first, String::new()));
    }

    if let Some(refusal) = pod.condition("PodScheduled").filter(|condition| condition.reason == "Unschedulable")
        && pod.node_name().is_none()
    {
        return Some((PodStage::Unschedulable, first, refusal.message.clone()));
    }

    let unready = containers(pod).filter(|(_, status)| !status.ready);
    let stages = unready.filter_map(|(spec, status)| stage_of_container(pod, spec, status));

    // A later container may lack its image while an earlier one is merely starting.
    let worst = stages.min_by_key(|(stage, ..)| *stage == PodStage::Starting);
    Some(worst.unwrap_or((PodStage::Starting, first, "the pod does not become ready".to_owned())))
}

/// The stage of a container that is not ready, its name, and its description.
pub fn stage_of_container<'a>(
    pod: &Pod,
    spec: &'a Container,
    status: &ContainerStatus,
) -> Option<(PodStage, &'a str, String)> {
    let name = spec.name.as_str();
    if let Some(started) = started_at(status) {
        // All times are from the node's clock. Its first report may come after the container started, and then sets the
        // time of both conditions.
        let changed_s = |condition: &str| Some(pod.condition(condition)?.last_transition_time?.seconds);
        let was_ready = changed_s("Ready") > changed_s("Initialized").max(Some(started.seconds));
        return Some(if is_init(pod, spec) {
            (PodStage::Starting, name, format!("init container {name} still runs"))
        } else if was_ready {
            (PodStage::NoLongerReady, name, format!("container {name} has begun to fail its readiness probe"))
        } else {
            (PodStage::Starting, name, format!("container {name} has not passed its probes"))
        });
    }

    let waiting = status.state.as_ref()?.waiting.as_ref()?;
    let (stage, what) = match waiting.reason.as_str() {
        reason if LACKS_IMAGE.contains(&reason) => (PodStage::LacksImage, "cannot get its image"),
        MISCONFIGURED => (PodStage::Misconfigured, "cannot start"),
        AWAITS_UPLOAD => (PodStage::AwaitsUpload, "waits"),
        _ => (PodStage::Starting, "waits"),
    };
    let why = format!("container {name} {what}: {}: {}", waiting.reason, waiting.message);
    Some((stage, name, why.trim_end_matches(": ").to_owned()))
}
