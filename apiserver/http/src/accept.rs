//! Content negotiation: parses the `Accept` header, in which a client lists the response formats that it can use.

use tonic::codegen::http::{HeaderMap, header::ACCEPT};

use crate::{HttpError, response::JSON};

/// The media type of YAML.
pub const YAML: &str = "application/yaml";

/// One format that a client accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptedFormat<'a> {
    /// The encoding, such as `application/json`.
    pub media_type: &'a str,
    /// The kind that the response is converted to, such as `Table`; empty for the object itself.
    pub kind: &'a str,
    /// The API group of that kind.
    pub group: &'a str,
    /// The version of that kind.
    pub version: &'a str,
}

/// The formats that a client accepts, in the order of the header.
pub fn accepted_formats(headers: &HeaderMap) -> impl Iterator<Item = AcceptedFormat<'_>> {
    let header = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    header.split(',').map(|one| {
        let mut parts = one.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        let parameter = |name: &str| parts.clone().find_map(|part| part.strip_prefix(name)).unwrap_or_default();
        AcceptedFormat { media_type, kind: parameter("as="), group: parameter("g="), version: parameter("v=") }
    })
}

/// Whether a client prefers YAML to JSON.
#[must_use]
pub fn prefers_yaml(headers: &HeaderMap) -> bool {
    accepted_formats(headers).map(|offer| offer.media_type).find(|name| [JSON, YAML, "*/*"].contains(name))
        == Some(YAML)
}

/// Whether a client's first choice is Kubernetes' protobuf. Such a client decodes responses into Go's types.
#[must_use]
pub fn prefers_protobuf(headers: &HeaderMap) -> bool {
    accepted_formats(headers).next().is_some_and(|offer| offer.media_type == "application/vnd.kubernetes.protobuf")
}

/// Checks that a client accepts the object itself, or one of the `kinds` that the server can convert it to.
///
/// # Errors
/// When the client accepts only other kinds.
pub fn check(headers: &HeaderMap, kinds: &[&str]) -> Result<(), HttpError> {
    if accepted_formats(headers).any(|offer| offer.kind.is_empty() || kinds.contains(&offer.kind)) {
        return Ok(());
    }
    let kind = accepted_formats(headers).next().map_or("", |offer| offer.kind);
    let message = format!("Accept: this resource cannot be shown as a {kind:.100}: want also {JSON}");
    Err(HttpError::new(406, "NotAcceptable", message))
}
