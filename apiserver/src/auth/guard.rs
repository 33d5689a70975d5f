//! The guard of the API: finds out who makes a request, and refuses what the caller may not do. Every request passes it
//! before a service sees it.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::SystemTime,
};

use futures_util::future::BoxFuture;
use minipod_identity::{
    User,
    rbac::{Decision, Request as Question},
};
use tonic::{
    Status,
    body::Body,
    codegen::{Service, http},
};
use tower::Layer;

use super::{
    Access,
    body::first_message,
    caller::{Caller, Login, Peer},
    plain_http,
    table::{Needs, Right, needs},
};

/// Puts the guard before all services.
#[derive(Clone)]
pub struct GuardLayer(Arc<Access>);

impl GuardLayer {
    /// A guard that decides by `access`.
    #[must_use]
    pub fn new(access: Arc<Access>) -> GuardLayer {
        GuardLayer(access)
    }
}

impl<S> Layer<S> for GuardLayer {
    type Service = Guard<S>;

    fn layer(&self, inner: S) -> Guard<S> {
        Guard { access: Arc::clone(&self.0), inner }
    }
}

/// A service behind the guard.
#[derive(Clone)]
pub struct Guard<S> {
    access: Arc<Access>,
    inner: S,
}

impl<S> Service<http::Request<Body>> for Guard<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        // The service that was polled must take this request, so the clone stays here.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let is_grpc = is_grpc(&request);
        if !is_grpc && let Some(answer) = plain_http::public(request.uri().path(), self.access.trouble()) {
            return Box::pin(std::future::ready(Ok(answer)));
        }
        let peer = request.extensions().get::<Peer>().cloned();
        if let Some(Peer { address, login: Login::Root }) = peer {
            request.extensions_mut().insert(Caller::root(address));
            return Box::pin(inner.call(request));
        }
        let access = Arc::clone(&self.access);
        Box::pin(async move {
            match admit(&access, peer, request).await {
                Ok(request) => {
                    let pki = if is_grpc { None } else { access.pki.get() };
                    match plain_http::with_login(request.uri().path(), pki.as_ref().map(|pki| &pki.tokens)) {
                        Some(answer) => Ok(answer),
                        None => inner.call(request).await,
                    }
                }
                Err(status) if is_grpc => Ok(status.into_http()),
                Err(status) => Ok(plain_http::error(&status)),
            }
        })
    }
}

fn is_grpc(request: &http::Request<Body>) -> bool {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Checks a request. Returns it with its [`Caller`] if the caller may make it.
async fn admit(
    access: &Access,
    peer: Option<Peer>,
    request: http::Request<Body>,
) -> Result<http::Request<Body>, Status> {
    let peer = peer.ok_or_else(|| Status::unauthenticated("the connection has no login"))?;
    let needed = needs(request.uri().path());
    let bearer = request.headers().get(http::header::AUTHORIZATION).map(http::HeaderValue::as_bytes);
    let user = match needed {
        Some(Needs::Nothing | Needs::ApiServer) if !matches!(peer.login, Login::Refused(_)) => User::anonymous(),
        _ => identify(access, &peer.login, bearer, SystemTime::now()).await?,
    };
    let caller = Caller { user: Arc::new(user), address: peer.address };
    let request = match needed {
        None if caller.is_master() => request,
        None => return Err(denied(&caller.user, "call", request.uri().path())),
        Some(Needs::Login | Needs::Nothing | Needs::ApiServer) => request,
        Some(_) if caller.is_master() => request,
        Some(Needs::AnyNode) if caller.user.node_name().is_some() => request,
        Some(Needs::AnyNode) => return Err(denied(&caller.user, "serve a request to a node:", "it is no node")),
        Some(needed) => {
            let (head, body) = request.into_parts();
            let (message, body) = first_message(body).await?;
            let invalid = |error| Status::invalid_argument(format!("the message cannot be decoded: {error}"));
            match needed {
                Needs::Node(read) => caller.check_node(&read(&message).map_err(invalid)?)?,
                Needs::Rights(read) => access.check(&caller.user, &read(&message).map_err(invalid)?)?,
                Needs::Nothing | Needs::Login | Needs::AnyNode | Needs::ApiServer => {}
            }
            http::Request::from_parts(head, body)
        }
    };
    let mut request = request;
    request.extensions_mut().insert(caller);
    Ok(request)
}

/// Finds the user by the connection's certificate, or else by the request's bearer token.
async fn identify(access: &Access, login: &Login, bearer: Option<&[u8]>, now: SystemTime) -> Result<User, Status> {
    match login {
        // The guard lets these requests through without a check.
        Login::Root => Ok(Caller::root(None).user.as_ref().clone()),
        Login::Refused(why) => Err(Status::unauthenticated(why.as_ref())),
        Login::Certificate(certificate) if certificate.not_after < now => {
            Err(Status::unauthenticated("the client's certificate has expired"))
        }
        Login::Certificate(certificate) => access.check_revoked(certificate).map(|()| certificate.user.clone()),
        Login::None => match bearer {
            Some(header) => access.user_of_token(header).await,
            None => Err(Status::unauthenticated(
                "a login is needed: a client certificate or a token; `minictl --kubeconfig FILE` uses those of a file",
            )),
        },
    }
}

fn denied(user: &User, verb: &str, what: &str) -> Status {
    Status::permission_denied(format!("user {:?} cannot {verb} {what}", user.name))
}

impl Access {
    /// Checks that a user has all these rights.
    ///
    /// # Errors
    /// PERMISSION_DENIED for the first right that is missing, with a role that has it.
    pub fn check(&self, user: &User, rights: &[Right]) -> Result<(), Status> {
        let policy = self.policy();
        for right in rights {
            let question = Question {
                user,
                verb: right.verb,
                group: &right.group,
                resource: &right.resource,
                subresource: right.subresource,
                namespace: &right.namespace,
                name: &right.name,
            };
            if let Decision::Denied { reason } = policy.authorize(&question) {
                return Err(Status::permission_denied(reason));
            }
        }
        Ok(())
    }
}
