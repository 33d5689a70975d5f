//! The fake API server's part of Kubernetes' HTTP API: it lists the objects of built-in kinds, on one page.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::Shared;

/// Serves the paths below `/api` for the core group, or else those below `/apis`.
#[derive(Debug, Clone)]
pub(super) struct HttpLists<const IS_CORE: bool>(pub(super) Shared);

impl<const IS_CORE: bool> NamedService for HttpLists<IS_CORE> {
    const NAME: &'static str = if IS_CORE { "api" } else { "apis" };
}

impl<const IS_CORE: bool> Service<http::Request<Body>> for HttpLists<IS_CORE> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (status, json) = match parse_path(request.uri().path()) {
            Some((kind, namespace)) if request.method() == http::Method::GET => self.list(kind, namespace),
            _ => (http::StatusCode::NOT_FOUND, json!({"message": "the fake lacks this resource"})),
        };

        let mut response = http::Response::new(Body::new(json.to_string()));
        *response.status_mut() = status;
        ready(Ok(response))
    }
}

impl<const IS_CORE: bool> HttpLists<IS_CORE> {
    fn list(&self, kind: Kind, namespace: &str) -> (http::StatusCode, Value) {
        let state = self.0.lock();
        if state.own_namespace.as_ref().is_some_and(|own| own != namespace) {
            return (http::StatusCode::FORBIDDEN, json!({"message": "the user may read only one namespace"}));
        }

        let items: Vec<Value> = state
            .objects
            .values()
            .filter(|object| object.kind_of() == Some(kind))
            .filter(|object| namespace.is_empty() || object.meta().namespace == namespace)
            .map(Object::to_json)
            .collect();
        (http::StatusCode::OK, json!({"items": items}))
    }
}

/// The kind and the namespace of a list, such as `/api/v1/namespaces/shop/pods/`.
fn parse_path(path: &str) -> Option<(Kind, &str)> {
    let (prefix, plural) = path.trim_end_matches('/').rsplit_once('/')?;
    let (prefix, namespace) = prefix.split_once("/namespaces/").unwrap_or((prefix, ""));
    let kind = Kind::ALL.into_iter().find(|kind| kind.plural() == plural && prefix.ends_with(kind.api_version()))?;

    Some((kind, namespace))
}
