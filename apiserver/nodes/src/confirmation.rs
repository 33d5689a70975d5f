//! Asks a node to confirm that the stored statuses of some pods are up to date. Without that, a pod on a stalled node
//! looks healthy for as long as nothing is reported.

use std::time::Duration;

use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_decisions::node_queries::{NodeQueryError, NodeQueryErrorKind, NodeQueryResult, NodeResponse};
use minipod_proto::{
    Kind,
    features::CONFIRMATIONS,
    v1::{ConfirmPodsRequest, open_stream::Request},
};
use tonic::{Code, Status};

/// Long enough for a probe with default settings to reach its failure threshold.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the datastore has all that had happened to these pods when their node received the request. The cache
/// may still lag behind. Cancel safe.
///
/// # Errors
/// When the node does not respond in time, or its agent or its API server is too old.
pub async fn confirm_pods(registry: &Registry, tunnels: &Tunnels, node: &str, uids: &[String]) -> NodeQueryResult {
    let entry = registry.cache.get(Kind::Node, node);
    if entry.is_some_and(|entry| entry.object.as_node().is_some_and(|node| !node.declares(CONFIRMATIONS))) {
        return Err(unsupported(node));
    }

    let message = match tokio::time::timeout(TIMEOUT, request(tunnels, node, uids)).await {
        Ok(Ok(())) => return Ok(NodeResponse::Confirmed),
        // An old API server that relays the request finds it empty, and calls it invalid.
        Ok(Err(status)) if matches!(status.code(), Code::Unimplemented | Code::InvalidArgument) => {
            return Err(unsupported(node));
        }
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => format!("node {node} did not confirm the status of its pods within {} s", TIMEOUT.as_secs()),
    };
    Err(NodeQueryError { kind: NodeQueryErrorKind::NodeUnreachable, message })
}

async fn request(tunnels: &Tunnels, node: &str, uids: &[String]) -> Result<(), Status> {
    let request = Request::ConfirmPods(ConfirmPodsRequest { uids: uids.to_vec() });
    let mut tunnel = tunnels.open(node, request, "").await?;
    while tunnel.next().await?.is_some() {}
    Ok(())
}

fn unsupported(node: &str) -> NodeQueryError {
    let message = format!("node {node} or its API server is too old to confirm the status of pods");
    NodeQueryError { kind: NodeQueryErrorKind::Unsupported, message }
}
