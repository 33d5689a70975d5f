//! The Kubernetes HTTP API, for kubectl and client libraries. It serves the same objects, revisions and watches as the
//! gRPC API. The middleware in `minipod_apiserver_auth` has already authenticated and authorized each request.
//!
//! | file | purpose |
//! |---|---|
//! | `resources.rs` | the served resources and their verbs |
//! | `scope.rs` | resolves a request's resource, and checks the body against the URL |
//! | `discovery.rs`, `schema_documents.rs` | discovery, and OpenAPI |
//! | `process_pages.rs` | `/statusz` and `/flagz` |
//! | `read.rs`, `watch.rs` | get, list and watch |
//! | `converted_selector.rs` | field selectors for custom resources with a conversion webhook |
//! | `node_leases.rs`, `component_status.rs` | node Leases and ComponentStatus, which are synthesized |
//! | `output.rs` | renders full objects, Tables or PartialObjectMetadata |
//! | `write.rs`, `delete.rs` | create, update, patch and delete |
//! | `options.rs` | validates list, watch and patch options |
//! | `decoding.rs` | field validation of request bodies |
//! | `edit.rs` | computes the new object from a body or a patch |
//! | `scale.rs` | the `scale` subresource |
//! | `actions.rs` | the `log`, `binding` and `token` subresources |
//! | `proxy/` | proxies requests to pods, nodes and aggregated API servers |
//! | `metrics.rs` | resource metrics for `kubectl top` |
//! | `streams/` | exec, attach and port-forward, and logs and watches over WebSocket |
//! | `spdy/` | the SPDY protocol of such streams |
#![forbid(unsafe_code)]

mod actions;
mod component_status;
mod converted_selector;
mod decoding;
mod delete;
mod discovery;
mod edit;
mod metrics;
mod node_leases;
mod options;
mod output;
mod process_pages;
mod proxy;
mod read;
mod resources;
mod scale;
mod schema_documents;
mod scope;
pub mod spdy;
mod streams;
mod watch;
mod write;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::{BoxFuture, Either};
use minipod_apiserver_auth::{Caller, Recheck, is_grpc, reviews::Review};
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, accept};
use minipod_apiserver_nodes::pod_streams::PodStreams;
use minipod_apiserver_outbound::Outbound;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::{Tunnels, servers::secure_addresses};
use minipod_apiserver_write::chain::WriteChain;
use minipod_identity::User;
use tonic::{Status, body::Body, codegen::http};
use tower::{Layer, Service};

pub use node_leases::NodeLeases;
pub use process_pages::ProcessPages;
pub use schema_documents::SchemaDocuments;
pub use streams::MayUpgrade;

use self::{scope::RequestScope, streams::Content};

type Request = http::Request<Body>;

/// The Kubernetes API handler, with the server components that it uses. `chain` is the write pipeline (admission,
/// validation and storage), and `tunnels` opens streams to node agents.
#[expect(missing_docs, reason = "the types say what the fields are")]
pub struct KubernetesApi {
    pub chain: Arc<WriteChain>,
    pub outbound: Arc<Outbound>,
    pub metrics: Arc<minipod_component_base::metrics::Registry>,
    pub pods: PodStreams,
    pub tunnels: Arc<Tunnels>,
    pub node_leases: NodeLeases,
    pub process: ProcessPages,
    pub schemas: SchemaDocuments,
}

impl KubernetesApi {
    async fn respond(self: Arc<Self>, mut request: Request) -> HttpResponse {
        let is_long_running = |call: &ResourceRequest| call.verb == "watch" || call.subresource == "proxy";
        let wants_yaml =
            accept::prefers_yaml(request.headers()) && !request.extensions().get().is_some_and(is_long_running);
        if wants_yaml {
            request.headers_mut().remove(http::header::ACCEPT_ENCODING);
        }

        let response = self.dispatch(request).await.unwrap_or_else(|failure| failure.respond());
        if wants_yaml { Box::pin(output::as_yaml(response)).await } else { response }
    }

