//! External authentication: another backend decides about the head of each request.

use std::rc::Rc;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use minipod_routing::route::ExternalAuth;

use crate::{
    back::{
        exchange::{Exchange, Times},
        pool::Pools,
    },
    message::{edits, hops, refusal::Refusal, variables::Values},
    report::stats::Stats,
    table::Backend,
};

/// The question about one request.
pub struct Question<'a> {
    /// The guard.
    pub auth: &'a ExternalAuth,
    /// The guard's backend.
    pub backend: Option<&'a Backend>,
    /// The request.
    pub values: Values<'a>,
    /// Its header `Proxy-Authorization`, which only the login server gets.
    pub proxy_login: Option<HeaderValue>,
    /// The counters of the route.
    pub stats: &'a Stats,
}

impl Question<'_> {
    /// Asks. If the request may pass, `head` gets the headers of the answer that the guard names. The result has the
    /// cookies that the answer sets, which are for the client.
    pub async fn ask(self, pools: &Rc<Pools>, head: &mut Parts) -> Result<Vec<HeaderValue>, Refusal> {
        let auth = self.auth;
        let names: Option<Vec<(HeaderName, &str)>> =
            claims(auth).map(|(name, source)| Some((name.parse().ok()?, source))).collect();
        let names = names.ok_or_else(Refusal::misconfigured)?;
        let method =
            auth.method.as_deref().map_or(Ok(Method::GET), str::parse).map_err(|_| Refusal::misconfigured())?;

        // A login server may have rules for paths, so it gets the normal form.
        let normal = Values { uri: self.values.target.path_and_query(), ..self.values };
        let failed = || Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "the external authentication has failed");
        let mut headers = headers(auth, &normal, head)?;
        headers.extend(self.proxy_login.map(|login| (header::PROXY_AUTHORIZATION, login)));

        let mut exchange = Exchange {
            pools,
            backend: self.backend,
            protocol: auth.protocol,
            token: None,
            times: Times::new(pools.limits(), None, false),
            stats: self.stats,
            method: &method,
            path: normal.expand(&auth.path).try_into().map_err(|_| Refusal::misconfigured())?,
            headers: &mut headers,
            upgrade: None,
            upload: None,
            interim: None,
        };
        let (response, _) = exchange.run().await.map_err(|_| failed())?;
        let (answer, body) = response.into_parts();
        body.discard();

        let cookies = answer.headers.get_all(header::SET_COOKIE).into_iter().cloned();
        if answer.status.is_success() {
            remove_claims(auth, &mut head.headers);
            for (name, source) in names {
                for value in answer.headers.get_all(source) {
                    head.headers.append(&name, value.clone());
                }
            }
            return Ok(cookies.collect());
        }

        let reason = "the external authentication has refused the request";
        let mut refusal = match (answer.status, &auth.sign_in) {
            (StatusCode::UNAUTHORIZED, Some(page)) => {
                let parameter = auth.sign_in_parameter.as_deref().unwrap_or("rd");
                Refusal::redirect(302, &self.values.sign_in_url(page, parameter), reason)
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Refusal::new(answer.status, reason),
            _ => return Err(failed()),
        };

        let challenges = answer.headers.get_all(header::WWW_AUTHENTICATE).into_iter().cloned();
        refusal.headers.extend(challenges.map(|value| (header::WWW_AUTHENTICATE, value)));
        refusal.headers.extend(cookies.map(|value| (header::SET_COOKIE, value)));
        Err(refusal)
    }
}

/// Whether the backend takes a header of this name for the word of the login server.
fn is_reserved(auth: &ExternalAuth, name: &str) -> bool {
    claims(auth).any(|(reserved, _)| hops::is_same_name(reserved, name))
}

/// Each header for the backend, with its name in the login server's answer. An entry is `NAME` or `NAME=SOURCE`.
fn claims(auth: &ExternalAuth) -> impl Iterator<Item = (&str, &str)> {
    auth.response_headers.iter().map(|entry| entry.split_once('=').unwrap_or((entry, entry)))
}

/// Removes the client's own values of the headers that the login server sets.
pub fn remove_claims(auth: &ExternalAuth, headers: &mut HeaderMap) {
    hops::remove_where(headers, |name| is_reserved(auth, name));
}

fn headers(auth: &ExternalAuth, values: &Values<'_>, head: &Parts) -> Result<HeaderMap, Refusal> {
    let mut headers = head.headers.clone();
    // A client's credentials must reach the login server, even if that replaces them for the backend.
    let is_claim = |name: &str| !matches!(name, "authorization" | "cookie") && is_reserved(auth, name);
    let is_original = |name: &str| name.replace('_', "-").starts_with("x-original-");
    hops::remove_where(&mut headers, |name| is_claim(name) || is_original(name) || name == "content-length");

    let uri = values.expand("$request_uri");
    for (name, text) in [
        ("host", values.expand(&auth.host)),
        ("x-auth-request-redirect", uri.clone()),
        ("x-original-url", values.url()),
        ("x-original-uri", uri.clone()),
        ("x-original-method", head.method.to_string()),
        // A trusted proxy may have passed on another host, whose rules are weaker.
        ("x-forwarded-host", values.expand("$http_host")),
        ("x-forwarded-uri", uri),
        ("x-forwarded-method", head.method.to_string()),
    ] {
        headers.insert(name, text.try_into().map_err(|_| Refusal::misconfigured())?);
    }

    edits::apply_with(values, &auth.request_headers, &mut headers)?;
    Ok(headers)
}
