//! A rule of `minictl check`: compares the container processes, pod supervisors (shims), mounts and files on each node
//! (`PodRemains`) with the pods in the datastore. Also checks the agents' memory and file descriptor usage.

use std::collections::{BTreeMap, HashMap};

use minipod_proto::Resource;
use minipod_proto::container_id::run_of;
use minipod_proto::v1::{NodeInspection, Pod, PodRemains};

use super::{ByUid, all_pod_resources, describe_process, live_runs};
use crate::check::cluster_state::ClusterState;
use crate::check::finding::Confirmation::Lasting;
use crate::check::finding::Finding;
use crate::check::finding::Invariant::{Alive, Bounded, Converged, Orphans};
use crate::container_states::{is_running, statuses, terminated_state};

/// A node agent may have this many open file descriptors, plus [`DESCRIPTORS_PER_POD`] for each pod. The maximum number
/// of user streams (such as `exec` and logs) needs about half of this.
const DESCRIPTORS: u64 = 4_096;
const DESCRIPTORS_PER_POD: u64 = 16;
/// A node agent may use this much memory, plus [`MEMORY_BYTES_PER_POD`] for each pod. The maximum number of user
/// streams can need half of this.
const MEMORY_BYTES: u64 = 1 << 30;
const MEMORY_BYTES_PER_POD: u64 = 1 << 20;

pub(super) fn evaluate(cluster_state: &ClusterState, pods: &ByUid<'_>, out: &mut Vec<Finding>) {
    let mut on_nodes = HashMap::new();
    for (node, remains) in all_pod_resources(cluster_state) {
        on_nodes.insert((node, remains.uid.as_str()), remains);
        out.extend(orphans(node, remains, pods.get(remains.uid.as_str()).copied()));
    }

    let nothing = PodRemains::default();
    for pod in cluster_state.store.pods.iter().filter(|pod| !pod.is_terminal()) {
        let has_answered = |node: &&str| cluster_state.kernels.get(*node).is_some_and(Result::is_ok);
        if let Some(node) = pod.node_name().filter(has_answered) {
            check_pod(node, pod, on_nodes.get(&(node, pod.uid())).copied().unwrap_or(&nothing), out);
        }
    }

    for (node, response) in &cluster_state.kernels {
        out.extend(response.iter().flat_map(|kernel| bounds(node, kernel)));
    }
}

/// A finding with the leftovers (processes, mounts, directories, …) of a pod that is deleted, is not bound to this node
/// or has terminated. `None` if there are no leftovers.
fn orphans(node: &str, remains: &PodRemains, pod: Option<&Pod>) -> Option<Finding> {
    let mut things = runtime_resources(remains);
    let is_here = pod.filter(|pod| pod.node_name() == Some(node));
    let why = match (pod, is_here) {
        // A pod that has terminated may keep its run directory and its logs.
        (_, Some(pod)) if pod.is_terminal() && !statuses(pod).any(is_running) => "has ended",
        (_, Some(_)) => return None,
        (Some(_), None) => "is not bound to this node",
        (None, None) => "is not in the datastore",
    };

    if is_here.is_none() {
        let kept = [&remains.run_directory, &remains.log_directory];
        things.extend(kept.into_iter().filter(|path| !path.is_empty()).map(|path| format!("directory {path}")));
    }

    let finding = Finding::new(Orphans, Lasting, format!("node {node} keeps things of the uid {}", remains.uid));
    let name = pod.map_or_else(|| remains.key.clone(), Resource::key);
    let whose = if name.is_empty() { "its pod".to_owned() } else { format!("pod {name}") };
    (!things.is_empty()).then(|| finding.with_details(&format!("{}; {whose} {why}", things.join(", "))).on([node]))
}

fn runtime_resources(remains: &PodRemains) -> Vec<String> {
    let mut things = Vec::new();
    for cgroup in &remains.cgroups {
        things.extend(cgroup.processes.first().map(|process| format!("process {} in {}", process.pid, cgroup.name)));
    }

    things.extend(remains.supervisors.iter().map(|process| format!("supervisor {}", process.pid)));
    things.extend(remains.has_cgroup.then(|| "a cgroup".to_owned()));
    things.extend(remains.mounts.iter().map(|path| format!("mount {path}")));
    things.extend(remains.veths.iter().map(|name| format!("veth {name}")));
    things.extend(remains.reserved_addresses.iter().map(|address| format!("address {address}")));
    things.extend((!remains.data_directory.is_empty()).then(|| format!("directory {}", remains.data_directory)));
    things
}

