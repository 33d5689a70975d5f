//! The `Gateway` gRPC service: route explanations and access logs for the built-in proxy that serves Ingresses and
//! Gateways. [`minipod_apiserver_ingress::explain`] builds the explanations for `minictl why`.

mod access_log;

use std::sync::Arc;

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_auth::{caller::Caller, permissions::Permission};
use minipod_apiserver_ingress::{
    explain::{self, ExplanationInputs, IngressSummary, RequestUrl},
    table::GatewayTable,
};
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::chain::WriteChain;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    v1::{AccessLogRequest, AccessLogResponse, ExplainRouteRequest, RouteExplanation, gateway_server::Gateway},
};
use minipod_routing::gateway_api::{ApiKind, GROUP, Source};
use tonic::{Request, Response, Status};

/// The `Gateway` gRPC service.
pub struct GatewayApi {
    /// The write chain, which admits, validates and stores writes.
    pub chain: Arc<WriteChain>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
    /// The gateways' current routing table.
    pub tables: GatewayTables,
}

impl GatewayApi {
    /// Waits until the cache reflects all earlier writes, and returns the newest table.
    async fn table(&self) -> Result<Arc<GatewayTable>, Status> {
        self.chain.registry.catch_up().await?;
        let table = self.tables.borrow().clone();
        table.ok_or_else(|| Status::unavailable("this API server has just started, and has not read the Ingresses yet"))
    }

    fn ingress(&self, namespace: &str, name: &str) -> Result<SharedObject, ApiError> {
        let key = keys::object_key(Kind::Ingress, namespace, name)?;
        let stored = ClusterView::get(&*self.chain.registry.cache, Kind::Ingress, &key);
        stored.ok_or(ApiError::NotFound { kind: Kind::Ingress, key })
    }

    /// The Gateway API object that a request refers to; `None` for an Ingress.
    fn api_object(&self, kind: &str, namespace: &str, name: &str) -> Result<Option<Source>, Status> {
        if kind.is_empty() {
            return Ok(None);
        }

        let unknown = || ApiError::Invalid(format!("kind: {kind:?}, want Gateway, HTTPRoute, GRPCRoute or TLSRoute"));
        let kind = ApiKind::parse(kind).filter(|kind| kind.has_explanation()).ok_or_else(unknown)?;
        let source = Source::new(kind, namespace, name);
        if !self.chain.registry.cache.has(Kind::Custom, &source.stored_key()) {
            return Err(Status::not_found(format!("{} {name:?} not found", kind.name().to_lowercase())));
        }

        Ok(Some(source))
    }
}

grpc_service! {
    impl Gateway for GatewayApi {
        fn explain(ExplainRouteRequest) -> RouteExplanation;
        fn access_log(AccessLogRequest) -> AccessLogResponse;
    }
}

impl GatewayApi {
    async fn explain(&self, request: Request<ExplainRouteRequest>) -> Result<Response<RouteExplanation>, Status> {
        let user = Caller::of(&request).user;
        let ExplainRouteRequest { namespace, name, url, kind } = request.into_inner();
        if name.is_empty() == url.is_empty() {
            return Err(ApiError::Invalid("name, url: want exactly one of them".into()).into());
        }

        let table = self.table().await?;
        let source = self.api_object(&kind, &namespace, &name)?;
        let ingress = if name.is_empty() || source.is_some() { None } else { Some(self.ingress(&namespace, &name)?) };
        let chain = Arc::clone(&self.chain);

        // In a large cluster, the explanation reads thousands of objects.
        let response = tokio::task::spawn_blocking(move || {
            let may_read = |kind: Kind, key: &str| {
                let permission = match Source::parse(key).filter(|_| kind == Kind::Custom) {
                    Some(Source { kind, namespace, name }) => {
                        Permission { namespace, name, ..Permission::new("get", GROUP, kind.plural()) }
                    }
                    None => {
                        let (namespace, name) = key.split_once('/').unwrap_or(("", key));
                        let permission = Permission::new("get", kind.group(), kind.plural());
                        Permission { namespace: namespace.to_owned(), name: name.to_owned(), ..permission }
                    }
                };
                chain.access.check(&user, &[permission]).is_ok()
            };

            let view = &*chain.registry.cache;
            let context =
                ExplanationInputs { view, table: &table, now: minipod_clock::now().into(), may_read: &may_read };
            let steps = match (source, ingress) {
                (Some(source), _) => explain::api_object(&context, &source),
                (None, Some(ingress)) => explain::ingress(&context, &IngressSummary::read(&ingress)),
                (None, None) => {
                    let url = RequestUrl::parse(&url).map_err(|error| ApiError::Invalid(error.to_string()));
                    return url.map(|url| explain::url(&context, &url));
                }
            };
            Ok(RouteExplanation { steps, addresses: Vec::new() })
        });
        Ok(Response::new(response.await.map_err(|error| Status::internal(error.to_string()))??))
    }

    async fn access_log(&self, request: Request<AccessLogRequest>) -> Result<Response<AccessLogResponse>, Status> {
        let AccessLogRequest { namespace, name, cursors, kind } = request.into_inner();
        let table = self.table().await?;
        let cache = &*self.chain.registry.cache;
        let (source, problem) = match self.api_object(&kind, &namespace, &name)? {
            Some(source) if source.kind == ApiKind::Gateway => {
                (source.to_string(), Some("each route has its own, so ask for httproute/NAME".to_owned()))
            }
            Some(route) => {
                let is_served = table.notes.contains_key(&route.to_string());
                (route.to_string(), (!is_served).then(|| "the route names no Gateway of minipod's classes".to_owned()))
            }
            None => {
                let ingress = IngressSummary::read(&self.ingress(&namespace, &name)?);
                (ingress.key.clone(), ingress.class_problem(cache))
            }
        };
        if let Some(problem) = problem {
            return Err(ApiError::Precondition(format!("the gateway has no log: {problem}")).into());
        }

        let nodes = access_log::nodes(cache, &table);
        drop(table);
        Ok(Response::new(access_log::collect(&self.tunnels, nodes, &source, cursors).await?))
    }
}
