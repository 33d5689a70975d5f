//! The gateway's decision to answer a request itself.

use http::{HeaderName, HeaderValue, StatusCode, header};

/// An answer of the gateway instead of a backend's: an error, a redirect, or the answer to a preflight request.
#[derive(Debug)]
pub struct LocalReply {
    /// The status.
    pub status: StatusCode,
    /// The text for the client and for the access log. It is fixed, so it never has a client's text.
    pub reason: &'static str,
    /// More headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl LocalReply {
    /// A refusal without more headers.
    pub const fn new(status: StatusCode, reason: &'static str) -> LocalReply {
        LocalReply { status, reason, headers: Vec::new() }
    }

    /// Status 400.
    pub const fn bad(reason: &'static str) -> LocalReply {
        LocalReply::new(StatusCode::BAD_REQUEST, reason)
    }

    /// Status 413.
    pub const fn too_large() -> LocalReply {
        LocalReply::new(StatusCode::PAYLOAD_TOO_LARGE, "the body is larger than the route allows")
    }

    /// The route has a text that cannot be part of HTTP.
    pub const fn misconfigured() -> LocalReply {
        LocalReply::new(StatusCode::INTERNAL_SERVER_ERROR, "an option of the route is not valid in HTTP")
    }

    /// A redirect.
    pub fn redirect(status: u16, location: &str, reason: &'static str) -> LocalReply {
        match (StatusCode::from_u16(status), HeaderValue::from_str(location)) {
            (Ok(status), Ok(location)) if status.is_redirection() => {
                LocalReply::new(status, reason).with(header::LOCATION, location)
            }
            _ => LocalReply::misconfigured(),
        }
    }

    /// Adds a header.
    pub fn with(mut self, name: HeaderName, value: HeaderValue) -> LocalReply {
        self.headers.push((name, value));
        self
    }
}
