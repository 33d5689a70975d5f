//! Reads a registry's HTTP responses. Limits their size, and sanitises error messages for display to users.

use std::time::{Duration, SystemTime};

use reqwest::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use reqwest::{Response, StatusCode};

use super::error::RegistryError;

/// Maximum number of bytes that are read from the body of an error response. Registries send a few hundred bytes of
/// JSON.
const MAX_ERROR_BODY_BYTES: usize = 4 << 10;
/// Maximum number of characters shown of an error message.
const MAX_SHOWN_CHARS: usize = 200;

/// The whole body of a response; an error if it has more than `limit` bytes.
pub(super) async fn body(mut response: Response, limit: u64) -> Result<Vec<u8>, RegistryError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() as u64 > limit {
            return Err(RegistryError::TooBig { limit });
        }
    }
    Ok(bytes)
}

/// Builds the error for a response with an unexpected status.
pub(super) async fn status_error(mut response: Response) -> RegistryError {
    let status = response.status();
    let retry_after = retry_after(response.headers(), minipod_clock::now());
    let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let is_html = kind.is_some_and(|kind| kind.starts_with("text/html"));
    let mut bytes = Vec::new();

    while !is_html
        && bytes.len() < MAX_ERROR_BODY_BYTES
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes.extend_from_slice(&chunk);
    }

    bytes.truncate(MAX_ERROR_BODY_BYTES);
    RegistryError::Status { status, reason: reason_in(status, &bytes), retry_after }
}

/// The delay in the `Retry-After` header (RFC 9110, section 10.2.3). Its value is a number of seconds or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

/// The reason in the body of an error response, as `: REASON`. Empty if the body contains none. Registries send JSON
/// (OCI distribution specification, "Error Codes"). The HTML page of a proxy says no more than the status, so it is
/// left out.
fn reason_in(status: StatusCode, text: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    struct ErrorResponse {
        errors: Vec<Reason>,
    }
    #[derive(serde::Deserialize)]
    struct Reason {
        #[serde(default)]
        code: String,
        #[serde(default)]
        message: String,
    }

    let text = match serde_json::from_slice::<ErrorResponse>(text) {
        Ok(ErrorResponse { errors }) => {
            let reasons =
                errors.into_iter().map(|Reason { code, message }| if message.is_empty() { code } else { message });
            reasons.collect::<Vec<_>>().join("; ")
        }
        Err(_) => String::from_utf8_lossy(text).into_owned(),
    };
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() || words.starts_with('<') || Some(words.as_str()) == status.canonical_reason() {
        return String::new();
    }

    let shown: String = words.chars().take(MAX_SHOWN_CHARS).filter(|one| !one.is_control()).collect();
    format!(": {shown}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_reasons_are_shown_but_html_pages_are_not() {
        let long = "x".repeat(300);
        for (text, want) in [
            ("", String::new()),
            ("<html>\r\n<head><title>503 Service Temporarily Unavailable</title></head>\r\n", String::new()),
            ("Service Unavailable\n", String::new()),
            ("no space\r\nleft\u{7}", ": no space left".to_owned()),
            (r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"slow down","detail":{}}]}"#, ": slow down".to_owned()),
            (r#"{"errors":[{"code":"A"},{"code":"B","message":"b"}]}"#, ": A; b".to_owned()),
            (r#"{"details":"x"}"#, r#": {"details":"x"}"#.to_owned()),
            (&long, format!(": {}", &long[..200])),
        ] {
            assert_eq!(reason_in(StatusCode::SERVICE_UNAVAILABLE, text.as_bytes()), want, "{text}");
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:37 GMT").expect("a date");
        for (text, want) in [
            ("7", Some(7)),
            ("Sun, 06 Nov 1994 08:49:47 GMT", Some(10)),
            ("Sun, 06 Nov 1994 08:49:30 GMT", Some(0)),
            ("soon", None),
            ("-1", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().expect("a header"))]);
            assert_eq!(retry_after(&headers, now), want.map(Duration::from_secs), "{text}");
        }
    }
}
