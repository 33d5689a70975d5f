//! The aggregation layer: forwards requests to the extension API servers that APIServices register. Such a server runs
//! in a pod, and adds an API group to the cluster.
//!
//! The API server authenticates and authorizes the caller. It identifies the caller in headers, and presents the [front
//! proxy](minipod_identity::front_proxy) certificate so that the extension server trusts them.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard, PoisonError},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Body as _, Incoming};
use minipod_api_types::{APIService, APIServiceSpec, ServiceReference};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tenant;
use minipod_identity::{User, tls::Trust, user::MASTERS};
use minipod_proto::Kind;
use serde_json::Value as Json;
use tonic::{
    body::Body,
    codegen::http::{HeaderValue, Request, Response, header},
};

use crate::{CallError, Outbound, dial, pool::Outgoing};

/// The header with the caller's name.
pub const USER_HEADER: &str = "x-remote-user";
/// The header with one of the caller's groups.
pub const GROUP_HEADER: &str = "x-remote-group";
/// The prefix of headers with extra attributes about the caller. minipod sends none.
pub const EXTRA_HEADERS: &str = "x-remote-extra-";
/// The user that the API server acts as for discovery requests, as in Kubernetes.
const AGGREGATOR: &str = "system:kube-aggregator";

/// The extension API server behind an APIService.
#[derive(Debug)]
pub struct AggregatedServer {
    /// The API group and version that it serves, such as `custom.metrics.k8s.io/v1beta2`.
    pub api_version: String,
    service: ServiceReference,
    trust: Trust,
}

impl AggregatedServer {
    /// `None` if the APIService specifies no Service, or if its group is one that minipod serves itself.
    #[must_use]
    pub fn of(spec: &APIServiceSpec) -> Option<AggregatedServer> {
        Some(AggregatedServer {
            api_version: format!("{}/{}", spec.group, spec.version),
            service: spec.service.clone().filter(|_| Kind::is_custom_group(&spec.group))?,
            trust: if spec.insecure_skip_tls_verify { Trust::Everybody } else { dial::trust(&spec.ca_bundle) },
        })
    }
}

/// The resources that an [`AggregatedServer`] listed in the last availability check.
#[derive(Debug, Clone, PartialEq)]
pub struct ServedResources {
    /// The field `resources` of its APIResourceList.
    pub resources: Vec<Json>,
    /// Whether it has an OpenAPI 3 document.
    pub has_schemas: bool,
}

/// The resources of the servers that respond, by API group and version.
pub type ResourcesByVersion = BTreeMap<String, Arc<ServedResources>>;

/// The API version and the resources of each server that responds, by the name of its APIService.
pub(crate) type AvailableServers = BTreeMap<String, (String, Arc<ServedResources>)>;

impl Outbound {
    /// The server for an API group and version, if an APIService registers one.
    pub fn server_of(&self, group: &str, version: &str) -> Option<AggregatedServer> {
        let entry = self.registry.cache.get(Kind::APIService, &format!("{version}.{group}"))?;
        AggregatedServer::of(&entry.typed::<APIService>()?.spec)
    }

    fn available(&self) -> MutexGuard<'_, AvailableServers> {
        self.available.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The resources to include in discovery.
    pub fn served_resources(&self) -> ResourcesByVersion {
        self.available().values().cloned().collect()
    }

    /// Records the API version and the resources that a check has found; `None` if the server does not respond.
    pub fn set_resources(&self, api_service: &str, found: Option<(String, ServedResources)>) {
        match found {
            Some((version, resources)) => self.available().insert(api_service.to_owned(), (version, resources.into())),
            None => self.available().remove(api_service),
        };
    }

    /// Fetches a server's resource list.
    ///
    /// # Errors
    /// When it cannot be reached, or its response is not a list of resources.
    pub async fn fetch_resources(&self, server: &AggregatedServer) -> Result<ServedResources, CallError> {
        let user = User::new(AGGREGATOR, [MASTERS.to_owned()]);
        let get = async |path: &str| {
            let request = Request::get(path).body(Body::empty())?;
            dial::read_json(path, self.forward(server, &user, request).await?).await
        };
        let path = format!("/apis/{}", server.api_version);
        let resources = get(&path).await?["resources"].as_array().cloned().unwrap_or_default();
        let has_schemas = get("/openapi/v3").await.is_ok_and(|index| index["paths"][&path[1..]].is_object());
        Ok(ServedResources { resources, has_schemas })
    }

    /// Forwards a user's request to a server.
    ///
    /// # Errors
    /// When the server cannot be reached, or its certificate is invalid.
    pub fn forward<'a>(
        &'a self,
        server: &'a AggregatedServer,
        user: &'a User,
        mut request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Incoming>, CallError>> {
        Box::pin(async move {
            let AggregatedServer { service, trust, .. } = server;
            let host = format!("{}.{}.svc", service.name, service.namespace);
            let headers = request.headers_mut();

            // The caller must not be able to choose these headers.
            dial::keep_headers(headers, |name| !name.starts_with("x-remote-"));
            let value = |text: &str| HeaderValue::try_from(text).map_err(|_| CallError::Header(text.to_owned()));
            headers.insert(header::HOST, value(&host)?);
            headers.insert(USER_HEADER, value(&user.name)?);
            for group in &user.groups {
                headers.append(GROUP_HEADER, value(group)?);
            }

            let lacks_ca = || ApiError::Unavailable("this API server does not have the cluster's CA yet".into());
            let own = self.pki.get().ok_or_else(lacks_ca)?.front_proxy(minipod_clock::now()).map_err(ApiError::from)?;
            let request = if request.method().is_safe() && request.body().is_end_stream() {
                Outgoing::Repeatable(request.map(|_| Bytes::new()))
            } else {
                Outgoing::Once(request)
            };
            let tls = dial::TlsSettings { host: &host, trust, own: Some(own) };
            self.send_to_service(Tenant::user(user), service, tls, request).await
        })
    }
}
