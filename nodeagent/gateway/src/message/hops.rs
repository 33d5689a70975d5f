//! Hop-by-hop headers (RFC 9110, section 7.6.1) and body framing.

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header, request::Parts};
use minipod_routing::traffic::FailureReason;

use super::{framing::FramingHeaderScanner, local_reply::LocalReply};

/// The items of all comma-separated headers with this name.
pub fn items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
    let lists = headers.get_all(name).into_iter();
    lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn has_item(headers: &HeaderMap, name: &HeaderName, item: &str) -> bool {
    items(headers, name).any(|found| found.eq_ignore_ascii_case(item.as_bytes()))
}

/// Removes the headers whose names pass a test.
pub fn remove_where(headers: &mut HeaderMap, test: impl Fn(&str) -> bool) {
    if !headers.keys().any(|name| test(name.as_str())) {
        return;
    }
    let names: Vec<HeaderName> = headers.keys().filter(|name| test(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Whether a backend may treat two names as the same header. CGI and its descendants do not distinguish `_` from `-`.
pub fn is_same_name(one: &str, other: &str) -> bool {
    let plain = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    one.bytes().map(plain).eq(other.bytes().map(plain))
}

/// Whether `Transfer-Encoding` is just `chunked`. No other coding can be forwarded.
fn is_only_chunked(headers: &HeaderMap) -> bool {
    let mut codings = items(headers, &header::TRANSFER_ENCODING);
    codings.next().is_some_and(|coding| coding.eq_ignore_ascii_case(b"chunked")) && codings.next().is_none()
}

/// Rejects a request with ambiguous framing, which would allow request smuggling. hyper has already rejected the other
/// such cases.
pub fn check_framing(head: &Parts, scan: FramingHeaderScanner) -> Result<(), LocalReply> {
    if !head.headers.contains_key(header::TRANSFER_ENCODING) {
        Ok(())
    } else if scan.is_ambiguous() {
        Err(LocalReply::bad("a request must not have both Content-Length and Transfer-Encoding"))
    } else if is_only_chunked(&head.headers) {
        Ok(())
    } else {
        Err(LocalReply::bad("Transfer-Encoding must be chunked and nothing else"))
    }
}

/// Whether a header is hop-by-hop.
pub fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "transfer-encoding"
            | "upgrade"
            | "http2-settings"
    )
}

fn remove_named_in_connection(headers: &mut HeaderMap) {
    let http::header::Entry::Occupied(entry) = headers.entry(header::CONNECTION) else { return };
    if entry.iter().all(|value| value.as_bytes().eq_ignore_ascii_case(b"keep-alive")) {
        entry.remove();
        return;
    }
    let names = items(headers, &header::CONNECTION).filter_map(|name| HeaderName::from_bytes(name).ok());
    for name in names.collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// Removes the headers that are not for the backend, and joins the cookies. Returns the protocols of an upgrade.
pub fn clean_request(head: &mut Parts) -> Option<HeaderValue> {
    let headers = &mut head.headers;
    if head.version == Version::HTTP_2 && headers.get_all(header::COOKIE).iter().nth(1).is_some() {
        let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..])) {
            headers.insert(header::COOKIE, joined);
        }
    }

    // hyper handles `Expect` itself. CGI programs would turn `Proxy` into the environment variable HTTP_PROXY.
    let is_unwanted = |name: &str| {
        is_hop_by_hop(name) || matches!(name, "expect" | "trailer" | "proxy" | "content_length" | "transfer_encoding")
    };
    if !headers.keys().any(|name| is_unwanted(name.as_str())) {
        return None;
    }

    // After an upgrade to HTTP/2, the client could send requests to the backend that no access rule sees.
    let is_http = |protocol: &[u8]| {
        let begins_with = |name: &[u8]| protocol.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name));
        begins_with(b"h2") || begins_with(b"http") || begins_with(b"tls")
    };
    let upgrade = headers.get(header::UPGRADE).filter(|_| {
        head.version == Version::HTTP_11
            && has_item(headers, &header::CONNECTION, "upgrade")
            && !items(headers, &header::UPGRADE).any(is_http)
    });
    let upgrade = upgrade.cloned();
    let wants_trailers = has_item(headers, &header::TE, "trailers");
    remove_named_in_connection(headers);
    remove_where(headers, is_unwanted);
    if wants_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }

    upgrade
}

/// Sets the framing headers for the body that is sent upstream, whatever the client declared. `None`: unknown length.
pub fn set_framing(headers: &mut HeaderMap, method: &Method, length: Option<u64>, is_http1: bool) {
    let had_length = headers.remove(header::CONTENT_LENGTH).is_some();
    match length {
        Some(0) if !had_length && ![Method::POST, Method::PUT, Method::PATCH].contains(method) => {}
        Some(length) => drop(headers.insert(header::CONTENT_LENGTH, length.into())),
        None if is_http1 => drop(headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"))),
        None => {}
    }
}

/// Requests an upgrade to these protocols, or confirms it.
pub fn set_upgrade(headers: &mut HeaderMap, protocols: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, protocols);
}

/// Removes the headers that are not for the client.
pub fn clean_response(status: StatusCode, headers: &mut HeaderMap, may_upgrade: bool) -> Result<(), LocalReply> {
    if status != StatusCode::SWITCHING_PROTOCOLS && !headers.keys().any(|name| is_hop_by_hop(name.as_str())) {
        return Ok(());
    }

    let bad = |reason| LocalReply::bad_gateway(FailureReason::InvalidResponse, reason);
    if headers.contains_key(header::TRANSFER_ENCODING) {
        if !is_only_chunked(headers) {
            return Err(bad("the endpoint's Transfer-Encoding is not just chunked"));
        }
        headers.remove(header::CONTENT_LENGTH);
    }

    let mut upgrade = None;
    if status == StatusCode::SWITCHING_PROTOCOLS {
        let protocol = headers.remove(header::UPGRADE).filter(|_| may_upgrade);
        upgrade = Some(protocol.ok_or_else(|| bad("the endpoint has begun an upgrade that nobody has asked for"))?);
    }

    remove_named_in_connection(headers);
    remove_where(headers, is_hop_by_hop);
    if let Some(protocol) = upgrade {
        set_upgrade(headers, protocol);
    }
    Ok(())
}

/// Whether a request is a gRPC call. Such a call may be a stream that is idle before its first message.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}
