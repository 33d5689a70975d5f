//! The rules of `minictl check`: pure functions from the cluster's state to findings. Their running time grows with the
//! number of pods and nodes.

mod consistency;
mod convergence;
mod duplicates;
mod init_order;
mod kernel;
mod ledgers;
mod network;
mod placement;
mod problems;
mod protection;
mod services;
mod set_aside;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use minipod_proto::v1::pod_remains::{Cgroup, Process};
use minipod_proto::v1::{Pod, PodRemains, object};
use minipod_proto::{Kind, Resource};

use super::cluster_state::ClusterState;
use super::finding::{CoverageGap, Evaluation, Invariant, LISTED_KINDS, Source};
use crate::view::admission_denials;

/// The invariants that can be checked completely only if every node reports on its kernel.
const NEED_KERNELS: &[Invariant] = &[
    Invariant::Single,
    Invariant::Orphans,
    Invariant::InitOrder,
    Invariant::Alive,
    Invariant::Bounded,
    Invariant::Resources,
];

/// The stored pods, keyed by UID.
type ByUid<'a> = HashMap<&'a str, &'a Pod>;

/// Applies all rules.
pub fn evaluate(cluster_state: &ClusterState) -> Evaluation {
    let mut out = Evaluation::default();
    let pods: ByUid<'_> = cluster_state.store.pods.iter().map(|pod| (pod.uid(), pod)).collect();

    // The text report shows only the first warnings, so failures come before advice.
    problems::evaluate(cluster_state, &mut out);
    consistency::evaluate(cluster_state, &mut out);
    settings::evaluate(&cluster_state.store, &mut out);
    network::evaluate(&cluster_state.store, &mut out);
    ledgers::evaluate(&cluster_state.store, &mut out.findings);
    services::evaluate(cluster_state, &mut out);
    convergence::evaluate(&cluster_state.store, &mut out.findings);
    init_order::evaluate(cluster_state, &pods, &mut out.findings);
    set_aside::evaluate(cluster_state, &mut out);
    protection::evaluate(cluster_state, &mut out);
    kernel::evaluate(cluster_state, &pods, &mut out.findings);
    duplicates::evaluate(cluster_state, &pods, &mut out.findings);
    placement::evaluate(cluster_state, &mut out);
    out.warnings.extend(cluster_state.missing_params.iter().map(|(need, lack)| need.warning(*lack)));

    let events = cluster_state.objects_of(Kind::Event).iter().filter_map(|listed| match &listed.kind {
        Some(object::Kind::Event(event)) => Some(event),
        _ => None,
    });
    out.warnings.extend(admission_denials::lines(events, cluster_state.store.now_ms));

    for (node, response) in &cluster_state.kernels {
        if let Err(why) = response {
            let source = Source::Node(node.clone());
            let text = format!("node {node}: {}", why.reason);
            out.gaps.push(CoverageGap { invariants: NEED_KERNELS, source, text, is_transient: why.is_transient });
        }
    }

    for &(kind, invariants) in LISTED_KINDS {
        if let Some(Err(why)) = cluster_state.objects.get(&kind) {
            let text = why.reason.clone();
            out.gaps.push(CoverageGap { invariants, source: Source::Objects, text, is_transient: why.is_transient });
        }
    }

    out
}

/// The processes, mounts, addresses and other resources of each pod on the nodes, with the name of the node.
fn all_pod_resources(cluster_state: &ClusterState) -> impl Iterator<Item = (&str, &PodRemains)> {
    let answered =
        cluster_state.kernels.iter().filter_map(|(node, response)| Some((node.as_str(), response.as_ref().ok()?)));
    answered.flat_map(|(node, kernel)| kernel.pods.iter().map(move |remains| (node, remains)))
}

/// One execution of a container that currently has a process.
struct LiveRun<'a> {
    container: &'a str,
    attempt: i32,
    /// The oldest process.
    process: &'a Process,
}

/// The runs of a pod's containers that have a process, without the infra container.
fn live_runs(remains: &PodRemains) -> impl Iterator<Item = LiveRun<'_>> {
    fn of(cgroup: &Cgroup) -> Option<LiveRun<'_>> {
        let (container, attempt) = cgroup.name.rsplit_once('.')?;
        Some(LiveRun { container, attempt: attempt.parse().ok()?, process: cgroup.processes.first()? })
    }
    remains.cgroups.iter().filter_map(of)
}

/// Identifies a process by its PID and its start time, because the kernel reuses PIDs.
fn describe_process(process: &Process) -> String {
    format!("process {} since tick {}", process.pid, process.start_ticks)
}