    async fn dispatch(self: Arc<Self>, mut request: Request) -> Result<HttpResponse, HttpError> {
        // The health, metrics and version endpoints must work even without the datastore.
        if ["/api", "/openapi"].iter().any(|prefix| request.uri().path().starts_with(prefix)) {
            self.chain.extensions.until_loaded().await?;
        }
        if let Some(server) = self.aggregated_server_of(&request) {
            return Box::pin(self.aggregate(server, request)).await;
        }

        let Some(call) = request.extensions_mut().remove::<ResourceRequest>() else {
            return Box::pin(self.discover(request)).await;
        };
        let served = self.chain.extensions.custom_version(&call.api_version, &call.resource).await?;
        resources::check(&call, served.as_ref(), request.uri().path())?;

        // The rarer futures are boxed, so that they do not enlarge every request.
        let Some(mut scope) = RequestScope::of(&call, served) else {
            return Box::pin(self.serve_virtual_resource(call, request)).await;
        };

        if scope.resource.kind() == minipod_proto::Kind::Node {
            scope.api_servers = self.api_servers();
        }
        if call.subresource.is_empty() {
            accept::check(request.headers(), &output::CONVERSIONS)?;
        }

        self.node_leases.check_write(scope.resource.kind(), &call)?;
        match (call.verb, call.subresource) {
            (_, "log") => Box::pin(streams::download(request, Content::Log, |request| self.logs(call, request))).await,
            (_, "exec" | "attach") => Box::pin(self.exec(&call, request)).await,
            (_, "portforward") => self.port_forward(call, request),
            (_, "proxy") => Box::pin(self.proxy(call, request)).await,
            (_, "eviction") => Box::pin(self.evict(call, request)).await,
            (_, "binding") => Box::pin(self.bind(call, request)).await,
            (_, "token") => Box::pin(self.token(call, request)).await,
            (_, "scale") => Box::pin(self.scale(&scope, &call, request)).await,
            ("get", _) => Box::pin(self.get(&scope, &call, request)).await,
            ("list", _) => Box::pin(self.list(scope, call, request)).await,
            ("watch", _) => {
                Box::pin(streams::download(request, Content::Events, |request| self.watch(scope, call, request))).await
            }
            ("create", _) => self.create(&scope, &call, request).await,
            ("update" | "patch", _) => Box::pin(self.change(&scope, &call, request)).await,
            _ => Box::pin(self.delete(scope, call, request)).await,
        }
    }

    fn api_servers(&self) -> Vec<String> {
        secure_addresses(self.tunnels.identity(), &self.chain.registry.cache)
    }

    /// Handles a call for a resource whose objects are not stored.
    async fn serve_virtual_resource(&self, call: ResourceRequest, request: Request) -> Result<HttpResponse, HttpError> {
        match call.resource.as_str() {
            "bindings" => self.bind(call, request).await,
            "pods" | "nodes" => self.metrics(&call).await,
            _ => {
                let user = user(&request)?;
                Review::LocalSubjectAccess.respond(&self.chain.access, (&*user, &call.namespace), request).await
            }
        }
    }
}

/// The caller of a request.
fn user(request: &Request) -> Result<Arc<User>, ApiError> {
    request
        .extensions()
        .get::<Caller>()
        .map(|caller| Arc::clone(&caller.user))
        .ok_or_else(|| ApiError::Forbidden("the request has no user".into()))
}

/// Completes when the caller of a long-running request is no longer authorized.
fn until_refused(request: &Request) -> BoxFuture<'static, Status> {
    match request.extensions().get::<Recheck>() {
        Some(recheck) => Box::pin(recheck.clone().until_refused()),
        None => Box::pin(std::future::pending()),
    }
}

/// A tower layer in front of the gRPC services that routes all non-gRPC requests to the Kubernetes API.
#[derive(Clone)]
pub struct KubernetesLayer(pub Arc<KubernetesApi>);

impl<S> Layer<S> for KubernetesLayer {
    type Service = ApiRouter<S>;

    fn layer(&self, grpc: S) -> ApiRouter<S> {
        ApiRouter { kubernetes: Arc::clone(&self.0), grpc }
    }
}

/// Passes each request to one of the two APIs.
#[derive(Clone)]
pub struct ApiRouter<S> {
    kubernetes: Arc<KubernetesApi>,
    grpc: S,
}

impl<S: Service<Request, Response = HttpResponse, Error = Infallible>> Service<Request> for ApiRouter<S> {
    type Response = HttpResponse;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<HttpResponse, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.grpc.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if is_grpc(request.headers()) {
            return Either::Left(self.grpc.call(request));
        }

        let api = Arc::clone(&self.kubernetes);
        Either::Right(Box::pin(async { Ok(api.respond(request).await) }))
    }
}
