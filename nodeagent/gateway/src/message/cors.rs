//! CORS: handles preflight requests, and adds the `Access-Control-*` response headers.

use http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};
use minipod_routing::route::Cors;

use super::local_reply::LocalReply;

fn fits(pattern: &str, origin: &str, allows_dots: bool) -> bool {
    let Some((before, after)) = pattern.split_once('*') else { return pattern.eq_ignore_ascii_case(origin) };
    let label = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || (allows_dots && byte == b'.');
    label.is_some_and(|label| !label.is_empty() && label.bytes().all(is_allowed))
}

/// The value of `Access-Control-Allow-Origin`. For an Ingress that allows `*`, this is a literal `*`, so browsers never
/// send credentials from arbitrary origins.
fn allowed_origin(cors: &Cors, origin: Option<&HeaderValue>) -> Option<HeaderValue> {
    if cors.origins.iter().any(|pattern| pattern == "*") {
        let must_echo = cors.echoes_wildcards && cors.allows_credentials;
        return if must_echo { origin.cloned() } else { Some(HeaderValue::from_static("*")) };
    }
    let text = origin?.to_str().ok()?;
    origin.filter(|_| cors.origins.iter().any(|pattern| fits(pattern, text, cors.echoes_wildcards))).cloned()
}

/// The response, if this is a preflight request. It still needs [`add_headers`].
pub fn preflight(cors: &Cors, head: &Parts) -> Option<LocalReply> {
    if head.method != Method::OPTIONS || !head.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }

    let mut reply = LocalReply::new(StatusCode::NO_CONTENT, "the gateway answers preflight requests");
    if allowed_origin(cors, head.headers.get(header::ORIGIN)).is_some() {
        reply = reply.with(header::ACCESS_CONTROL_MAX_AGE, cors.max_age_s.into());
        for (name, text, request_header) in [
            (header::ACCESS_CONTROL_ALLOW_METHODS, &cors.methods, header::ACCESS_CONTROL_REQUEST_METHOD),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, &cors.headers, header::ACCESS_CONTROL_REQUEST_HEADERS),
        ] {
            let value = match text.as_str() {
                "" => None,
                "*" if cors.echoes_wildcards => head.headers.get(request_header).cloned(),
                text => HeaderValue::from_str(text).ok(),
            };
            reply.headers.extend(value.map(|value| (name, value)));
        }
    }

    Some(reply)
}

/// Adds the headers that each response gets. They replace those of the backend.
pub fn add_headers(cors: &Cors, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
    headers.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
    headers.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
    let allowed = allowed_origin(cors, origin);
    if allowed.as_ref().is_none_or(|allowed| allowed != "*") {
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }

    let Some(allowed) = allowed else { return };
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    if cors.allows_credentials {
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    if let Some(exposed) = HeaderValue::from_str(&cors.exposed_headers).ok().filter(|exposed| !exposed.is_empty()) {
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label() {
        for (origin, want) in [
            ("https://a.example", true),
            ("https://a.b.example", false),
            ("https://.example", false),
            ("http://a.example", false),
            ("https://a.example:8443", false),
            ("https://a.example.test", false),
            ("https://aexample", false),
        ] {
            assert_eq!(fits("https://*.example", origin, false), want, "{origin}");
        }
    }
}
