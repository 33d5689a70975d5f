//! The part of `minictl why` about nodes that are not ready or lack resources: the reasons, and the affected workloads.

use std::collections::BTreeMap;

use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::conditions::OVERCOMMITTED;
use minipod_proto::v1::{Explanation, Node, Pod};

use crate::acceptance;
use crate::connection::Connection;
use crate::view::placement;
use crate::why::view;

/// The maximum number of nodes that are read and described.
const MAX_NODES: usize = 5;
/// The kind of the scheduler's verdict on a node that is not ready.
const NOT_READY: &str = "not ready";
/// The maximum number of workloads listed per node.
const MAX_WORKLOADS: usize = 10;

/// The conditions of a ready node that keep new pods away, and how they are introduced.
const SHORTAGES: [(&str, &str); 4] = [
    ("MemoryPressure", "has memory pressure"),
    ("DiskPressure", "has disk pressure"),
    ("PIDPressure", "has PID pressure"),
    (OVERCOMMITTED, "is overcommitted"),
];

/// A line for each resource that a ready node lacks, or else one that says that it is ready.
pub fn state_of_ready_node(node: &Node) -> Vec<String> {
    let mut lines = Vec::new();
    for (kind, state) in SHORTAGES {
        if let Some(condition) = node.condition(kind).filter(|condition| condition.status == "True") {
            lines.push(format!("node {} {state}: {}", node.name(), condition.message));
        }
    }

    if lines.is_empty() {
        lines.push(format!("node {} is ready", node.name()));
    }
    lines
}

/// A line for each node that says why it is not ready. A user who may not read nodes gets none.
pub async fn not_ready_reasons(connection: &Connection, answer: Option<&Explanation>) -> String {
    let verdicts = answer.map_or(&[][..], |answer| &answer.nodes);
    let mut lines = String::new();
    for verdict in verdicts.iter().filter(|verdict| verdict.kind == NOT_READY).take(MAX_NODES) {
        if let Ok(node) = connection.client.get::<Node>("", &verdict.node).await
            && node.condition("Ready").is_some_and(|ready| ready.status != "True")
        {
            lines += &view::pod::node_problems(&verdict.node, Some(&node), minipod_clock::now().into());
        }
    }

    lines
}

/// A line for each workload with pods on a node. A user who may not list all pods gets only a suggested command.
pub async fn affected(connection: &Connection, node: &Node) -> Vec<String> {
    let selector = format!("spec.nodeName={}", node.name());
    let more = format!("more: minictl get pods -A --field-selector {selector}");
    let Ok(pods) = connection.client.list::<Pod>(&Query::all().with_fields(selector)).await else { return vec![more] };
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for pod in pods.items.iter().filter(|pod| !pod.is_terminal()) {
        *counts.entry(placement::workload_of(pod)).or_default() += 1;
    }
    if counts.is_empty() {
        // Such a node runs pods that the datastore does not know.
        return if acceptance::is_waiting(node) { Vec::new() } else { vec!["it has no pods".to_owned()] };
    }

    let mut lines = vec!["this affects:".to_owned()];
    lines.extend(counts.iter().take(MAX_WORKLOADS).map(|(workload, count)| match count {
        1 => format!("  {workload}"),
        _ => format!("  {workload} ({count} pods)"),
    }));
    lines.extend((counts.len() > MAX_WORKLOADS).then(|| format!("  and {} more", counts.len() - MAX_WORKLOADS)));
    lines.push(more);
    lines
}