/// Compares the status of a pod that has not terminated with its node's kernel.
fn check_pod(node: &str, pod: &Pod, remains: &PodRemains, out: &mut Vec<Finding>) {
    let mut found = |invariant, problem: String| {
        let text = format!("pod {} (uid {}) on node {node}: {problem}", pod.key(), pod.uid());
        out.push(Finding::new(invariant, Lasting, text).on([node]));
    };

    let reports = reported_runs(pod);
    for ((name, attempt), _) in reports.iter().filter(|(_, state)| **state == Reported::Running) {
        if !live_runs(remains).any(|run| run.container == *name && run.attempt == *attempt) {
            found(Alive, format!("run {attempt} of container {name} is reported as running, and has no process"));
        }
    }

    for run in live_runs(remains) {
        let words = format!("run {} of container {} ({})", run.attempt, run.container, describe_process(run.process));
        match reports.iter().rfind(|((name, _), _)| *name == run.container) {
            _ if !may_run(pod, run.container) => found(Orphans, format!("{words} is alive, and is not in the spec")),
            Some((&(_, newest), &state))
                if run.attempt < newest || run.attempt == newest && state == Reported::Ended =>
            {
                found(Orphans, format!("{words} is alive, and is reported as ended"));
            }
            Some((&(_, newest), _)) if run.attempt == newest => {}
            _ => found(Converged, format!("the node has not reported {words}")),
        }
    }

    let address = &pod.status().pod_ip;
    let runs = statuses(pod).any(is_running) && live_runs(remains).next().is_some();
    if runs && !pod.spec().host_network && !remains.addresses.contains(address) {
        found(Converged, format!("its network namespace lacks the reported address {address}"));
    }
    if pod.status().start_time.is_some() && !pod.is_terminating() && remains.run_directory.is_empty() {
        found(Converged, "the node has reported the pod, and has no record of it".to_owned());
    }
}

/// The state of a run (one execution of a container) according to the pod's status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reported {
    Running,
    Ended,
    /// The run may or may not have a process.
    Open,
}

/// The runs in a pod's status, keyed by the container's name on the node and the run number.
fn reported_runs(pod: &Pod) -> BTreeMap<(&str, i32), Reported> {
    let state = |runs, has_ended| match (runs, has_ended) {
        (true, _) => Reported::Running,
        (_, true) => Reported::Ended,
        _ => Reported::Open,
    };

    let mut runs = BTreeMap::new();
    for status in statuses(pod) {
        // Each version of an injected sidecar (`helpers` in the API) has its own name on the node, and counts its runs
        // from 0.
        let is_injected_sidecar = pod.spec().helpers.iter().any(|sidecar| sidecar.name() == status.name);
        let run =
            if is_injected_sidecar { run_of(pod, status) } else { Some((status.name.as_str(), status.restart_count)) };
        runs.extend(run.map(|run| (run, state(is_running(status), terminated_state(status).is_some()))));
    }

    for status in &pod.status().helpers {
        if let Some(attempt) = status.attempt {
            runs.entry((status.run_name.as_str(), attempt)).or_insert(state(status.ready, status.gone));
        }
    }
    runs
}

/// Whether the pod's spec has a container, or a version of an injected sidecar, with this name on the node.
fn may_run(pod: &Pod, name: &str) -> bool {
    let spec = pod.spec();
    let is_own = spec.container(name).is_some() && spec.helper(name).is_none();
    is_own || spec.ephemeral_container(name).is_some() || spec.helper_run_as(name).is_some()
}

fn bounds(node: &str, kernel: &NodeInspection) -> Vec<Finding> {
    let pods = kernel.pods.len() as u64;
    let nearly_all = if kernel.descriptor_limit == 0 { u64::MAX } else { kernel.descriptor_limit / 10 * 9 };
    let measures = [
        ("descriptors", kernel.descriptors, (DESCRIPTORS + pods * DESCRIPTORS_PER_POD).min(nearly_all)),
        ("MiB of memory", kernel.memory_bytes >> 20, (MEMORY_BYTES + pods * MEMORY_BYTES_PER_POD) >> 20),
    ];

    let finding = |(what, amount, bound)| {
        let text = format!("the agent of node {node} has too many {what}");
        Finding::new(Bounded, Lasting, text).with_details(&format!("{amount}, and the bound is {bound}")).on([node])
    };
    measures.into_iter().filter(|(_, amount, bound)| amount > bound).map(finding).collect()
}
