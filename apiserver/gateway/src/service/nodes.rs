//! Sends queries to the nodes' gateways (ingress proxies) through their agents.

use std::time::Duration;

use minipod_api_types::ClusterView;
use minipod_apiserver_gateway_rules::table::GatewayTable;
use minipod_apiserver_tunnels::Tunnels;
use minipod_proto::{
    Kind, Resource,
    v1::{open_stream, tunnel_frame::Frame},
};
use minipod_routing::control::GatewayQuery;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// Maximum number of nodes queried concurrently.
pub(super) const NODES_AT_ONCE: usize = 32;
/// Maximum size of one node's response, in bytes.
const NODE_BYTES: usize = 8 << 20;

/// A node that runs a gateway.
pub(super) struct GatewayNode {
    pub name: String,
    is_ready: bool,
}

pub(super) fn with_gateway(view: &dyn ClusterView, table: &GatewayTable) -> Vec<GatewayNode> {
    let all = view.list(Kind::Node, "");
    let chosen = all.iter().filter_map(|node| node.as_node()).filter(|node| table.is_for(node.name()));
    let running =
        chosen.filter(|node| node.status().gateway.as_ref().is_some_and(|gateway| !gateway.address.is_empty()));
    running.map(|node| GatewayNode { name: node.name().to_owned(), is_ready: node.is_ready() }).collect()
}

impl GatewayNode {
    /// The gateway's response, or why there is none within `limit` after `start`.
    pub async fn query(
        &self,
        tunnels: &Tunnels,
        query: &GatewayQuery,
        start: Instant,
        limit: Duration,
    ) -> Result<Vec<u8>, String> {
        if !self.is_ready {
            return Err("it is not ready".to_owned());
        }

        match timeout_at(start + limit, query_node(tunnels, &self.name, query)).await {
            Ok(response) => response.map_err(|status| status.message().to_owned()),
            Err(_) => Err(format!("it did not respond within {} s", limit.as_secs())),
        }
    }
}

async fn query_node(tunnels: &Tunnels, node: &str, query: &GatewayQuery) -> Result<Vec<u8>, Status> {
    let query = serde_json::to_vec(query).map_err(|error| Status::internal(error.to_string()))?;
    let mut tunnel = tunnels.open(node, open_stream::Request::GatewayQuestion(query.into()), "").await?;
    let mut json = Vec::new();
    while let Some(frame) = tunnel.next().await? {
        if let Frame::Data(data) = frame {
            json.extend_from_slice(&data);
        }
        if json.len() > NODE_BYTES {
            return Err(Status::resource_exhausted(format!("its response has more than {NODE_BYTES} bytes")));
        }
    }

    Ok(json)
}
