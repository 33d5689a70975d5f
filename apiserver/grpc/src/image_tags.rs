//! The `ImageTags` gRPC service: has a node find the digest behind a tag, for `minictl compose pull`.

use std::sync::Arc;

use minipod_api_types::{ClusterView, ServiceAccount};
use minipod_apiserver_nodes::image_queries;
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_decisions::node_queries::{NodeQueryErrorKind, NodeResponse, WantedImage};
use minipod_proto::accounts::DEFAULT_ACCOUNT;
use minipod_proto::v1::{Node, ResolveTagRequest, ResolvedTag, image_tags_server::ImageTags};
use minipod_proto::{Kind, Resource, images, names};
use tonic::{Request, Response, Status};

/// How many nodes may fail before the call does. A single node may lack credentials or a route to the registry.
const MAX_FAILED_NODES: usize = 3;
/// A repository's name has at most 255 bytes, and a tag 128.
const MAX_IMAGE_BYTES: usize = 512;

/// The `ImageTags` gRPC service.
pub struct ImageTagsApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

grpc_service! {
    impl ImageTags for ImageTagsApi {
        fn resolve(ResolveTagRequest) -> ResolvedTag;
    }
}

impl ImageTagsApi {
    async fn resolve(&self, request: Request<ResolveTagRequest>) -> Result<Response<ResolvedTag>, Status> {
        let request = request.into_inner();
        if let Some(problem) = problem_of(&request) {
            return Err(Status::invalid_argument(problem));
        }

        self.registry.catch_up().await?;
        let nodes = suitable_nodes(&*self.registry.cache, &request);
        if nodes.is_empty() {
            return Err(Status::failed_precondition("no node that could run the image is ready"));
        }

        let pull_secrets = pull_secrets(&*self.registry.cache, &request.namespace);
        let wanted = WantedImage { reference: request.image, pull_policy: request.pull_policy, pull_secrets };
        let mut failures = Vec::new();
        for node in &nodes {
            match image_queries::resolve(&self.registry, &self.tunnels, node, &wanted).await {
                Ok(NodeResponse::Image(pin)) => {
                    return Ok(Response::new(ResolvedTag { digest: pin.digest, ids: pin.ids }));
                }
                Err(error) if error.kind != NodeQueryErrorKind::Unsupported => {
                    failures.push(format!("node {node}: {}", error.message));
                    let is_rate_limited = matches!(error.kind, NodeQueryErrorKind::RateLimited { .. });
                    if is_rate_limited || failures.len() == MAX_FAILED_NODES {
                        break;
                    }
                }
                _ => {}
            }
        }

        if failures.is_empty() {
            return Err(Status::unimplemented("the nodes' agents are too old to resolve a tag"));
        }
        Err(Status::failed_precondition(failures.join("; ")))
    }
}

fn problem_of(request: &ResolveTagRequest) -> Option<String> {
    let ResolveTagRequest { namespace, image, pull_policy, .. } = request;
    if names::dns_label(namespace).is_err() {
        Some(format!("namespace: found {namespace:?}, want the name of a namespace"))
    } else if image.is_empty() || image.len() > MAX_IMAGE_BYTES {
        Some(format!("image: found {} bytes, want a name such as nginx:1.27", image.len()))
    } else if !["Always", "Never"].contains(&pull_policy.as_str()) {
        Some(format!("pullPolicy: found {pull_policy:?}, want Always or Never"))
    } else {
        None
    }
}

/// The ready nodes that the request selects. Those that have the image come first, because they could pull it before.
fn suitable_nodes(view: &dyn ClusterView, request: &ResolveTagRequest) -> Vec<String> {
    let all = view.list(Kind::Node, "");
    let mut nodes: Vec<&Node> = all.iter().filter_map(|node| node.as_node()).filter(|node| node.is_ready()).collect();
    nodes.retain(|node| request.node_selector.iter().all(|(key, value)| node.meta().labels.get(key) == Some(value)));

    nodes.sort_by_cached_key(|node| !images::is_on(node, &request.image));
    nodes.iter().map(|node| node.name().to_owned()).collect()
}

fn pull_secrets(view: &dyn ClusterView, namespace: &str) -> Vec<String> {
    let account = view.get(Kind::ServiceAccount, &format!("{namespace}/{DEFAULT_ACCOUNT}"));
    let secrets = account.map(|account| ServiceAccount::of(&account).image_pull_secrets).unwrap_or_default();
    secrets.iter().map(|secret| format!("{namespace}/{}", secret.name)).collect()
}
