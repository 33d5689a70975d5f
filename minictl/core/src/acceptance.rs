//! Finds the nodes that wait for `minictl node accept`, because their pods come from another datastore.

use minipod_client::{Client, ClientError, Query};
use minipod_proto::conditions::{DATASTORE_WENT_BACK, OTHER_CLUSTER};
use minipod_proto::v1::Node;

/// Whether the node does not follow the API server's datastore.
pub fn is_waiting(node: &Node) -> bool {
    node.condition("Ready").is_some_and(|ready| [OTHER_CLUSTER, DATASTORE_WENT_BACK].contains(&ready.reason.as_str()))
}

/// All such nodes.
pub async fn waiting_nodes(client: &Client) -> Result<Vec<Node>, ClientError> {
    let mut nodes = client.list::<Node>(&Query::all()).await?.items;
    nodes.retain(is_waiting);
    Ok(nodes)
}
