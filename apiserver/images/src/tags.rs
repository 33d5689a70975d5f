//! The calls of the `Images` gRPC service that `minictl compose` makes: they have a node find the digest behind a tag,
//! or read what an image declares.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use minipod_api_types::{ClusterView, ServiceAccount};
use minipod_apiserver_nodes::image_queries;
use minipod_decisions::node_queries::{NodeQueryError, NodeQueryErrorKind, NodeResponse, WantedImage};
use minipod_proto::accounts::DEFAULT_ACCOUNT;
use minipod_proto::image_pins::ImagePin;
use minipod_proto::v1::{ImageConfigRequest, ImageConfigResponse, Node, ResolveTagRequest, ResolvedTag};
use minipod_proto::{Kind, Resource, images, names};
use tonic::{Request, Response, Status};

use crate::service::ImagesApi;

/// How many nodes may fail before the call does. A single node may lack credentials or a route to the registry.
const MAX_FAILED_NODES: usize = 3;
/// A repository's name has at most 255 bytes, and a tag 128.
const MAX_IMAGE_BYTES: usize = 512;

/// The fields that both requests have.
struct ImageQuestion {
    namespace: String,
    image: String,
    pull_policy: String,
    node_selector: BTreeMap<String, String>,
    /// The digest of the wanted version. Empty if any version will do.
    digest: String,
}

impl ImagesApi {
    pub(crate) async fn resolve_tag(
        &self,
        request: Request<ResolveTagRequest>,
    ) -> Result<Response<ResolvedTag>, Status> {
        let ResolveTagRequest { namespace, image, pull_policy, node_selector } = request.into_inner();
        let question = ImageQuestion { namespace, image, pull_policy, node_selector, digest: String::new() };
        let (nodes, wanted) = self.prepare(question, &["Always", "Never"]).await?;

        let mut failures = NodeFailures::default();
        for node in &nodes {
            match image_queries::resolve(&self.registry, &self.tunnels, node, &wanted).await {
                Ok(NodeResponse::Image(pin)) => {
                    return Ok(Response::new(ResolvedTag { digest: pin.digest, ids: pin.ids }));
                }
                Err(error) if failures.add(node, &error).is_break() => break,
                _ => {}
            }
        }

        Err(failures.into_status())
    }

    pub(crate) async fn get_config(
        &self,
        request: Request<ImageConfigRequest>,
    ) -> Result<Response<ImageConfigResponse>, Status> {
        let ImageConfigRequest { namespace, image, pull_policy, node_selector, pin } = request.into_inner();
        let digest = pin.as_ref().map(|pin| pin.digest.clone()).unwrap_or_default();
        let question = ImageQuestion { namespace, image, pull_policy, node_selector, digest };
        let (nodes, wanted) = self.prepare(question, &["Always", "IfNotPresent", "Never"]).await?;
        let pin = pin.map(|pin| ImagePin { digest: pin.digest, ids: pin.ids });

        let mut failures = NodeFailures::default();
        for node in &nodes {
            match image_queries::inspect(&self.registry, &self.tunnels, node, &wanted, pin.as_ref()).await {
                Ok(inspected) => return Ok(Response::new(inspected.into())),
                Err(error) if failures.add(node, &error).is_break() => break,
                Err(_) => {}
            }
        }

        Err(failures.into_status())
    }

    /// Validates a question, and returns the nodes to ask, in order.
    async fn prepare(&self, question: ImageQuestion, policies: &[&str]) -> Result<(Vec<String>, WantedImage), Status> {
        if let Some(problem) = problem_of(&question, policies) {
            return Err(Status::invalid_argument(problem));
        }

        self.registry.catch_up().await?;
        let nodes = suitable_nodes(&*self.registry.cache, &question);
        if nodes.is_empty() {
            return Err(Status::failed_precondition("no node that could run the image is ready"));
        }

        let pull_secrets = pull_secrets(&*self.registry.cache, &question.namespace);
        Ok((nodes, WantedImage { reference: question.image, pull_policy: question.pull_policy, pull_secrets }))
    }
}

/// The messages of the nodes that have failed.
#[derive(Default)]
struct NodeFailures(Vec<String>);

impl NodeFailures {
    /// Breaks if no further node should be asked.
    fn add(&mut self, node: &str, error: &NodeQueryError) -> ControlFlow<()> {
        self.0.push(format!("node {node}: {}", error.message));

        let is_rate_limited = matches!(error.kind, NodeQueryErrorKind::RateLimited { .. });
        if is_rate_limited || self.0.len() == MAX_FAILED_NODES {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn into_status(self) -> Status {
        Status::failed_precondition(self.0.join("; "))
    }
}

fn problem_of(question: &ImageQuestion, policies: &[&str]) -> Option<String> {
    let ImageQuestion { namespace, image, pull_policy, .. } = question;
    if names::dns_label(namespace).is_err() {
        Some(format!("namespace: found {namespace:?}, want the name of a namespace"))
    } else if image.is_empty() || image.len() > MAX_IMAGE_BYTES {
        Some(format!("image: found {} bytes, want a name such as nginx:1.27", image.len()))
    } else if !policies.contains(&pull_policy.as_str()) {
        Some(format!("pullPolicy: found {pull_policy:?}, want {}", policies.join(" or ")))
    } else {
        None
    }
}

/// The ready nodes that the question selects. Those that have the wanted version come first, because they need no
/// registry. Those that have the tag follow, because they could pull it before.
fn suitable_nodes(view: &dyn ClusterView, question: &ImageQuestion) -> Vec<String> {
    let all = view.list(Kind::Node, "");
    let mut nodes: Vec<&Node> = all.iter().filter_map(|node| node.as_node()).filter(|node| node.is_ready()).collect();
    nodes.retain(|node| question.node_selector.iter().all(|(key, value)| node.meta().labels.get(key) == Some(value)));

    nodes.sort_by_cached_key(|node| (!has_digest(node, &question.digest), !images::is_on(node, &question.image)));
    nodes.iter().map(|node| node.name().to_owned()).collect()
}

fn has_digest(node: &Node, digest: &str) -> bool {
    let mut names = node.status().images.iter().flat_map(|image| &image.names);
    names.any(|name| name.split_once('@').is_some_and(|(_, own)| own == digest))
}

fn pull_secrets(view: &dyn ClusterView, namespace: &str) -> Vec<String> {
    let account = view.get(Kind::ServiceAccount, &format!("{namespace}/{DEFAULT_ACCOUNT}"));
    let secrets = account.map(|account| ServiceAccount::of(&account).image_pull_secrets).unwrap_or_default();
    secrets.iter().map(|secret| format!("{namespace}/{}", secret.name)).collect()
}
