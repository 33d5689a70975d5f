//! Renders the kubelet endpoint ("page") `/metrics`: the kubelet's metrics that apply to the agent, and then the
//! agent's own.

use std::collections::BTreeMap;

use minipod_component_base::exposition::{Exposition, SeriesLabels, labels};
use minipod_proto::v1::Volume;

use super::durations::add_histogram;
use super::{KubeletPages, process};
use crate::metrics::counts::{Counts, Durations};
use crate::node::pressure::thresholds::Signal;
use crate::pod::state::PodState;

/// A kubelet label value, and the agent's pod lifecycle steps that map to it.
type Operation = (&'static str, &'static [&'static str]);

const RUNTIME_OPERATIONS: &[Operation] = &[
    ("pull_image", &["prepare-image"]),
    ("run_podsandbox", &["create-sandbox"]),
    ("start_container", &["start-container"]),
    ("update_container", &["resize"]),
    ("stop_container", &["kill-container"]),
    ("stop_podsandbox", &["stop-sandbox"]),
    ("remove_podsandbox", &["remove-pod-dir"]),
];
const WORKER_OPERATIONS: &[Operation] = &[
    ("create", &["spawn-shim", "prepare-volumes", "create-sandbox", "attach-network"]),
    ("sync", &["prepare-image", "start-container", "post-start"]),
    ("update", &["resize", "remove-helper"]),
    ("kill", &["kill-container", "stop-sandbox", "detach-network"]),
];
const STORAGE_OPERATIONS: &[Operation] =
    &[("volume_mount", &["prepare-volumes"]), ("volume_unmount", &["remove-pod-data", "remove-pod-dir"])];

pub(super) fn page(pages: &KubeletPages) -> String {
    let host = &pages.host;
    let states: Vec<PodState> = host.states.all().into_values().collect();
    let mut page = Exposition::default();
    page.gauge("kubelet_node_name", "The node's name, in the label.")
        .sample(&labels(&[("node", &host.node.name)]), 1_u64);
    pods(&mut page, &states);
    operations(&mut page, &host.metrics.counts());
    starts_and_ends(&mut page, &host.metrics.counts());
    volumes(&mut page, &states);
    claims(&mut page, pages);
    process::add(&mut page, pages);
    page.finish() + &host.metrics.registry.render() + &crate::node::gateway::metrics(&host.paths)
}

fn pods(page: &mut Exposition, states: &[PodState]) {
    let active = || states.iter().filter(|state| !state.pod.is_terminal());
    page.gauge("kubelet_active_pods", "Pods that have not finished.").only(active().count() as u64);
    page.gauge("kubelet_running_pods", "Pods that have started a container, and have not finished.")
        .only(active().filter(|state| !state.runs.is_empty()).count() as u64);
    let mut containers = page.gauge("kubelet_running_containers", "Containers by the state of their newest run.");
    for (name, running) in [("running", true), ("exited", false)] {
        let runs = states.iter().flat_map(|state| state.runs.values()).filter(|run| run.running == running);
        containers.sample(&labels(&[("container_state", name)]), runs.count() as u64);
    }
}

fn operations(page: &mut Exposition, counts: &Counts) {
    let series = |label: &str, operations: &[Operation]| {
        let mut all = Vec::new();
        for (operation, steps) in operations {
            let mut sum = Durations::default();
            for durations in steps.iter().filter_map(|step| counts.steps.get(step)) {
                sum.add(durations);
            }
            all.push((labels(&[(label, operation)]), sum));
        }
        all
    };
    let runtime = series("operation_type", RUNTIME_OPERATIONS);
    page.counter("kubelet_runtime_operations_total", "Steps for images, sandboxes and containers.")
        .each(&runtime, |it| Some(it.count));
    page.counter("kubelet_runtime_operations_errors_total", "Such steps that failed.")
        .each(&runtime, |it| Some(it.failed));
    add_histogram(page, "kubelet_runtime_operations_duration_seconds", "Time that such a step takes.", &runtime);

    let worker = series("operation_type", WORKER_OPERATIONS);
    add_histogram(page, "kubelet_pod_worker_duration_seconds", "Time that a step of a pod's worker takes.", &worker);
    let starts = [(SeriesLabels::default(), counts.pod_starts)];
    add_histogram(page, "kubelet_pod_start_duration_seconds", "Time from a pod's arrival until it runs.", &starts);
    let storage = series("operation_name", STORAGE_OPERATIONS);
    add_histogram(page, "storage_operation_duration_seconds", "Time for all volumes of a pod.", &storage);
    page.counter("storage_operation_errors_total", "Steps for volumes that failed.")
        .each(&storage, |it| Some(it.failed));

    // A Prometheus rate shows the first eviction only if the series was 0 before.
    let mut evictions = page.counter("kubelet_evictions", "Pods that the node has evicted.");
    for signal in Signal::ALL.map(Signal::as_str).into_iter().chain([crate::metrics::DISK_LIMIT_SIGNAL]) {
        evictions.sample(&labels(&[("eviction_signal", signal)]), counts.evictions.get(signal).copied().unwrap_or(0));
    }
}

fn starts_and_ends(page: &mut Exposition, counts: &Counts) {
    page.counter("kubelet_started_user_namespaced_pods_total", "Attempts to start a pod that has a user namespace.")
        .only(counts.starts_with_users);
    page.counter("kubelet_started_user_namespaced_pods_errors_total", "Such attempts that failed.")
        .only(counts.failed_starts_with_users);
    let mut ends = page.counter("kubelet_terminated_containers_total", "Runs of containers that have ended.");

    for ((container_type, exit_code, reason), count) in &counts.container_exits {
        let exit_code = exit_code.to_string();
        let series =
            [("container_type", *container_type), ("exit_code", exit_code.as_str()), ("reason", reason.as_str())];
        ends.sample(&labels(&series), *count);
    }
}

fn volumes(page: &mut Exposition, states: &[PodState]) {
    let mut counts: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for state in states.iter().filter(|state| !state.pod.is_terminal()) {
        for plugin in state.pod.spec().volumes.iter().map(plugin_name) {
            *counts.entry((plugin, "desired_state_of_world")).or_default() += 1;
            *counts.entry((plugin, "actual_state_of_world")).or_default() += u64::from(state.has_volumes());
        }
    }

    let mut family = page.gauge("volume_manager_total_volumes", "Volumes that pods want, and that they have.");
    for ((plugin, state), count) in counts {
        family.sample(&labels(&[("plugin_name", plugin), ("state", state)]), count);
    }
}

fn plugin_name(volume: &Volume) -> &'static str {
    match volume {
        Volume { config_map: Some(_), .. } => "kubernetes.io/configmap",
        Volume { downward_api: Some(_), .. } => "kubernetes.io/downward-api",
        Volume { empty_dir: Some(_), .. } => "kubernetes.io/empty-dir",
        Volume { host_path: Some(_), .. } => "kubernetes.io/host-path",
        Volume { image: Some(_), .. } => "kubernetes.io/image",
        Volume { projected: Some(_), .. } => "kubernetes.io/projected",
        Volume { secret: Some(_), .. } => "kubernetes.io/secret",
        _ => "minipod.dev/storage",
    }
}

fn claims(page: &mut Exposition, pages: &KubeletPages) {
    let mut series = Vec::new();
    for (claim, found) in pages.disks.claims(&pages.host.states, &pages.host.paths) {
        series.push((labels(&[("namespace", &claim.namespace), ("persistentvolumeclaim", &claim.name)]), found));
    }

    page.gauge("kubelet_volume_stats_capacity_bytes", "The size of a PVC's file system.")
        .each(&series, |it| Some(it.capacity_bytes));
    page.gauge("kubelet_volume_stats_available_bytes", "The free part of a PVC's file system.")
        .each(&series, |it| Some(it.available_bytes));
    page.gauge("kubelet_volume_stats_used_bytes", "The used part of a PVC's file system.")
        .each(&series, |it| Some(it.used_bytes));
    page.gauge("kubelet_volume_stats_inodes", "The inodes of a PVC's file system.").each(&series, |it| Some(it.inodes));
    page.gauge("kubelet_volume_stats_inodes_free", "The free inodes of a PVC's file system.")
        .each(&series, |it| Some(it.inodes_free));
    page.gauge("kubelet_volume_stats_inodes_used", "The used inodes of a PVC's file system.")
        .each(&series, |it| Some(it.inodes_used));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::failpoints::FAILPOINTS;

    #[test]
    fn operations_refer_to_existing_steps() {
        for (_, steps) in [RUNTIME_OPERATIONS, WORKER_OPERATIONS, STORAGE_OPERATIONS].concat() {
            for step in steps {
                assert!(FAILPOINTS.contains(&format!("before:{step}").as_str()), "{step}");
            }
        }
    }

    #[test]
    fn start_and_termination_metrics_use_the_kubelet_names() {
        let container_exits = [(("container", 139, "Error".to_owned()), 4)].into();
        let counts = Counts { starts_with_users: 3, failed_starts_with_users: 2, container_exits, ..Counts::default() };
        let mut page = Exposition::default();
        starts_and_ends(&mut page, &counts);
        let page = page.finish();
        assert_eq!(
            Vec::from_iter(page.lines().filter(|line| !line.starts_with('#'))),
            [
                "kubelet_started_user_namespaced_pods_total 3",
                "kubelet_started_user_namespaced_pods_errors_total 2",
                r#"kubelet_terminated_containers_total{container_type="container",exit_code="139",reason="Error"} 4"#,
            ]
        );
    }
}
