//! The API server's auth middleware, which every request passes before it reaches a service. It authenticates and
//! authorizes the caller, writes the audit log and request metrics, and adds warnings to the response.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use futures_util::{TryFutureExt, future::BoxFuture};
use minipod_apiserver_http::{HttpError, ResourceRequest, notes};
use minipod_component_base::metrics::Registry;
use minipod_identity::WARNING;
use tonic::{
    body::Body,
    codegen::{
        Service,
        http::{HeaderMap, HeaderValue, Method, Request, Response},
    },
};
use tower::Layer;

use crate::{
    AccessControl, Caller,
    audit::AuditLog,
    body::is_grpc,
    check::AuthCheck,
    permissions::requirement_of,
    public_endpoints,
    request_metrics::RequestMetrics,
    reviews::Review,
    shares::{RequestLimits, Shares},
};

/// Maximum number of warnings in one response. They are sent as headers, and some clients accept only 8 KiB of headers.
const MAX_WARNINGS: usize = 4;
/// Maximum length of each warning.
const MAX_WARNING_CHARS: usize = 1_500;

/// A tower layer that puts the auth middleware in front of all services.
#[derive(Clone)]
pub struct AuthLayer(Arc<Shared>);

struct Shared {
    access: Arc<AccessControl>,
    audit: Option<Arc<AuditLog>>,
    metrics: RequestMetrics,
    shares: Shares,
}

impl AuthLayer {
    /// Creates the layer.
    #[must_use]
    pub fn new(
        access: Arc<AccessControl>,
        audit: Option<AuditLog>,
        metrics: Arc<Registry>,
        limits: RequestLimits,
    ) -> AuthLayer {
        let metrics = RequestMetrics::new(metrics);
        AuthLayer(Arc::new(Shared { access, audit: audit.map(Arc::new), metrics, shares: Shares::new(limits) }))
    }
}

impl<S> Layer<S> for AuthLayer {
    type Service = AuthMiddleware<S>;

    fn layer(&self, inner: S) -> AuthMiddleware<S> {
        AuthMiddleware { shared: Arc::clone(&self.0), inner }
    }
}

/// A service wrapped in the auth middleware.
#[derive(Clone)]
pub struct AuthMiddleware<S> {
    shared: Arc<Shared>,
    inner: S,
}

impl<S> Service<Request<Body>> for AuthMiddleware<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Only the instance on which `poll_ready` was called is ready. So it handles the request, and its clone stays
        // in `self`.
        let clone = self.clone();
        let is_head = request.method() == Method::HEAD;
        let response = std::mem::replace(self, clone).handle(request);
        // Over HTTP/2, hyper would send the body of a HEAD response, which clients treat as a protocol error.
        Box::pin(response.map_ok(move |response| if is_head { response.map(|_| Body::empty()) } else { response }))
    }
}

