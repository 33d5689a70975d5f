//! Reads PVCs and nodes for the part of `minictl why` about the placement of pods and their data. A user who may not
//! read them still gets the rest of the output.

use minipod_client::Query;
use minipod_proto::v1::{Node, PersistentVolumeClaim, Pod};
use minipod_proto::{Kind, Resource, claims};

use crate::connection::Connection;
use crate::view::placement;

/// Adds a pod's lost PVCs to the `reasons` why it is not running. For an unscheduled pod they replace the reasons,
/// because no node would help.
pub async fn with_lost_claims(connection: &Connection, pod: &Pod, reasons: Option<String>) -> Option<String> {
    let mut own = Vec::new();
    for name in &claims::all_of_pod(pod) {
        own.extend(connection.client.get::<PersistentVolumeClaim>(pod.namespace(), name).await.ok());
    }
    let lost = placement::lost_claims(pod, &own);
    if lost.is_empty() || pod.is_terminal() {
        return reasons;
    }
    Some(lost + &reasons.filter(|_| pod.node_name().is_some()).unwrap_or_default())
}

/// The warning for a workload or a Service whose `pods` all run on one node, although others exist.
pub async fn one_node(connection: &Connection, kind: Kind, pods: &[Pod]) -> Option<String> {
    let pods: Vec<&Pod> = pods.iter().collect();
    // The warning suggests deleting a pod, which must not be the only one that serves.
    let ready = pods.iter().filter(|pod| pod.condition_true("Ready") && !pod.is_terminating()).count();
    if matches!(kind, Kind::Job | Kind::CronJob) || ready < 2 || placement::only_node(&pods).is_none() {
        return None;
    }
    let nodes = connection.client.list::<Node>(&Query::all()).await.ok()?;
    placement::one_node(&pods, &nodes.items).map(|text| format!("  warning: {text}"))
}
