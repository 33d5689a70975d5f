//! Proxies HTTP requests to pods, for the `proxy` subresource and for aggregated APIs (APIServices). A node's `proxy`
//! subresource serves its kubelet-compatible endpoints.

mod links;
mod node;
mod tls;
mod upgrade;

use std::sync::Arc;

use hyper::body::Incoming;
use minipod_apiserver_auth::Recheck;
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, response};
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_outbound::{
    aggregated::AggregatedServer,
    dial::{self, Connection},
};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tenant;
use minipod_apiserver_write::request::{Operation, WriteRequest};
use minipod_decisions::closed_apps;
use minipod_proto::{Kind, v1::Pod};
use tonic::{
    body::Body,
    codegen::http::{HeaderValue, Method, Response, StatusCode, Uri, Version, header},
};

use crate::{KubernetesApi, Request, until_refused, user};

impl KubernetesApi {
    pub(super) async fn proxy(&self, call: ResourceRequest, request: Request) -> Result<HttpResponse, HttpError> {
        let (scheme, name, port) = match call.name.split(':').collect::<Vec<_>>()[..] {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme @ ("" | "http" | "https"), name, port] => (scheme, name, port),
            _ => {
                return Err(HttpError::found("name", &call.name, "NAME, NAME:PORT, http:NAME:PORT or https:NAME:PORT"));
            }
        };

        let kind = call.kind().unwrap_or(Kind::Pod);
        let user = user(&request)?;
        let key = keys::object_key(kind, &call.namespace, name)?;
        let options = serde_json::json!({"apiVersion": "v1", "kind": format!("{kind}ProxyOptions"), "path": call.rest});
        let connect =
            WriteRequest::by_client(&user, Operation::Connect, kind).with_subresource(Subresource::Action("proxy"));
        self.chain.admit_action(&connect, &key, &options).await?;

        let target = self.chain.registry.get_by_key(kind, &key).await?;
        if let Some(node) = target.as_node() {
            return self.node_page(node, port, &call, request).await;
        }

        let prefix = request.uri().path().strip_suffix(&call.rest).unwrap_or_default().to_owned();
        let protocol = upgrade::wanted(&request);

        // The relative links of a page work only if its URL ends with a slash.
        if call.rest.is_empty() && protocol.is_none() && matches!(*request.method(), Method::GET | Method::HEAD) {
            let mut response = response::text(301, "");
            let location = HeaderValue::try_from(format!("{prefix}/{}", query_of(&request)));
            response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
            return Ok(response);
        }

        let (pod, port) = match Pod::try_from(target) {
            Ok(pod) => (Box::new(pod), port.to_owned()),
            Err(_) => self.outbound.pod_of_service(&call.namespace, name, port).await.map_err(ApiError::from)?,
        };
        if let Some(refusal) = closed_apps::entry_refusal(&pod, &*self.chain.registry.cache) {
            return Err(ApiError::Precondition(refusal).into());
        }

        let connection = self.outbound.to_pod(Tenant::user(&user), &pod, &port).await?;
        let path = format!("/{}", call.rest.strip_prefix('/').unwrap_or_default());
        let own_path = HeaderValue::try_from(request.uri().path());
        let mut request = for_pod(request, &path)?;
        request.headers_mut().extend(own_path.map(|path| (header::HeaderName::from_static("x-forwarded-uri"), path)));
        request.headers_mut().insert(header::HOST, HeaderValue::from_static(links::HOST));

        let of_agent = Arc::clone(&connection.failure);
        let unreachable = |why: String| {
            let why = of_agent.get().unwrap_or(&why);
            let message =
                format!("{kind} {key} does not respond: {why}; check that its program runs and has this port");
            HttpError::new(503, "ServiceUnavailable", message)
        };
        let connection: Box<dyn Connection> = match scheme {
            "https" => Box::new(tls::connect(connection).await.map_err(unreachable)?),
            _ => Box::new(connection),
        };

