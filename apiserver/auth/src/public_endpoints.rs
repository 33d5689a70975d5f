//! The API server's HTTP endpoints that need no RBAC role: version, health checks, and the keys that verify service
//! account tokens.

use minipod_apiserver_http::{HttpError, HttpResponse, Query, ResourceRequest, response};
use minipod_component_base::version;
use minipod_identity::token::{API, TokenKey};
use minipod_proto::{api_level::MINOR, duration};
use serde_json::json;
use tonic::codegen::http::{Method, Uri};

/// The path of the document that describes the issuer of service account tokens (OpenID Connect Discovery).
pub const ISSUER: &str = "/.well-known/openid-configuration";
/// The path of the public keys with which other services check service account tokens.
pub const KEYS: &str = "/openid/v1/jwks";

/// The response for the paths [`ISSUER`] and [`KEYS`], which require authentication. `None` for other paths, and while
/// this server has no token signing key.
#[must_use]
pub fn token_discovery(path: &str, tokens: Option<&TokenKey>) -> Option<HttpResponse> {
    let tokens = tokens?;
    match without_final_slash(path) {
        ISSUER => Some(response::json(
            200,
            &json!({
                "issuer": API,
                "jwks_uri": format!("{API}{KEYS}"),
                "response_types_supported": ["id_token"],
                "subject_types_supported": ["public"],
                "id_token_signing_alg_values_supported": ["ES256"],
            }),
        )),
        KEYS => Some(response::json(200, &tokens.public_keys())),
        _ => None,
    }
}

/// The response to a request whose parameter `timeout` is not a duration. A long-running call may pass the parameter on
/// to another server, so it is not checked.
#[must_use]
pub fn reject_invalid_timeout(method: &Method, uri: &Uri) -> Option<HttpResponse> {
    let query = Query::parse(uri.query().filter(|query| query.contains("timeout="))?);
    let text = Some(query.text("timeout")).filter(|text| !text.is_empty())?;
    let wrong = duration::parse(text.strip_prefix(['-', '+']).unwrap_or(text)).err()?;
    let is_long = ResourceRequest::parse(method, uri).is_some_and(|call| call.is_long());
    (!is_long)
        .then(|| HttpError::bad_request(format!("invalid timeout specified in the request URL: {wrong}")).respond())
}

/// The response for a path that requires no authentication, as in Kubernetes; `None` for other paths. `store_error` is
/// the reason why the server cannot currently work.
#[must_use]
pub fn public(uri: &Uri, store_error: Option<String>) -> Option<HttpResponse> {
    match without_final_slash(uri.path()) {
        "/version" => Some(response::json(200, &version())),
        // This path requires authentication.
        "/healthz" => None,
        _ => health(uri, store_error),
    }
}

/// The response for `/livez`, `/readyz` and `/healthz`, and for one of their checks, such as `/livez/ping`. `None` for
/// other paths.
#[must_use]
pub fn health(uri: &Uri, store_error: Option<String>) -> Option<HttpResponse> {
    let path = without_final_slash(uri.path()).strip_prefix('/')?;
    let (endpoint, only) = path.split_once('/').unwrap_or((path, ""));
    let mut checks = checks(endpoint, store_error);
    let parameters = || uri.query().unwrap_or_default().split('&');
    checks.retain(|(name, _)| only.is_empty() || only == *name);
    if checks.is_empty() {
        return None;
    }

    checks.retain(|(name, _)| !parameters().any(|one| one.strip_prefix("exclude=") == Some(name)));
    let failure = checks.iter().find_map(|(_, store_error)| store_error.as_deref());
    let code = if failure.is_some() { 500 } else { 200 };
    if !parameters().any(|one| one.split('=').next() == Some("verbose")) {
        return Some(response::text(code, failure.unwrap_or("ok")));
    }

    let line = |(name, store_error): &(&str, Option<String>)| match store_error {
        None => format!("[+]{name} ok\n"),
        Some(why) => format!("[-]{name} failed: {why}\n"),
    };
    let lines: String = checks.iter().map(line).collect();
    Some(response::text(code, &format!("{lines}{endpoint} check {}\n", if code == 200 { "passed" } else { "failed" })))
}

/// The checks of `livez`, `readyz` or `healthz`, each with the reason why it fails.
#[must_use]
pub fn checks(endpoint: &str, store_error: Option<String>) -> Vec<(&'static str, Option<String>)> {
    match endpoint {
        // A restart does not help a server that cannot reach its datastore, so `/livez` does not check the datastore.
        "livez" => vec![("ping", None)],
        "readyz" | "healthz" => vec![("ping", None), ("etcd", store_error)],
        _ => Vec::new(),
    }
}

/// Strips a trailing slash. Clients generated from Kubernetes' OpenAPI document, such as the Python client, add one to
/// some paths.
#[must_use]
pub fn without_final_slash(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

/// The server's version in the form that Kubernetes' clients read. The schema requires all these fields, including
/// those that minipod has no value for.
#[must_use]
pub fn version() -> serde_json::Value {
    let commit = version::full().split_once('+').map_or("unknown", |(_, commit)| commit);
    json!({
        "major": "1",
        "minor": MINOR.to_string(),
        "gitVersion": format!("v1.{MINOR}.0+minipod.{}", version::VERSION),
        "gitCommit": commit,
        "gitTreeState": "unknown",
        // A build records no date. Kubernetes has the same value for such builds.
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("linux/{}", version::architecture()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_must_be_a_duration() {
        for (uri, code) in [
            ("/version?timeout=invalid", Some(400)),
            ("/api/v1/pods?limit=1&timeout=1x", Some(400)),
            ("/version?timeout=1m30s", None),
            ("/version?timeout=-1s", None),
            ("/version?timeout=", None),
            ("/api/v1/namespaces/a/pods/b/proxy/c?timeout=never", None),
        ] {
            let response = reject_invalid_timeout(&Method::GET, &Uri::from_static(uri));
            assert_eq!(response.map(|response| response.status().as_u16()), code, "{uri}");
        }
    }

    #[test]
    fn only_the_checks_of_the_store_fail_without_it() {
        for (path, code) in [
            ("/livez", Some(200)),
            ("/healthz/ping", Some(200)),
            ("/readyz?exclude=etcd", Some(200)),
            ("/readyz?verbose", Some(500)),
            ("/readyz/etcd", Some(500)),
            ("/readyz/other", None),
            ("/healthz", None),
        ] {
            let response = public(&Uri::from_static(path), Some("no store".into()));
            assert_eq!(response.map(|response| response.status().as_u16()), code, "{path}");
        }
    }
}
