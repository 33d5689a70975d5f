//! Answers to requests that are not gRPC: the version, the health of the server, and errors in Kubernetes' form.

use minipod_identity::token::{API, TokenKey};
use serde_json::json;
use tonic::{Code, Status, body::Body, codegen::http};

/// The description of the issuer of service accounts' tokens (OpenID Connect Discovery).
pub const ISSUER: &str = "/.well-known/openid-configuration";
/// The keys with which other services check these tokens.
pub const KEYS: &str = "/openid/v1/jwks";

/// The answer for the paths [`ISSUER`] and [`KEYS`], which need a login. `None` for other paths, and while this server
/// has no key for tokens.
#[must_use]
pub fn with_login(path: &str, tokens: Option<&TokenKey>) -> Option<http::Response<Body>> {
    let tokens = tokens?;
    match path {
        ISSUER => Some(json_answer(
            200,
            &json!({
                "issuer": API,
                "jwks_uri": format!("{API}{KEYS}"),
                "response_types_supported": ["id_token"],
                "subject_types_supported": ["public"],
                "id_token_signing_alg_values_supported": ["ES256"],
            }),
        )),
        KEYS => Some(json_answer(200, &tokens.public_keys())),
        _ => None,
    }
}

/// The answer to a request for a path that needs no login, as in Kubernetes; `None` for other paths. `trouble`: the
/// reason why the server cannot work now.
#[must_use]
pub fn public(path: &str, trouble: Option<String>) -> Option<http::Response<Body>> {
    match path {
        "/version" => Some(json_answer(200, &version())),
        "/livez" => Some(text_answer(200, "ok")),
        "/readyz" => Some(match trouble {
            None => text_answer(200, "ok"),
            Some(why) => text_answer(500, &why),
        }),
        _ => None,
    }
}

/// The server's version in the form that Kubernetes' clients read. minipod follows the API of Kubernetes 1.33.
fn version() -> serde_json::Value {
    let own = env!("CARGO_PKG_VERSION");
    json!({
        "major": "1",
        "minor": "33",
        "gitVersion": format!("v1.33.0+minipod.{own}"),
        "platform": format!("linux/{}", std::env::consts::ARCH),
    })
}

/// The HTTP code and Kubernetes' reason for a code of gRPC.
#[must_use]
pub fn code_and_reason(code: Code) -> (u16, &'static str) {
    match code {
        Code::Ok => (200, ""),
        Code::InvalidArgument | Code::OutOfRange => (400, "BadRequest"),
        Code::Unauthenticated => (401, "Unauthorized"),
        Code::PermissionDenied => (403, "Forbidden"),
        Code::NotFound => (404, "NotFound"),
        Code::Unimplemented => (405, "MethodNotAllowed"),
        Code::AlreadyExists => (409, "AlreadyExists"),
        Code::Aborted | Code::FailedPrecondition => (409, "Conflict"),
        Code::ResourceExhausted => (429, "TooManyRequests"),
        Code::Cancelled => (499, "ClientClosedRequest"),
        Code::Unavailable => (503, "ServiceUnavailable"),
        Code::DeadlineExceeded => (504, "Timeout"),
        Code::Unknown | Code::Internal | Code::DataLoss => (500, "InternalError"),
    }
}

/// An error as a `Status` object of Kubernetes.
#[must_use]
pub fn error(status: &Status) -> http::Response<Body> {
    let (code, reason) = code_and_reason(status.code());
    let answer = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": status.message(),
        "reason": reason,
        "code": code,
    });
    json_answer(code, &answer)
}

/// An answer with this HTTP code and a body of JSON.
pub fn json_answer(code: u16, value: &serde_json::Value) -> http::Response<Body> {
    answer(code, "application/json", value.to_string())
}

fn text_answer(code: u16, text: &str) -> http::Response<Body> {
    answer(code, "text/plain; charset=utf-8", text.to_owned())
}

fn answer(code: u16, kind: &'static str, text: String) -> http::Response<Body> {
    let mut answer = http::Response::new(Body::new(http_body_util::Full::new(bytes::Bytes::from(text))));
    *answer.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    answer.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(kind));
    answer
}
