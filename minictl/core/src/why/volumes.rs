//! Collects details about the data of PVCs for `minictl why` and `describe`. Anything that the
//! user may not read, or that no node reports (for example because it is unreachable, or "silent"), is omitted.

use std::collections::BTreeSet;
use std::time::Duration;

use minipod_client::Query;
use minipod_proto::v1::measured_claims::Claim as Measured;
use minipod_proto::v1::{Node, PersistentVolumeClaim, Pod};
use minipod_proto::{Resource, claims, node_loss, unwritable};

use crate::connection::Connection;
use crate::volumes::view::volume_data::{self, NodeState};
use crate::why::view;

/// How long to wait for the size, which is only one detail of the output.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

async fn node_state(connection: &Connection, claim: &PersistentVolumeClaim) -> NodeState {
    let Some(name) = claim.node() else { return NodeState::Reachable };
    match connection.client.get::<Node>("", name).await {
        Ok(node) if node_loss::is_marked_silent(&node) || node_loss::is_shut_down(&node) => NodeState::Unreachable,
        Ok(node) if unwritable::affecting(&node, claim).is_some() => NodeState::Unwritable,
        Err(error) if error.is_not_found() => NodeState::Deleted,
        _ => NodeState::Reachable,
    }
}

/// The size of a PVC's data.
pub async fn measure(connection: &Connection, claim: &PersistentVolumeClaim) -> Option<Measured> {
    if claim.node().is_none() || claim.is_lost() || node_state(connection, claim).await != NodeState::Reachable {
        return None;
    }
    let measuring = connection.client.measure_claims(claim.namespace(), claim.name());
    tokio::time::timeout(MEASURE_TIMEOUT, measuring).await.ok()?.ok()?.pop()
}

/// The output lines for one PVC.
pub(crate) async fn of_claim(connection: &Connection, claim: &PersistentVolumeClaim) -> Vec<String> {
    let now = minipod_clock::now().into();
    let (state, measured, operations) =
        tokio::join!(node_state(connection, claim), measure(connection, claim), operations(connection, claim));
    [volume_data::lines(claim, measured.as_ref(), state, now), operations].concat()
}

async fn operations(connection: &Connection, claim: &PersistentVolumeClaim) -> Vec<String> {
    let mut all = Vec::new();
    for kind in view::operations::KINDS.into_iter().filter(|_| claim.is_directory()) {
        let listed = connection.client.list_objects(kind, &Query::namespace(claim.namespace())).await;
        all.extend(listed.map(|list| list.items).unwrap_or_default());
    }
    view::operations::lines(claim.name(), &all)
}

/// The output lines for a pod's persistent volumes.
pub(crate) async fn of_pod(connection: &Connection, pod: &Pod) -> Vec<String> {
    let each = claims::of_pod(pod).into_iter().map(|name| async move {
        match connection.client.get::<PersistentVolumeClaim>(pod.namespace(), name).await {
            Ok(claim) if claim.is_directory() => of_claim(connection, &claim).await,
            _ => Vec::new(),
        }
    });
    futures_util::future::join_all(each).await.concat()
}

/// The output lines for the `ReadWriteMany` directories that these pods of one namespace use.
pub(crate) async fn shared_by(connection: &Connection, pods: &[Pod]) -> Vec<String> {
    let used: BTreeSet<&str> = pods.iter().flat_map(claims::of_pod).collect();
    if used.is_empty() {
        return Vec::new();
    }

    let listed = connection.client.list::<PersistentVolumeClaim>(&Query::namespace(&connection.namespace)).await;
    let mut shared = listed.map(|list| list.items).unwrap_or_default();
    shared.retain(|claim| used.contains(claim.name()) && claim.is_shared_on_one_node());

    let describe = |claim: &PersistentVolumeClaim| {
        Some(format!("  PVC {} is on node {}: {}", claim.name(), claim.node()?, volume_data::SHARED_ON_ONE_NODE))
    };
    shared.iter().filter_map(describe).collect()
}
