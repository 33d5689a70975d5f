//! The `Gateway` gRPC service: route explanations, access logs and request counts.
//! [`minipod_apiserver_gateway_rules::explain`] builds the explanations for `minictl why`.

mod access_log;
mod nodes;
pub mod samples;
mod traffic;

use std::{collections::BTreeSet, sync::Arc};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_auth::{caller::Caller, permissions::Permission};
use minipod_apiserver_gateway_rules::{
    explain::{self, ExplanationInputs, IngressSummary, MatchedRule, RequestTrace, RequestUrl},
    table::GatewayTable,
};
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::chain::WriteChain;
use minipod_component_base::grpc_service;
use minipod_identity::User;
use minipod_proto::{
    Kind,
    v1::{
        AccessLogRequest, AccessLogResponse, ExplainRouteRequest, RouteExplanation, TrafficReport, TrafficRequest,
        gateway_server::Gateway,
    },
};
use minipod_routing::gateway_api::{ApiKind, GROUP, Source};
use tonic::{Request, Response, Status};

use self::traffic::ClusterTraffic;

/// The `Gateway` gRPC service.
pub struct GatewayApi {
    /// The write chain, which admits, validates and stores writes.
    pub chain: Arc<WriteChain>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
    /// The gateways' current routing table.
    pub tables: GatewayTables,
    /// The factor by which tests shorten the time limits of problem detection.
    pub problem_haste: u32,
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

        let unknown =
            || ApiError::invalid_field("kind", format!("{kind:?}, want Gateway, HTTPRoute, GRPCRoute or TLSRoute"));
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
        fn traffic(TrafficRequest) -> TrafficReport;
    }
}

/// Whether a user may read an object. For [`Kind::Custom`] the key is a formatted [`Source`].
fn may_read(chain: &WriteChain, user: &User, kind: Kind, key: &str) -> bool {
    let source = if kind == Kind::Custom { Source::parse(key) } else { None };
    let permission = match source {
        Some(Source { kind, namespace, name }) => {
            Permission { namespace, name, ..Permission::new("get", GROUP, kind.plural()) }
        }
        None => {
            let (namespace, name) = key.split_once('/').unwrap_or(("", key));
            let permission = Permission::new("get", kind.group(), kind.plural());
            Permission { namespace: namespace.to_owned(), name: name.to_owned(), ..permission }
        }
    };
    chain.access.check(user, &[permission]).is_ok()
}

/// Whether a request asks for the Ingress or route with this source, and its caller may read that object.
fn is_requested(facts: &ExplanationInputs, request: &TrafficRequest, source: &str) -> bool {
    let subject = explain::subject_of(source);
    let filters =
        [(&request.kind, &subject.kind), (&request.namespace, &subject.namespace), (&request.name, &subject.name)];
    let kind = if subject.kind == Kind::Ingress.name() { Kind::Ingress } else { Kind::Custom };

    filters.iter().all(|(wanted, actual)| wanted.is_empty() || wanted == actual) && (facts.may_read)(kind, source)
}

impl GatewayApi {
    /// Runs `work` on another thread, because it reads thousands of objects in a large cluster.
    async fn with_inputs<T: Send + 'static>(
        &self,
        user: &User,
        table: &Arc<GatewayTable>,
        work: impl FnOnce(&ExplanationInputs) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let chain = Arc::clone(&self.chain);
        let table = Arc::clone(table);
        let user = user.clone();
        let result = tokio::task::spawn_blocking(move || {
            work(&ExplanationInputs {
                view: &*chain.registry.cache,
                table: &table,
                now: minipod_clock::now().into(),
                may_read: &|kind, key| may_read(&chain, &user, kind, key),
            })
        });
        result.await.map_err(|error| Status::internal(error.to_string()))
    }

    async fn traffic(&self, request: Request<TrafficRequest>) -> Result<Response<TrafficReport>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        let kind = request.kind.as_str();
        if !["", Kind::Ingress.name()].contains(&kind) && !ApiKind::ROUTES.map(ApiKind::name).contains(&kind) {
            let message = format!("{kind:?}, want Ingress, HTTPRoute, GRPCRoute or TLSRoute");
            return Err(ApiError::invalid_field("kind", message).into());
        }

        let table = self.table().await?;
        let sources = self.with_inputs(&user, &table, move |facts| {
            facts.table.notes.keys().filter(|source| is_requested(facts, &request, source)).cloned().collect()
        });
        let sources: BTreeSet<String> = sources.await?;
        let nodes = nodes::with_gateway(&*self.chain.registry.cache, &table);
        drop(table);

        Ok(Response::new(ClusterTraffic::collect(&self.tunnels, nodes, &sources).await.into_report()))
    }

    async fn explain(&self, request: Request<ExplainRouteRequest>) -> Result<Response<RouteExplanation>, Status> {
        let user = Caller::of(&request).user;
        let ExplainRouteRequest { namespace, name, url, kind } = request.into_inner();
        if name.is_empty() == url.is_empty() {
            return Err(ApiError::invalid_request("name, url: want exactly one of them").into());
        }

        let table = self.table().await?;
        let source = self.api_object(&kind, &namespace, &name)?;
        let ingress = if name.is_empty() || source.is_some() { None } else { Some(self.ingress(&namespace, &name)?) };
        let trace = self.with_inputs(&user, &table, move |facts| {
            let (steps, source) = match (source, ingress) {
                (Some(source), _) => (explain::api_object(facts, &source), source.to_string()),
                (None, Some(ingress)) => (explain::ingress(facts, &IngressSummary::read(&ingress)), ingress.key()),
                (None, None) => return RequestUrl::parse(&url).map(|url| explain::url(facts, &url)),
            };
            Ok(RequestTrace { steps, rules: vec![MatchedRule { source, rule: None }], ..RequestTrace::default() })
        });
        let RequestTrace { mut steps, addresses, rules, objects } =
            trace.await?.map_err(|error| ApiError::invalid_request(error.to_string()))?;

        let sources: BTreeSet<String> = rules.iter().map(|rule| rule.source.clone()).collect();
        let nodes = nodes::with_gateway(&*self.chain.registry.cache, &table);
        let traffic = ClusterTraffic::collect(&self.tunnels, nodes, &sources).await;
        let haste = self.problem_haste;
        steps.extend(self.with_inputs(&user, &table, move |facts| traffic.steps(facts, &rules, haste)).await?);

        Ok(Response::new(RouteExplanation { steps, addresses, objects }))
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

        let nodes = nodes::with_gateway(cache, &table);
        drop(table);
        Ok(Response::new(access_log::collect(&self.tunnels, nodes, &source, cursors).await?))
    }
}
