//! The gateway's decision to answer a request itself.

use http::{HeaderName, HeaderValue, StatusCode, header};

/// An answer of the gateway instead of a backend's: an error, a redirect, or the answer to a preflight request.
#[derive(Debug)]
pub struct Refusal {
    /// The status.
    pub status: StatusCode,
    /// The text for the client and for the access log. It is fixed, so it never has a client's text.
    pub reason: &'static str,
    /// More headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Refusal {
    /// A refusal without more headers.
    pub const fn new(status: StatusCode, reason: &'static str) -> Refusal {
        Refusal { status, reason, headers: Vec::new() }
    }

    /// Status 400.
    pub const fn bad(reason: &'static str) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, reason)
    }

    /// Status 413.
    pub const fn too_large() -> Refusal {
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "the body is larger than the route allows")
    }

    /// The route has a text that cannot be part of HTTP.
    pub const fn misconfigured() -> Refusal {
        Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "an option of the route is not valid in HTTP")
    }

    /// A redirect.
    pub fn redirect(status: u16, location: &str, reason: &'static str) -> Refusal {
        match (StatusCode::from_u16(status), HeaderValue::from_str(location)) {
            (Ok(status), Ok(location)) if status.is_redirection() => {
                Refusal::new(status, reason).with(header::LOCATION, location)
            }
            _ => Refusal::misconfigured(),
        }
    }

    /// Adds a header.
    pub fn with(mut self, name: HeaderName, value: HeaderValue) -> Refusal {
        self.headers.push((name, value));
        self
    }
}