impl<S> AuthMiddleware<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Send + 'static,
    S::Future: Send,
{
    async fn handle(self, request: Request<Body>) -> Result<Response<Body>, Infallible> {
        let AuthMiddleware { shared, mut inner } = self;
        let begun = Instant::now();
        let (mut head, mut body) = request.into_parts();
        let is_grpc = is_grpc(&head.headers);
        if !is_grpc && let Some(refusal) = public_endpoints::reject_invalid_timeout(&head.method, &head.uri) {
            return Ok(shared.metrics.observe(&head, None, begun).finish(refusal));
        }
        if !is_grpc && let Some(response) = public_endpoints::public(&head.uri, shared.access.cache.unhealthy_reason())
        {
            let response = Box::pin(shared.access.reject_version_request(&head)).await.unwrap_or(response);
            return Ok(shared.metrics.observe(&head, None, begun).finish(response));
        }

        let mut admission = AuthCheck { is_audited: shared.audit.is_some(), ..AuthCheck::default() };
        let admitted = admission.check((&shared.access, &shared.shares), &head, &mut body).await;
        if let Err(refusal) = &admitted
            && head.uri.path() == "/minipod.v1.Nodes/Register"
        {
            shared.access.note_refusal(head.extensions.get(), refusal);
        }

        let recheck = admitted.as_ref().ok().and_then(|caller| admission.recheck(&shared.access, &head, caller));
        let call = admission.call.take();
        let mut share = Ok(admission.shared.take());

        // The checks do not parse the URL of a review, such as a TokenReview.
        let parsed = (call.is_none() && !is_grpc && admitted.is_ok())
            .then(|| ResourceRequest::parse(&head.method, &head.uri).map(Box::new))
            .flatten();
        let mut observation = shared.metrics.observe(&head, call.as_ref().or(parsed.as_deref()), begun);
        let record = shared.audit.as_ref().and_then(|log| log.begin(&head, admission, admitted.as_ref().err()));
        if let (Ok(caller), Some(call)) = (&admitted, &call) {
            share =
                shared.shares.begin_http(&caller.user, (call, &shared.access.cache), &head.headers, &mut body).await;
        }

        let response = match admitted {
            Err(status) if is_grpc => status.into_http(),
            Err(status) => match &call {
                Some(call) => HttpError::from(status).with_object(call.group(), &call.resource, &call.name).respond(),
                None => HttpError::from(status).respond(),
            },
            Ok(_) if let Err(refusal) = &share => refuse_share(refusal),
            // Boxed, because this future is large and rarely needed.
            Ok(caller) if !is_grpc && requirement_of(head.uri.path()).is_some() => {
                Box::pin(serve_auth_endpoint(&shared.access, &caller, Request::from_parts(head, body))).await
            }
            Ok(caller) => {
                head.extensions.insert(caller);
                if let Some(call) = call {
                    head.extensions.insert(call);
                }

                // A long-running gRPC call is terminated here, by wrapping its bodies. Long-running calls of
                // Kubernetes' HTTP API use other protocols, so their handlers get the `Recheck` and terminate the calls
                // themselves.
                let (recheck, passed_on) = if is_grpc { (recheck, None) } else { (None, recheck) };
                if let Some(recheck) = passed_on {
                    head.extensions.insert(recheck);
                }
                if let Some(recheck) = &recheck {
                    body = recheck.wrap_body(body);
                }

                let details = record.as_ref().map(|record| record.details.clone());
                let request = Request::from_parts(head, body);
                let handler = async move { notes::collect(details, inner.call(request)).await };
                let share = share.ok().flatten();
                let (Ok(mut response), notes) = shared.shares.run(share.as_ref(), handler).await;
                if let Some(share) = share {
                    response = response.map(|body| shared.shares.respond(share, body));
                }
                if let Some(recheck) = &recheck {
                    response = response.map(|body| recheck.wrap_grpc_response(body));
                }

                observation.webhook_time = notes.webhook_time;
                add_warnings(response.headers_mut(), notes.warnings, is_grpc);
                response
            }
        };
        let response = observation.finish(response);
        Ok(match record {
            Some(record) => record.follow(response, is_grpc),
            None => response,
        })
    }
}

/// Kubernetes' clients repeat a request that was refused with `Retry-After`.
fn refuse_share(refusal: &HttpError) -> Response<Body> {
    let mut response = refusal.respond();
    if refusal.code == 429 {
        response.headers_mut().insert("retry-after", HeaderValue::from_static("1"));
    }
    response
}

/// Handles an authorized HTTP request that the middleware serves itself: a review, or a request for the token issuer's
/// discovery document or public keys.
async fn serve_auth_endpoint(access: &AccessControl, caller: &Caller, request: Request<Body>) -> Response<Body> {
    let path = request.uri().path();
    if let Some(review) = Review::at(path) {
        return review.respond(access, (&caller.user, ""), request).await.unwrap_or_else(|failure| failure.respond());
    }
    let response = public_endpoints::token_discovery(path, access.pki.get().as_ref().map(|pki| &pki.tokens));
    response.unwrap_or_else(|| HttpError::path_not_found(path).respond())
}

fn add_warnings(headers: &mut HeaderMap, mut warnings: Vec<String>, is_grpc: bool) {
    warnings.sort_unstable();
    warnings.dedup();
    for warning in warnings.iter().take(MAX_WARNINGS) {
        let text: String =
            warning.chars().take(MAX_WARNING_CHARS).map(|c| if c.is_ascii_graphic() { c } else { ' ' }).collect();
        // Kubernetes clients print the text of a standard `Warning` header with code 299.
        let quoted = || format!("299 - \"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let (name, text) = if is_grpc { (WARNING, text.clone()) } else { ("warning", quoted()) };
        if let Ok(value) = HeaderValue::try_from(text) {
            headers.append(name, value);
        }
    }
}
