//! Asks a node to resolve, inspect or pull an image. The API server itself contacts no registry, because
//! mirrors, certificates and node-wide credentials are the nodes' settings.
//!
//! Dropping a query's future closes its tunnel, which cancels the node's pull.

use std::time::Duration;

use minipod_api_types::{ClusterView, image_pins::ImagePin};
use minipod_apiserver_tunnels::{Tenant, Tunnels};
use minipod_apiserver_write::registry::Registry;
use minipod_cluster_images::{
    ImageFailure, ImageFailureKind, ImageQuery, ImageWork, ImageWorkResponse, QUERY_HEARTBEAT,
};
use minipod_decisions::{
    node_queries::{NodeQueryError, NodeQueryErrorKind, NodeQueryResult, NodeResponse, WantedImage},
    pull_secrets::credentials,
};
use minipod_proto::{Kind, image_declarations::InspectedImage, v1::Node, volume_work};
use tokio::time::timeout;
use tonic::{Code, Status};

/// How long an agent may send nothing. A pull has no overall limit here: the agent gives up on a stalled registry.
const SILENCE_LIMIT: Duration = QUERY_HEARTBEAT.saturating_mul(10);

/// Finds the content that a new pod on the node would get.
///
/// # Errors
/// See [`NodeQueryErrorKind`].
pub async fn resolve(registry: &Registry, tunnels: &Tunnels, node: &str, image: &WantedImage) -> NodeQueryResult {
    let query = ImageQuery::Resolve(with_credentials(&*registry.cache, image));
    ask(registry, tunnels, node, query).await
}

/// Makes the node pull or fetch the image. Without a pin, the node first resolves the reference.
///
/// # Errors
/// See [`NodeQueryErrorKind`].
pub async fn provide(
    registry: &Registry,
    tunnels: &Tunnels,
    node: &str,
    image: &WantedImage,
    pin: Option<&ImagePin>,
) -> NodeQueryResult {
    let query = ImageQuery::Provide(with_credentials(&*registry.cache, image), pin.cloned());
    ask(registry, tunnels, node, query).await
}

/// Reads what the image declares that a pod with this pin would get on the node.
///
/// # Errors
/// See [`NodeQueryErrorKind`].
pub async fn inspect(
    registry: &Registry,
    tunnels: &Tunnels,
    node: &str,
    image: &WantedImage,
    pin: Option<&ImagePin>,
) -> Result<InspectedImage, NodeQueryError> {
    check_agent(&*registry.cache, node)?;

    let work = ImageWork::Inspect(with_credentials(&*registry.cache, image), pin.cloned());
    match send(tunnels, node, &work).await? {
        ImageWorkResponse::Inspected(result) => result.map_err(query_error),
        _ => Err(unreachable(format!("node {node} has given no response"))),
    }
}

/// Skips a missing Secret, as pod startup does.
fn with_credentials(view: &dyn ClusterView, image: &WantedImage) -> volume_work::WantedImage {
    volume_work::WantedImage {
        reference: image.reference.clone(),
        policy: image.pull_policy.clone(),
        secrets: image.pull_secrets.iter().filter_map(|key| credentials(view, key)).collect(),
    }
}

async fn ask(registry: &Registry, tunnels: &Tunnels, node: &str, query: ImageQuery) -> NodeQueryResult {
    check_agent(&*registry.cache, node)?;

    match send(tunnels, node, &ImageWork::Query(query)).await? {
        ImageWorkResponse::Queried(result) => result.map(NodeResponse::Image).map_err(query_error),
        _ => Err(unreachable(format!("node {node} has given no response"))),
    }
}

async fn send(tunnels: &Tunnels, node: &str, work: &ImageWork) -> Result<ImageWorkResponse, NodeQueryError> {
    let silent = |_| unreachable(format!("node {node} has not responded for {} s", SILENCE_LIMIT.as_secs()));
    let opening = tunnels.open_for(Tenant::rollouts(), node, work.to_request(), "");
    let opened = timeout(SILENCE_LIMIT, opening).await.map_err(silent)?;
    let mut tunnel = opened.map_err(|error| tunnel_error(&error.into()))?;

    loop {
        let received = timeout(SILENCE_LIMIT, tunnel.next()).await.map_err(silent)?;
        let Some(frame) = received.map_err(|status| tunnel_error(&status))? else {
            return Err(unreachable(format!("node {node} has given no response")));
        };

        if let Some(response) = ImageWorkResponse::in_frame(frame) {
            return Ok(response);
        }
    }
}

/// Fails at once if no agent can respond, because a tunnel would wait for one to connect.
fn check_agent(view: &dyn ClusterView, node: &str) -> Result<(), NodeQueryError> {
    let stored = view.get(Kind::Node, node).ok_or_else(|| unreachable(format!("node {node} does not exist")))?;
    if stored.as_node().is_some_and(Node::has_agent) {
        Ok(())
    } else {
        Err(unreachable(format!("node {node} has no agent")))
    }
}

fn unreachable(message: String) -> NodeQueryError {
    NodeQueryError { kind: NodeQueryErrorKind::NodeUnreachable, message }
}

fn tunnel_error(status: &Status) -> NodeQueryError {
    let kind = match status.code() {
        Code::ResourceExhausted | Code::Internal => NodeQueryErrorKind::Unavailable,
        _ => NodeQueryErrorKind::NodeUnreachable,
    };
    NodeQueryError { kind, message: status.message().to_owned() }
}

fn query_error(failure: ImageFailure) -> NodeQueryError {
    let kind = match failure.kind {
        ImageFailureKind::NotFound => NodeQueryErrorKind::ImageNotFound,
        ImageFailureKind::AccessDenied => NodeQueryErrorKind::AccessDenied,
        ImageFailureKind::Invalid => NodeQueryErrorKind::InvalidImage,
        ImageFailureKind::RateLimited { retry_after_s } => NodeQueryErrorKind::RateLimited { retry_after_s },
        ImageFailureKind::Unavailable => NodeQueryErrorKind::Unavailable,
    };
    NodeQueryError { kind, message: failure.message }
}
