//! Asks a node to confirm that the stored statuses of some pods are up to date. Without that, a pod on a stalled node
//! looks healthy for as long as nothing is reported.

use std::time::Duration;

use minipod_apiserver_tunnels::Tunnels;
use minipod_decisions::node_queries::{NodeQueryError, NodeQueryErrorKind, NodeQueryResult, NodeResponse};
use minipod_proto::v1::ConfirmPodsRequest;

/// Long enough for a probe with default settings to reach its failure threshold.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the datastore has all that had happened to these pods when their node received the request. The cache
/// may still lag behind. Cancel safe.
///
/// # Errors
/// When the node does not respond in time.
pub async fn confirm_pods(tunnels: &Tunnels, node: &str, uids: &[String]) -> NodeQueryResult {
    match tunnels.call(node, ConfirmPodsRequest { uids: uids.to_vec() }, TIMEOUT).await {
        Ok(()) => Ok(NodeResponse::Confirmed),
        Err(status) => {
            Err(NodeQueryError { kind: NodeQueryErrorKind::NodeUnreachable, message: status.message().to_owned() })
        }
    }
}
