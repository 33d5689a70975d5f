//! Describes a pod's symptom, as the cause shown by `minictl problems`. No message includes container output or a
//! termination message, because alerts send causes outside the cluster. A *streak* is a container's series of failures.

use minipod_api_types::ClusterView;
use minipod_decisions::{
    needed_config,
    pod_stage::{crash, describe_termination, has_begun, stage_of_container, terminations},
};
use minipod_proto::{
    Resource, resize,
    resources::MEMORY,
    v1::{Container, ContainerStatus, Pod},
};

use super::{Symptom, Wait, all_containers, streak::has_exited_by_itself, wait::refusal_of_scheduler, waiting};
use crate::{ProblemKind, problem::counted};

/// The cause, and the container whose log may show more. `warning` is the newest event that says why the node cannot
/// start or stop the pod.
pub(crate) fn describe(pod: &Pod, symptom: Symptom, warning: Option<&str>, view: &dyn ClusterView) -> (String, String) {
    let name = match symptom {
        Symptom::Waits(wait) if wait.has_failed => return of_failed_pod(pod),
        Symptom::Waits(wait) => &wait.container,
        Symptom::Fails(streak) => &streak.container,
    };
    let container = all_containers(pod).find(|(spec, _)| spec.name == *name);
    let cause = match symptom {
        Symptom::Waits(wait) => of_wait(pod, wait, container, warning, view),
        Symptom::Fails(_) => container.and_then(|(spec, status)| of_streak(pod, spec, status)).unwrap_or_default(),
    };
    (cause, if container.is_some_and(|(_, status)| has_begun(status)) { name.clone() } else { String::new() })
}

/// Whether a waiting pod cannot start until somebody fixes its spec, or provides a ConfigMap or a Secret.
pub(crate) fn is_blocked(pod: &Pod, wait: &Wait, view: &dyn ClusterView) -> bool {
    match all_containers(pod).find(|(spec, _)| spec.name == wait.container).map(|(_, status)| waiting(status).0) {
        Some("CreateContainerConfigError" | "CreateContainerError") => true,
        // A running init container may create the missing object.
        Some("") => false,
        _ => needed_config::missing(pod, view).is_some(),
    }
}

fn of_streak(pod: &Pod, spec: &Container, status: &ContainerStatus) -> Option<String> {
    let restarts = counted(usize::try_from(status.restart_count).unwrap_or(0), "restart");
    Some(format!("{} ({restarts})", of_last_failure(pod, spec, status)?))
}

fn of_last_failure(pod: &Pod, spec: &Container, status: &ContainerStatus) -> Option<String> {
    let (_, end) = crash(pod, spec, status)?;
    if end.exit_code == 0 && has_exited_by_itself(spec, end) {
        let advice = "but its pod wants it to keep running; a task that ends belongs in a Job";
        return Some(format!("{}, {advice}", describe_termination(spec, end)));
    }
    if end.reason != "OOMKilled" {
        return Some(describe_termination(spec, end));
    }

    let own_limit = spec.resources.as_ref().and_then(|resources| resources.limits.get(MEMORY));
    let limit = match (own_limit, resize::pod_resources(pod.spec()).limits.get(MEMORY)) {
        (Some(limit), _) => format!("its limit is {limit}"),
        (None, Some(limit)) => format!("the limit of its pod is {limit}"),
        (None, None) => "it has no limit, so its node was short of memory".to_owned(),
    };
    Some(format!("container {} was killed for lack of memory; {limit}", spec.name))
}

fn of_failed_pod(pod: &Pod) -> (String, String) {
    let status = pod.status();
    let has_failed = |status: &ContainerStatus| {
        status.state.as_ref().and_then(|state| state.terminated.as_ref()).is_some_and(|end| end.exit_code != 0)
    };
    let failed = all_containers(pod).find(|(_, status)| has_failed(status));
    let of_container = failed.and_then(|(spec, status)| of_last_failure(pod, spec, status));
    let cause = match of_container.filter(|_| status.reason.is_empty()) {
        Some(cause) => cause,
        None if status.reason.is_empty() => "the pod has failed".to_owned(),
        None => format!("the pod has failed ({}): {}", status.reason, status.message),
    };
    let has_run =
        failed.filter(|(_, status)| terminations(status).next().is_some_and(|end| end.reason != "StartError"));
    (cause, has_run.map(|(spec, _)| spec.name.clone()).unwrap_or_default())
}

fn of_wait(
    pod: &Pod,
    wait: &Wait,
    container: Option<(&Container, &ContainerStatus)>,
    warning: Option<&str>,
    view: &dyn ClusterView,
) -> String {
    if pod.is_terminating() {
        let finalizers = pod.meta().finalizers.join(", ");
        return match (warning, pod.node_name()) {
            (Some(warning), _) if !pod.is_terminal() => format!("the deleted pod does not end: {warning}"),
            (_, Some(node)) if finalizers.is_empty() => format!("the node {node} does not end the deleted pod"),
            _ => format!("the deleted pod waits for its finalizers: {finalizers}"),
        };
    }

    if pod.node_name().is_none() {
        return match refusal_of_scheduler(pod) {
            Some(refusal) => format!("no node can take the pod: {refusal}"),
            None => format!("the scheduler {} has not looked at the pod", pod.spec().scheduler_name),
        };
    }

    if let Some((spec, status)) = container.filter(|_| wait.kind == Some(ProblemKind::PodImageMissing)) {
        let why = waiting(status).1.trim_start_matches("Back-off pulling image: ");
        return format!("container {} cannot get the image {}: {why}", spec.name, spec.image);
    }

    // If a volume or the pod sandbox is missing, the container statuses say only that they are waiting.
    if container.is_none_or(|(_, status)| !has_begun(status) && waiting(status).1.is_empty())
        && wait.kind == Some(ProblemKind::PodNotStarting)
        && let Some(lack) = needed_config::missing(pod, view).or_else(|| warning.map(str::to_owned))
    {
        return format!("the pod cannot start: {lack}");
    }

    match container.and_then(|(spec, status)| stage_of_container(pod, spec, status)) {
        Some((_, _, why)) => why,
        None => format!("the pod is not ready: {}", pod.condition("Ready").map_or("", |ready| &ready.message)),
    }
}
