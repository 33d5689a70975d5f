//! A rule of `minictl check`: verifies the order of init containers, in the pods' statuses and among the processes on
//! the nodes (`PodRemains`). A sidecar may restart at any time, so only its first run has to follow the order.

use minipod_proto::Resource;
use minipod_proto::v1::{Container, ContainerStatus, Pod, PodRemains};

use super::{ByUid, all_pod_resources, describe_process, live_runs};
use crate::check::cluster_state::ClusterState;
use crate::check::finding::Invariant::InitOrder;
use crate::check::finding::{Confirmation, Finding};
use crate::container_states::{is_running, status_of, terminated_state};

pub(super) fn evaluate(cluster_state: &ClusterState, pods: &ByUid<'_>, out: &mut Vec<Finding>) {
    for pod in cluster_state.store.pods.iter().filter(|pod| !pod.spec().init_containers.is_empty()) {
        let finding = |problem| Finding::new(InitOrder, Confirmation::Twice, format!("pod {}: {problem}", pod.key()));
        out.extend(pairs(pod).filter_map(|(earlier, later)| in_status(pod, earlier, later)).map(finding));
    }

    for (node, remains) in all_pod_resources(cluster_state) {
        let Some(pod) = pods.get(remains.uid.as_str()) else { continue };
        let finding = |problem| {
            Finding::new(InitOrder, Confirmation::Twice, format!("pod {} on node {node}: {problem}", pod.key()))
                .on([node])
        };
        out.extend(pairs(pod).filter_map(|(earlier, later)| in_kernel(remains, earlier, later)).map(finding));
    }
}

/// All pairs of an init container (or sidecar) and a container that must start after it.
fn pairs(pod: &Pod) -> impl Iterator<Item = (&Container, &Container)> {
    let spec = pod.spec();
    let all = spec.init_containers.iter().enumerate().flat_map(move |(index, earlier)| {
        spec.init_containers[index + 1..].iter().chain(&spec.containers).map(move |later| (earlier, later))
    });
    all.filter(move |(earlier, later)| is_ordered(pod, earlier) && is_ordered(pod, later))
}

/// Whether the start order applies to a container. It applies to an injected sidecar (`helpers` in the API) only if the
/// app waited for this exact version.
fn is_ordered(pod: &Pod, container: &Container) -> bool {
    let mut versions = pod.spec().helpers.iter().filter(|sidecar| sidecar.name() == container.name);
    versions.all(|sidecar| {
        let is_original = sidecar.run_name == container.name && !sidecar.joined_later;
        let is_first_run = pod.status().of_helper(sidecar).and_then(|status| status.attempt).unwrap_or(0) == 0;
        is_original && is_first_run && sidecar.required && !sidecar.starts_with_app
    })
}

fn in_status(pod: &Pod, earlier: &Container, later: &Container) -> Option<String> {
    let first = status_of(pod, &earlier.name)?;
    let second = status_of(pod, &later.name)?;

    // In a new sandbox the init containers run again, so the status of a terminated container may be from the previous
    // sandbox. The two statuses are known to be from the same sandbox if neither container has restarted, or if the
    // later container runs now.
    let are_first_runs = first.restart_count == 0 && second.restart_count == 0;
    if !(are_first_runs || is_running(second) && !earlier.is_sidecar()) {
        return None;
    }

    let (started_ms, (name, next)) = (started_ms(second)?, (&earlier.name, &later.name));
    if earlier.is_sidecar() {
        let is_early = self::started_ms(first).is_some_and(|sidecar_ms| started_ms < sidecar_ms);
        return is_early.then(|| format!("container {next} started before the sidecar {name}"));
    }

    match terminated_state(first) {
        Some(end) if end.exit_code == 0 => end
            .finished_at
            .is_some_and(|finished| started_ms < finished.unix_ms())
            .then(|| format!("container {next} started before the init container {name} had ended")),
        // The later container may have terminated in the previous sandbox, while the init container has yet to finish
        // in the new one.
        None if !is_running(second) => None,
        _ => Some(format!("container {next} has started, although the init container {name} has not succeeded")),
    }
}

fn started_ms(status: &ContainerStatus) -> Option<i64> {
    let running = status.state.as_ref()?.running.as_ref().and_then(|running| running.started_at);
    running.or_else(|| terminated_state(status)?.started_at).map(|time| time.unix_ms())
}

fn in_kernel(remains: &PodRemains, earlier: &Container, later: &Container) -> Option<String> {
    let run_of = |container: &Container| live_runs(remains).find(|run| run.container == container.name);
    let first = run_of(earlier)?;
    let second = run_of(later)?;
    (!earlier.is_sidecar()).then(|| {
        let [one, other] = [first.process, second.process].map(describe_process);
        format!("the init container {} ({one}) runs beside container {} ({other})", earlier.name, later.name)
    })
}
