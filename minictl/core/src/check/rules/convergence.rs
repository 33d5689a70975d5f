//! A rule of `minictl check`: finds work that the cluster should have done by now, and nodes that are unreachable
//! ("silent"), not ready or under pressure. A pod that fits on no node, keeps failing or has finished is not a finding.

use minipod_proto::injected_sidecars::Role;
use minipod_proto::node_loss::is_marked_silent;
use minipod_proto::v1::{Node, Pod, PodSidecar};
use minipod_proto::{Resource, defaults};

use crate::check::cluster_state::StoreSnapshot;
use crate::check::finding::Confirmation::{Lasting, Twice};
use crate::check::finding::Finding;
use crate::check::finding::Invariant::{Bounded, Converged};
use crate::view::injected_sidecars::origin;

pub(super) fn evaluate(store: &StoreSnapshot, out: &mut Vec<Finding>) {
    for node in store.nodes.values() {
        check_node(node, out);
    }
    for pod in &store.pods {
        if let Some(problem) = problem_of(pod, store) {
            let text = format!("pod {} (uid {}) {problem}", pod.key(), pod.uid());
            out.push(Finding::new(Converged, Lasting, text).on(pod.node_name()));
        }
    }
}

fn check_node(node: &Node, out: &mut Vec<Finding>) {
    let name = node.name();
    if is_marked_silent(node) {
        // Seeing the node unreachable in two passes is enough, because the API server has already waited for the node's
        // grace period.
        out.push(Finding::new(Converged, Twice, format!("node {name} is unreachable")));
        return;
    }

    if !node.is_ready() {
        let why = node.condition("Ready").map_or("its agent has not reported yet", |ready| &ready.message);
        out.push(Finding::new(Converged, Lasting, format!("node {name} is not ready")).with_details(why).on([name]));
    }

    for kind in ["MemoryPressure", "DiskPressure", "PIDPressure"] {
        if node.condition(kind).is_some_and(|condition| condition.status == "True") {
            out.push(Finding::new(Bounded, Twice, format!("node {name} has the condition {kind}")));
        }
    }
}

fn problem_of(pod: &Pod, store: &StoreSnapshot) -> Option<String> {
    let meta = pod.meta();
    if let Some(deadline) = meta.deletion_timestamp {
        // Only the owner of a finalizer can remove it, so an object with a finalizer may stay. But the node must still
        // stop the pod's containers.
        let is_held = !meta.finalizers.is_empty() && (pod.is_terminal() || pod.node_name().is_none());
        let is_late = !is_held && deadline.unix_ms() < store.now_ms;
        return is_late.then(|| format!("is not gone, although the grace period of its deletion ended at {deadline}"));
    }

    if pod.is_terminal() {
        return None;
    }

    let Some(name) = pod.node_name() else {
        // Only pods of the default scheduler count, because another scheduler may run only from time to time.
        let is_unseen = pod.condition("PodScheduled").is_none() && pod.spec().scheduler_name == defaults::SCHEDULER;
        return is_unseen.then(|| "has no node, and no scheduler has said why".to_owned());
    };

    match store.nodes.get(name) {
        None => Some(format!("is bound to node {name}, which does not exist")),
        Some(node) if node.is_ready() && pod.status().start_time.is_none() => {
            Some(format!("is bound to the ready node {name}, which has not taken it up"))
        }
        Some(node) if node.is_ready() && node.has_agent() => {
            pod.spec().helpers.iter().find_map(|sidecar| sidecar_problem(pod, sidecar, store.now_ms))
        }
        Some(_) => None,
    }
}

/// Checks one version of an injected sidecar (`PodSidecar`). The previous version may run indefinitely, because it
/// serves until the new one works.
fn sidecar_problem(pod: &Pod, sidecar: &PodSidecar, now_ms: i64) -> Option<String> {
    let title = || format!("container {} ({})", sidecar.name(), origin(sidecar));
    if pod.status().of_helper(sidecar).is_none() {
        return Some(format!("has the {}, which its node has not taken up", title()));
    }
    let grace_ms = pod.spec().grace_seconds().saturating_mul(1000);
    let is_late = sidecar.role() == Role::Leaving && sidecar.since?.unix_ms().saturating_add(grace_ms) < now_ms;
    is_late.then(|| format!("still has the {}, although its grace period has ended", title()))
}
