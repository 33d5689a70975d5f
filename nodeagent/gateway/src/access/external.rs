//! External authentication, like nginx's `auth_request`: an auth server allows or denies each request based on its
//! headers.

use std::rc::Rc;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use minipod_routing::{route::ExternalAuth, traffic::FailureReason};

use crate::{
    message::{edits, hops, local_reply::LocalReply, variables::TemplateValues},
    report::stats::Stats,
    table::Backend,
    upstream::{
        exchange::{Exchange, Timeouts},
        pool::Pools,
    },
};

/// The subrequest to the auth server for one client request.
pub struct AuthRequest<'a> {
    /// The route's external authentication settings.
    pub auth: &'a ExternalAuth,
    /// The auth server.
    pub backend: Option<&'a Backend>,
    /// The request.
    pub values: TemplateValues<'a>,
    /// Its `Proxy-Authorization` header, which only the auth server receives.
    pub proxy_authorization: Option<HeaderValue>,
    /// The counters of the route.
    pub stats: &'a Stats,
}

impl AuthRequest<'_> {
    /// Sends the subrequest. If the request is allowed, copies the configured response headers into `head`. Returns the
    /// cookies that the auth server sets for the client.
    pub async fn authorize(self, pools: &Rc<Pools>, head: &mut Parts) -> Result<Vec<HeaderValue>, LocalReply> {
        let auth = self.auth;
        let names: Option<Vec<(HeaderName, &str)>> =
            identity_headers(auth).map(|(name, source)| Some((name.parse().ok()?, source))).collect();
        let names = names.ok_or_else(LocalReply::misconfigured)?;
        let method =
            auth.method.as_deref().map_or(Ok(Method::GET), str::parse).map_err(|_| LocalReply::misconfigured())?;

        // An auth server may have rules for paths, so it gets the normalized form.
        let normal = TemplateValues { uri: self.values.target.path_and_query(), ..self.values };
        let mut headers = headers(auth, &normal, head)?;
        headers.extend(self.proxy_authorization.map(|credentials| (header::PROXY_AUTHORIZATION, credentials)));

        let mut exchange = Exchange {
            pools,
            backend: self.backend,
            protocol: auth.protocol,
            client: self.values.sender.address,
            token: None,
            timeouts: Timeouts::new(pools.limits(), None, false),
            stats: self.stats,
            method: &method,
            path: normal.expand(&auth.path).try_into().map_err(|_| LocalReply::misconfigured())?,
            headers: &mut headers,
            upgrade: None,
            upload: None,
            interim: None,
        };
        let (response, _) = exchange.run().await.map_err(|_| failed())?;
        let (response_head, body) = response.into_parts();
        body.discard();

        let cookies = response_head.headers.get_all(header::SET_COOKIE).into_iter().cloned();
        if response_head.status.is_success() {
            remove_identity_headers(auth, &mut head.headers);
            for (name, source) in names {
                for value in response_head.headers.get_all(source) {
                    head.headers.append(&name, value.clone());
                }
            }
            return Ok(cookies.collect());
        }

        let reason = "the external authentication has refused the request";
        let mut local_reply = match (response_head.status, &auth.sign_in) {
            (StatusCode::UNAUTHORIZED, Some(page)) => {
                let parameter = auth.sign_in_parameter.as_deref().unwrap_or("rd");
                LocalReply::redirect(302, &self.values.sign_in_url(page, parameter), reason)
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => LocalReply::new(response_head.status, reason),
            _ => return Err(failed()),
        };

        let challenges = response_head.headers.get_all(header::WWW_AUTHENTICATE).into_iter().cloned();
        local_reply.headers.extend(challenges.map(|value| (header::WWW_AUTHENTICATE, value)));
        local_reply.headers.extend(cookies.map(|value| (header::SET_COOKIE, value)));
        Err(local_reply)
    }
}

/// The reply when the auth server neither allows nor denies a request.
fn failed() -> LocalReply {
    let reply = LocalReply::new(StatusCode::INTERNAL_SERVER_ERROR, "the external authentication has failed");
    LocalReply { failure: Some(FailureReason::AuthServerFailed), ..reply }
}

/// Whether the backend trusts a header with this name as coming from the auth server.
fn is_reserved(auth: &ExternalAuth, name: &str) -> bool {
    identity_headers(auth).any(|(reserved, _)| hops::is_same_name(reserved, name))
}

/// Each header for the backend, with its name in the auth server's response. An entry is `NAME` or `NAME=SOURCE`.
fn identity_headers(auth: &ExternalAuth) -> impl Iterator<Item = (&str, &str)> {
    auth.response_headers.iter().map(|entry| entry.split_once('=').unwrap_or((entry, entry)))
}

/// Removes the client's own values of the headers that the auth server sets.
pub fn remove_identity_headers(auth: &ExternalAuth, headers: &mut HeaderMap) {
    hops::remove_where(headers, |name| is_reserved(auth, name));
}

fn headers(auth: &ExternalAuth, values: &TemplateValues<'_>, head: &Parts) -> Result<HeaderMap, LocalReply> {
    let mut headers = head.headers.clone();
    // A client's credentials must reach the auth server, even if that replaces them for the backend.
    let is_identity_header = |name: &str| !matches!(name, "authorization" | "cookie") && is_reserved(auth, name);
    let is_original = |name: &str| name.replace('_', "-").starts_with("x-original-");
    hops::remove_where(&mut headers, |name| is_identity_header(name) || is_original(name) || name == "content-length");

    let uri = values.expand("$request_uri");
    for (name, text) in [
        ("host", values.expand(&auth.host)),
        ("x-auth-request-redirect", uri.clone()),
        ("x-original-url", values.url()),
        ("x-original-uri", uri.clone()),
        ("x-original-method", head.method.to_string()),
        // A trusted proxy may have forwarded another host, whose rules are weaker.
        ("x-forwarded-host", values.expand("$http_host")),
        ("x-forwarded-uri", uri),
        ("x-forwarded-method", head.method.to_string()),
    ] {
        headers.insert(name, text.try_into().map_err(|_| LocalReply::misconfigured())?);
    }

    edits::apply_with(values, &auth.request_headers, &mut headers)?;
    Ok(headers)
}
