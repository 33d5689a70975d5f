//! Kubernetes' HTTP API, for kubectl and client libraries. It serves the same objects, revisions and watches as gRPC.
//! The guard in [`crate::auth`] has checked each request before it comes here.
//!
//! | file | what it does |
//! |---|---|
//! | `resources.rs` | lists the resources and their verbs |
//! | `discovery.rs` | tells clients about these resources, and about their fields |
//! | `read.rs`, `watch.rs` | get, list and watch |
//! | `form.rs` | shows objects whole, as a table, or by their metadata |
//! | `write.rs`, `delete.rs` | create, update, patch and delete |
//! | `edit.rs` | makes the new object from a body or a patch |
//! | `actions.rs` | logs, bindings and tokens |
//! | `metrics.rs` | the figures for `kubectl top` |
//! | `streams/` | exec, attach and port-forward |

mod actions;
mod delete;
mod discovery;
mod edit;
mod form;
mod metrics;
mod read;
mod resources;
mod streams;
mod watch;
mod write;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::{BoxFuture, Either};
use tonic::{Status, body::Body, codegen::http};
use tower::{Layer, Service};

pub use streams::MayUpgrade;

use crate::{
    auth::{Access, Recheck, is_grpc},
    binding::Binder,
    registry::Registry,
    rest::{Answer, Call, Failure},
    services::{identities::IdentitiesApi, objects::ObjectsApi, pod_access::PodAccessApi, usage::UsageApi},
};

type Request = http::Request<Body>;

/// The parts of the server that carry out the requests.
#[expect(missing_docs, reason = "the types say what the fields are")]
pub struct KubernetesApi {
    pub registry: Arc<Registry>,
    pub access: Arc<Access>,
    pub objects: Arc<ObjectsApi>,
    pub binder: Arc<Binder>,
    pub identities: Arc<IdentitiesApi>,
    pub pods: PodAccessApi,
    pub usage: UsageApi,
}

impl KubernetesApi {
    async fn answer(self: Arc<Self>, mut request: Request) -> Result<Answer, Failure> {
        let Some(call) = request.extensions_mut().remove::<Call>() else {
            return discovery::answer(&request, self.registry.cache.trouble());
        };
        resources::check(&call, request.uri().path())?;
        let Some(kind) = call.kind() else { return self.metrics(&call).await };
        // The rarer futures are boxed, so that they do not enlarge every request.
        match (call.verb, call.subresource) {
            (_, "log") => Box::pin(self.logs(call, request)).await,
            (_, "exec" | "attach") => Box::pin(self.exec(&call, request)).await,
            (_, "portforward") => self.port_forward(call, request),
            (_, "eviction") => Box::pin(self.evict(call, request)).await,
            (_, "binding") => Box::pin(self.bind(call, request)).await,
            (_, "token") => Box::pin(self.token(call, request)).await,
            ("get", _) => self.get(kind, call, request).await,
            ("list", _) => Box::pin(self.list(kind, call, request)).await,
            ("watch", _) => Box::pin(self.watch(kind, call, request)).await,
            ("create", _) => self.create(kind, &call, request).await,
            ("update" | "patch", _) => Box::pin(self.change(kind, &call, request)).await,
            _ => Box::pin(self.delete(kind, call, request)).await,
        }
    }
}

/// Waits until the caller of a long request has lost the right to it.
fn until_refused(request: &Request) -> BoxFuture<'static, Status> {
    match request.extensions().get::<Recheck>() {
        Some(recheck) => Box::pin(recheck.clone().until_refused()),
        None => Box::pin(std::future::pending()),
    }
}

/// Puts Kubernetes' API before the gRPC services. It takes all requests that are not gRPC.
#[derive(Clone)]
pub struct KubernetesLayer(pub Arc<KubernetesApi>);

impl<S> Layer<S> for KubernetesLayer {
    type Service = BothApis<S>;

    fn layer(&self, grpc: S) -> BothApis<S> {
        BothApis { kubernetes: Arc::clone(&self.0), grpc }
    }
}

/// Passes each request to one of the two APIs.
#[derive(Clone)]
pub struct BothApis<S> {
    kubernetes: Arc<KubernetesApi>,
    grpc: S,
}

impl<S: Service<Request, Response = Answer, Error = Infallible>> Service<Request> for BothApis<S> {
    type Response = Answer;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Answer, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.grpc.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if is_grpc(request.headers()) {
            return Either::Left(self.grpc.call(request));
        }
        let api = Arc::clone(&self.kubernetes);
        Either::Right(Box::pin(async { Ok(api.answer(request).await.unwrap_or_else(|failure| failure.answer())) }))
    }
}
