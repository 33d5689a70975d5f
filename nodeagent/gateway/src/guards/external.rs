//! External authentication: another backend decides about the head of each request.

use std::rc::Rc;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use minipod_routing::route::ExternalAuth;

use crate::{
    back::{
        exchange::{Exchange, Times},
        pool::Pools,
    },
    message::{hops, refusal::Refusal, target::Target},
    report::stats::Stats,
    table::Backend,
};

/// The question about one request.
pub struct Question<'a> {
    /// The guard.
    pub auth: &'a ExternalAuth,
    /// The guard's backend.
    pub backend: Option<&'a Backend>,
    /// The request's host and path.
    pub target: &'a Target,
    /// Whether the client has used HTTPS.
    pub is_https: bool,
    /// The counters of the route.
    pub stats: &'a Stats,
}

impl Question<'_> {
    /// Asks. If the request may pass, `head` gets the headers of the answer that the guard names. The result has the
    /// cookies that the answer sets, which are for the client.
    pub async fn ask(self, pools: &Rc<Pools>, head: &mut Parts) -> Result<Vec<HeaderValue>, Refusal> {
        let auth = self.auth;
        let names: Result<Vec<HeaderName>, _> = auth.response_headers.iter().map(|name| name.parse()).collect();
        let names = names.map_err(|_| Refusal::misconfigured())?;
        let dashed: Vec<String> = names.iter().map(|name| name.as_str().replace('_', "-")).collect();
        let is_reserved = |name: &str| dashed.contains(&name.replace('_', "-"));

        let failed = || Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "the external authentication has failed");
        let mut exchange = Exchange {
            pools,
            backend: self.backend,
            protocol: auth.protocol,
            token: None,
            times: Times::new(pools.limits(), None, false),
            stats: self.stats,
            method: &Method::GET,
            path: self.target.expand(&auth.path, self.is_https).try_into().map_err(|_| Refusal::misconfigured())?,
            // A client's `Authorization` must reach the guard, even if the guard replaces it for the backend.
            headers: &mut self.headers(head, |name| name != "authorization" && is_reserved(name))?,
            upgrade: None,
            upload: None,
        };
        let (response, _) = exchange.run().await.map_err(|_| failed())?;
        let (answer, body) = response.into_parts();
        body.discard();
        let cookies = answer.headers.get_all(header::SET_COOKIE).into_iter().cloned();
        if answer.status.is_success() {
            hops::remove_where(&mut head.headers, is_reserved);
            for name in names {
                for value in answer.headers.get_all(&name) {
                    head.headers.append(&name, value.clone());
                }
            }
            return Ok(cookies.collect());
        }
        let reason = "the external authentication has refused the request";
        let mut refusal = match (answer.status, &auth.sign_in) {
            (StatusCode::UNAUTHORIZED, Some(page)) => {
                Refusal::redirect(302, &self.target.sign_in_url(page, self.is_https), reason)
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Refusal::new(answer.status, reason),
            _ => return Err(failed()),
        };
        let challenges = answer.headers.get_all(header::WWW_AUTHENTICATE).into_iter().cloned();
        refusal.headers.extend(challenges.map(|value| (header::WWW_AUTHENTICATE, value)));
        refusal.headers.extend(cookies.map(|value| (header::SET_COOKIE, value)));
        Err(refusal)
    }

    fn headers(&self, head: &Parts, is_reserved: impl Fn(&str) -> bool) -> Result<HeaderMap, Refusal> {
        let mut headers = head.headers.clone();
        let is_original = |name: &str| name.replace('_', "-").starts_with("x-original-");
        hops::remove_where(&mut headers, |name| is_reserved(name) || is_original(name) || name == "content-length");
        let uri = self.target.expand("$request_uri", self.is_https);
        for (name, text) in [
            ("host", self.target.expand(&self.auth.host, self.is_https)),
            ("x-original-url", self.target.url(self.is_https)),
            ("x-original-uri", uri.clone()),
            ("x-original-method", head.method.to_string()),
            ("x-forwarded-uri", uri),
            ("x-forwarded-method", head.method.to_string()),
        ] {
            headers.insert(name, text.try_into().map_err(|_| Refusal::misconfigured())?);
        }
        Ok(headers)
    }
}
