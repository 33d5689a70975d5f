//! A rule of `minictl check`: finds duplicate instances of pods and injected sidecars, and duplicate IP addresses and
//! CIDRs.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::{PodRemains, PodSidecar};
use minipod_proto::{Resource, node_loss};

use super::{ByUid, all_pod_resources, describe_process, live_runs};
use crate::check::cluster_state::ClusterState;
use crate::check::finding::Confirmation::{Lasting, Once, Twice};
use crate::check::finding::Finding;
use crate::check::finding::Invariant::{Resources, Single};
use crate::container_states::{is_running, statuses};

/// A pod or node that holds something that should be unique: the node's name, and a description for messages.
type Holder<'a> = (&'a str, String);

pub(super) fn evaluate(cluster_state: &ClusterState, pods: &ByUid<'_>, out: &mut Vec<Finding>) {
    instances(cluster_state, pods, out);
    injected_sidecars(cluster_state, pods, out);
    addresses(cluster_state, pods, out);
    let ranges = cluster_state
        .store
        .nodes
        .iter()
        .map(|(name, node)| (node.spec().pod_cidr.as_str(), (name.as_str(), name.clone())));
    for (range, nodes) in shared(ranges.filter(|(range, _)| !range.is_empty())) {
        out.push(Finding::new(Resources, Once, format!("the nodes {} have the same pod range {range}", list(&nodes))));
    }
}

/// Finds pods that run more than once. A pod that is rescheduled to another node keeps its name but gets a new UID, so
/// pods that can be rescheduled are compared by name, and others by UID.
fn instances(cluster_state: &ClusterState, pods: &ByUid<'_>, out: &mut Vec<Finding>) {
    let stored = cluster_state.store.pods.iter().filter(|pod| node_loss::is_movable(pod)).map(Resource::key);
    let on_nodes = all_pod_resources(cluster_state)
        .filter(|(_, remains)| remains.is_movable)
        .map(|(_, remains)| remains.key.clone());
    let movable: BTreeSet<String> = stored.chain(on_nodes).collect();
    let mut by_name = Vec::new();
    let mut by_uid = Vec::new();

    for (node, remains) in all_pod_resources(cluster_state) {
        let Some(run) = live_runs(remains).min_by_key(|run| run.process.start_ticks) else { continue };
        let holder = (node, format!("on node {node} (uid {}, {})", remains.uid, describe_process(run.process)));
        let name = name_of(remains, pods);
        if movable.contains(&name) {
            by_name.push((name, holder));
        } else {
            by_uid.push((remains.uid.as_str(), holder));
        }
    }

    for (name, holders) in shared(by_name) {
        out.push(Finding::new(Single, Twice, format!("pod {name} runs {}", list(&holders))).on(nodes(&holders)));
    }
    for (_, holders) in shared(by_uid) {
        out.push(Finding::new(Resources, Twice, format!("one pod runs {}", list(&holders))).on(nodes(&holders)));
    }
}

/// Finds injected sidecars (`helpers` in the API) that run alongside their previous version without the `Overlap`
/// update strategy. Resources are reserved for only one version.
fn injected_sidecars(cluster_state: &ClusterState, pods: &ByUid<'_>, out: &mut Vec<Finding>) {
    for (node, remains) in all_pod_resources(cluster_state) {
        let Some(pod) = pods.get(remains.uid.as_str()) else { continue };
        let runs = |sidecar: &PodSidecar| live_runs(remains).any(|run| run.container == sidecar.run_name);
        for new in pod.spec().current_helpers().filter(|sidecar| !sidecar.overlaps && runs(sidecar)) {
            if pod.spec().helper_from(&new.source, Role::Predecessor).is_some_and(runs) {
                let text = format!(
                    "pod {} runs two versions of the Sidecar container {} without Overlap",
                    pod.key(),
                    new.name()
                );
                out.push(Finding::new(Resources, Lasting, text).on([node]));
            }
        }
    }
}

fn addresses(cluster_state: &ClusterState, pods: &ByUid<'_>, out: &mut Vec<Finding>) {
    let mut in_kernels = Vec::new();
    for (node, remains) in all_pod_resources(cluster_state) {
        let holder = (node, format!("{} (uid {}, node {node})", name_of(remains, pods), remains.uid));
        in_kernels.extend(remains.addresses.iter().map(|address| (address.as_str(), holder.clone())));
    }

    let mut known = BTreeSet::new();
    for (address, holders) in shared(in_kernels) {
        known.insert(address);
        let text = format!("the pods {} have the same address {address}", list(&holders));
        out.push(Finding::new(Resources, Twice, text).on(nodes(&holders)));
    }

    // Also compares the addresses in the pods' statuses, because they cover the nodes that cannot be inspected.
    let running =
        cluster_state.store.pods.iter().filter(|pod| !pod.spec().host_network && statuses(pod).any(is_running));
    let reported = running.filter_map(|pod| Some((pod.status().pod_ip.as_str(), (pod.node_name()?, pod.key()))));
    for (address, holders) in shared(reported.filter(|(address, _)| !address.is_empty() && !known.contains(address))) {
        let text = format!("the pods {} report the same address {address}", list(&holders));
        out.push(Finding::new(Resources, Lasting, text).on(nodes(&holders)));
    }
}

/// The pod's `namespace/name`, from the datastore or else from `remains`, the pod's state as found on the node.
fn name_of(remains: &PodRemains, pods: &ByUid<'_>) -> String {
    pods.get(remains.uid.as_str()).map_or_else(|| remains.key.clone(), |pod| pod.key())
}

/// Groups the holders by the thing that they hold, and keeps the things that have more than one holder.
fn shared<'a, K: Ord>(all: impl IntoIterator<Item = (K, Holder<'a>)>) -> BTreeMap<K, Vec<Holder<'a>>> {
    let mut holders: BTreeMap<K, Vec<Holder<'a>>> = BTreeMap::new();
    for (thing, holder) in all {
        holders.entry(thing).or_default().push(holder);
    }
    holders.retain(|_, holders| holders.len() > 1);
    holders
}

fn list(holders: &[Holder<'_>]) -> String {
    holders.iter().map(|(_, words)| words.as_str()).collect::<Vec<_>>().join(" and ")
}

fn nodes<'a>(holders: &[Holder<'a>]) -> Vec<&'a str> {
    holders.iter().map(|(node, _)| *node).collect()
}