        if let Some(protocol) = protocol {
            let refused = until_refused(&request);
            let switch = |request| async move {
                upgrade::forward(connection, request, protocol, refused)
                    .await
                    .map_err(|error| unreachable(error.to_string()))
            };
            return while_allowed(request, switch).await;
        }

        let is_head = request.method() == Method::HEAD;
        let send = |request| async move {
            dial::send(connection, request).await.map_err(|error| unreachable(error.to_string()))
        };
        links::rewrite(while_allowed(request, send).await?, &prefix, is_head).await
    }

    /// The aggregated API server that a request is for, if any.
    pub(super) fn aggregated_server_of(&self, request: &Request) -> Option<AggregatedServer> {
        let path = request.uri().path();
        let mut parts = path.strip_prefix("/openapi/v3").unwrap_or(path).strip_prefix("/apis/")?.splitn(3, '/');
        let group = parts.next()?;
        let version = parts.next()?;
        let rest = parts.next().unwrap_or_default();

        // Every user may read non-resource paths, so of those, only discovery may reach the aggregated server.
        let is_checked = request.extensions().get::<ResourceRequest>().is_some()
            || (rest.is_empty() && request.method() == Method::GET);

        // The server might resolve `..`, and reach objects other than those that the auth middleware has allowed.
        let has_dots =
            || rest.split('/').any(|part| matches!(&*part.to_ascii_lowercase().replace("%2e", "."), "." | ".."));
        self.outbound.server_of(group, version).filter(|_| is_checked && !has_dots())
    }

    pub(super) async fn aggregate(
        &self,
        server: AggregatedServer,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let user = user(&request)?;
        let path = request.uri().path().to_owned();
        let send = |request| async move {
            self.outbound.forward(&server, &user, request).await.map_err(|why| {
                let message = format!("the server of {} does not respond: {why}", server.api_version);
                HttpError::new(503, "ServiceUnavailable", message)
            })
        };
        while_allowed(for_pod(request, &path)?, send).await
    }
}

/// Forwards a request with `send`. If the caller loses authorization, the request is cancelled and both bodies are
/// aborted.
async fn while_allowed<F>(mut request: Request, send: impl FnOnce(Request) -> F) -> Result<HttpResponse, HttpError>
where
    F: Future<Output = Result<Response<Incoming>, HttpError>>,
{
    let Some(recheck) = request.extensions_mut().remove::<Recheck>() else {
        return Ok(for_client(send(request).await?).map(Body::new));
    };
    // Dropping the first arm closes the connection to the pod.
    let response = tokio::select! {
        response = send(request.map(|body| recheck.wrap_body(body))) => response?,
        refusal = recheck.clone().until_refused() => return Err(refusal.into()),
    };
    Ok(for_client(response).map(|body| recheck.wrap_body(Body::new(body))))
}

/// The request to send to a pod: HTTP/1.1, with this path, and without the caller's credentials.
fn for_pod(mut request: Request, path: &str) -> Result<Request, HttpError> {
    let query = query_of(&request);
    let uri = Uri::builder().path_and_query(format!("{path}{query}")).build();
    *request.uri_mut() = uri.map_err(|error| HttpError::found("path", path, error))?;
    *request.version_mut() = Version::HTTP_11;
    dial::keep_headers(request.headers_mut(), |name| name != "authorization" && !name.starts_with("impersonate-"));
    Ok(request)
}

/// The request's query string, including the `?`; empty if there is none.
fn query_of(request: &Request) -> String {
    request.uri().query().map(|query| format!("?{query}")).unwrap_or_default()
}

fn for_client(mut response: Response<Incoming>) -> Response<Incoming> {
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        dial::keep_headers(response.headers_mut(), |_| true);
    }
    // In a browser, a page served by the pod must not be able to act with the user's credentials at the API server.
    let policy = HeaderValue::from_static("sandbox allow-scripts allow-forms");
    response.headers_mut().append(header::CONTENT_SECURITY_POLICY, policy);
    response
}
