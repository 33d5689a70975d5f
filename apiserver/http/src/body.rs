//! Reads the body of a request, in JSON, YAML or Kubernetes' protobuf.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use minipod_proto::manifest::{self, DuplicateKey, MAX_BYTES};
use serde_json::Value as Json;
use tonic::{
    body::Body,
    codegen::http::{HeaderMap, Request, header::CONTENT_TYPE},
};

use crate::{HttpError, accept::YAML, json, notes, response::JSON};

/// Time limit for a whole body.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for draining the rest of an oversized body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
/// The media type of a server-side apply.
pub const APPLY: &str = "application/apply-patch+yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// The media type of a request's body, without its parameters. JSON is the default.
#[must_use]
pub fn media_type(headers: &HeaderMap) -> &str {
    let header = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    header.split(';').next().map(str::trim).filter(|name| !name.is_empty()).unwrap_or(JSON)
}

/// The bytes of a body.
///
/// # Errors
/// When the body is too large, too slow, or is aborted.
pub async fn bytes(mut body: Body) -> Result<Bytes, HttpError> {
    match tokio::time::timeout(TIMEOUT, Limited::new(&mut body, MAX_BYTES).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            // An HTTP/1.1 client reads the response only after it has sent everything.
            let mut rest = Limited::new(body, 4 * MAX_BYTES);
            let discard = async { while let Some(Ok(_)) = rest.frame().await {} };
            let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
            Err(HttpError::new(413, "RequestEntityTooLarge", format!("body: want at most {} MiB", MAX_BYTES >> 20)))
        }
        Ok(Err(error)) => Err(HttpError::bad_request(format!("body: it broke off: {error}"))),
        Err(_) => Err(HttpError::new(408, "Timeout", format!("body: want all of it within {} s", TIMEOUT.as_secs()))),
    }
}

/// The content of a body.
#[derive(Debug, Default)]
pub struct ParsedBody {
    /// The object or the patch.
    pub json: Json,
    /// The duplicate keys in the body.
    pub duplicates: Vec<DuplicateKey>,
    /// Whether the body was protobuf, in which no value can have the wrong type.
    pub is_typed: bool,
}

impl From<manifest::Body> for ParsedBody {
    fn from(body: manifest::Body) -> ParsedBody {
        ParsedBody { json: body.json, duplicates: body.duplicates, is_typed: false }
    }
}

/// Parses the object in the body of a request. If the object has a field `kind`, that must equal `kind`. An empty body
/// is an empty object.
///
/// # Errors
/// Same as [`bytes()`], and when the body is not such an object.
pub async fn object(request: Request<Body>, kind: &str) -> Result<Json, HttpError> {
    Ok(sent_object(request, kind).await?.json)
}

/// Same as [`object`], with the details that strict decoding needs.
///
/// # Errors
/// Same as [`object`].
pub async fn sent_object(request: Request<Body>, kind: &str) -> Result<ParsedBody, HttpError> {
    let (head, body) = request.into_parts();
    let body = bytes(body).await?;
    let parsed = match media_type(&head.headers) {
        _ if body.is_empty() => Ok(ParsedBody { json: serde_json::Map::new().into(), ..ParsedBody::default() }),
        JSON => json::parse(&body).map(ParsedBody::from).map_err(|error| error.to_string()),
        YAML | APPLY => std::str::from_utf8(&body)
            .map_err(|error| error.to_string())
            .and_then(|text| manifest::parse_body(text).map(ParsedBody::from).map_err(|problems| problems.to_string())),
        PROTOBUF => minipod_kube_schema::protobuf::to_json(&body).map(|json| ParsedBody {
            json,
            is_typed: true,
            ..ParsedBody::default()
        }),
        other => return Err(HttpError::media_type(other, &format!("{JSON}, {YAML} or {PROTOBUF}"))),
    };

    let wrong = |why: String| HttpError::bad_request(format!("body: {why}: want a {kind}"));
    let sent = parsed.map_err(wrong)?;
    match sent.json.as_object().ok_or_else(|| wrong("it is no object".into()))?.get("kind") {
        Some(found) if found != kind && !found.is_null() && found != "" => {
            Err(wrong(format!("found the kind {:.100}", found.to_string())))
        }
        _ => {
            notes::audit(|details| {
                sent.json["metadata"]["name"].as_str().unwrap_or_default().clone_into(&mut details.name);
                details.sent = (details.wants_sent && !body.is_empty()).then(|| sent.json.clone());
            });
            Ok(sent)
        }
    }
}

/// Parses a JSON-encoded patch.
///
/// # Errors
/// Same as [`bytes()`], and when the body is not JSON.
pub async fn patch(body: Body) -> Result<ParsedBody, HttpError> {
    let parsed = json::parse(&bytes(body).await?);
    let sent =
        ParsedBody::from(parsed.map_err(|error| HttpError::bad_request(format!("body: {error}: want a patch")))?);
    notes::audit(|details| details.sent = details.wants_sent.then(|| sent.json.clone()));
    Ok(sent)
}
