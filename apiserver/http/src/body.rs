//! Reads the body of a request, in JSON, YAML or Kubernetes' protobuf.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use minipod_proto::manifest::{self, MAX_BYTES};
use serde_json::Value as Json;
use tonic::{
    body::Body,
    codegen::http::{HeaderMap, Request, header::CONTENT_TYPE},
};

use crate::notes;
use crate::{Failure, answer::JSON};

/// Time limit for a whole body.
const TIMEOUT: Duration = Duration::from_secs(30);
const YAML: &str = "application/yaml";
/// The media type of a server-side apply.
pub const APPLY: &str = "application/apply-patch+yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// The media type of a request's body, without its parameters. JSON is the default.
#[must_use]
pub fn media_type(headers: &HeaderMap) -> &str {
    let header = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or(JSON);
    header.split(';').next().unwrap_or_default().trim()
}

/// The bytes of a body.
///
/// # Errors
/// When the body is too large, too slow, or breaks off.
pub async fn bytes(body: Body) -> Result<Bytes, Failure> {
    match tokio::time::timeout(TIMEOUT, Limited::new(body, MAX_BYTES).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(Failure::new(413, "RequestEntityTooLarge", format!("body: want at most {} MiB", MAX_BYTES >> 20)))
        }
        Ok(Err(error)) => Err(Failure::bad_request(format!("body: it broke off: {error}"))),
        Err(_) => Err(Failure::new(408, "Timeout", format!("body: want all of it within {} s", TIMEOUT.as_secs()))),
    }
}

/// Parses the object in the body of a request. If the object has a field `kind`, that must equal `kind`. An empty body
/// is an empty object.
///
/// # Errors
/// As [`bytes()`], and when the body is no such object.
pub async fn object(request: Request<Body>, kind: &str) -> Result<Json, Failure> {
    let (head, body) = request.into_parts();
    let body = bytes(body).await?;
    let parsed = match media_type(&head.headers) {
        _ if body.is_empty() => Ok(serde_json::Map::new().into()),
        JSON => serde_json::from_slice(&body).map_err(|error| error.to_string()),
        YAML | APPLY => std::str::from_utf8(&body)
            .map_err(|error| error.to_string())
            .and_then(|text| manifest::parse_value(text).map_err(|problems| problems.to_string())),
        PROTOBUF => minipod_kube_schema::protobuf::to_json(&body),
        other => return Err(Failure::media_type(other, &format!("{JSON}, {YAML} or {PROTOBUF}"))),
    };
    let wrong = |why: String| Failure::bad_request(format!("body: {why}: want a {kind}"));
    let object: Json = parsed.map_err(wrong)?;
    match object.as_object().ok_or_else(|| wrong("it is no object".into()))?.get("kind") {
        Some(found) if found != kind && !found.is_null() => {
            Err(wrong(format!("found the kind {:.100}", found.to_string())))
        }
        _ => {
            notes::audit(|facts| {
                object["metadata"]["name"].as_str().unwrap_or_default().clone_into(&mut facts.name);
                facts.sent = (facts.wants_sent && !body.is_empty()).then(|| object.clone());
            });
            Ok(object)
        }
    }
}
