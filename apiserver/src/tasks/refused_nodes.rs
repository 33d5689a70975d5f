//! Appends to an unreachable node's Ready condition why the API server last rejected its agent. The agent's next status
//! report clears it.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_auth::AccessControl;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_proto::{
    Kind, node_loss,
    v1::{Node, Object},
};

/// Separates the condition's own message from the reason for the rejection.
const SEPARATOR: &str = "; the API server has refused its agent: ";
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
    let ready = node.status_mut().conditions.iter_mut().find(|condition| condition.r#type == "Ready")?;
    let (own, shown) = ready.message.split_once(SEPARATOR).unwrap_or((&ready.message, ""));
    if shown == refusal {
        return None;
    }
    ready.message = format!("{own}{SEPARATOR}{refusal}");
    Some(node)
}
