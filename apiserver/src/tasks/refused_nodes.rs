//! Appends to an unreachable node's Ready condition why the API server last rejected its agent. The agent's next status
//! report clears it.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_auth::AccessControl;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_proto::{
    Kind, node_loss,
    v1::{Node, Object},
};

/// Limits the writes that a refused node can cause.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs forever. A rejection that cannot be written yet is dropped, because the agent retries every few seconds.
pub async fn run(registry: Arc<Registry>, access: Arc<AccessControl>) {
    loop {
        for (node, refusal) in access.next_refusals().await {
            let decide =
                |object: &Object| Ok(with_refusal(object, &refusal).map_or(UpdateDecision::Keep, UpdateDecision::put));
            if let Err(error) = registry.modify_without_admission(Kind::Node, &node, decide).await {
                tracing::debug!(node, %error, "the node's status lacks its last refusal");
            }
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

/// `None` if the node is reachable, or shows this refusal already.
fn with_refusal(object: &Object, refusal: &str) -> Option<Node> {
    let mut node = object.as_node().filter(|node| !node.is_ready() && node_loss::unreachable(node).is_some())?.clone();
    node.condition("Ready")?;
    if node_loss::agent_rejection(&node).is_some_and(|shown| shown.reason == refusal) {
        return None;
    }

    node_loss::set_agent_rejection(&mut node, refusal);
    Some(node)
}
