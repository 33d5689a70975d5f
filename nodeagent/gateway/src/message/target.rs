//! Validates and normalizes the request target: the host, path and query.

use std::{borrow::Cow, net::Ipv6Addr};

use http::{HeaderValue, Method, StatusCode, Version, header, request::Parts, uri::PathAndQuery};
use minipod_routing::{
    matching::host_name,
    path::{has_dot_segments, normalise, normalise_with_hidden_dots},
};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::local_reply::LocalReply;

/// DNS allows 253 bytes and a trailing dot.
const HOST_BYTES: usize = 254;

/// The checked host and the normalized path of a request.
#[derive(Debug)]
pub struct Target {
    /// The host and port as the client sent them. Empty only in an HTTP/1.0 request.
    authority: HeaderValue,
    path_and_query: PathAndQuery,
    unusual: Option<PathAndQuery>,
}

impl Target {
    /// Reads a request head.
    pub fn of(head: &Parts) -> Result<Target, LocalReply> {
        if head.method == Method::CONNECT {
            return Err(LocalReply::new(StatusCode::METHOD_NOT_ALLOWED, "the gateway does not serve CONNECT"));
        }

        let authority = authority_of(head)?;
        let written = head.uri.path();
        if written == "*" && head.method == Method::OPTIONS {
            return Err(LocalReply::new(StatusCode::NO_CONTENT, "the gateway answers OPTIONS * itself"));
        }

        let sent = match head.uri.path_and_query() {
            Some(sent) if sent.as_str().starts_with('/') => sent.clone(),
            _ => join(written, [head.uri.query()])?,
        };

        // Percent-encode raw non-ASCII characters as a browser would, so that both forms match the same route.
        let ascii = Cow::from(utf8_percent_encode(written, CONTROLS));
        let path = normalise_with_hidden_dots(&ascii).map_err(|bad| LocalReply::bad(bad.text()))?;
        if path == written && (matches!(path, Cow::Borrowed(_)) || !has_dot_segments(written)) {
            return Ok(Target { authority, path_and_query: sent, unusual: None });
        }

        Ok(Target { authority, path_and_query: join(&path, [head.uri.query()])?, unusual: Some(sent) })
    }

    /// The path and query as the client sent them, if the path is not normalized or has disguised dot segments.
    pub fn unusual(&self) -> Option<&PathAndQuery> {
        self.unusual.as_ref()
    }

    /// The host and the port.
    pub fn authority(&self) -> &HeaderValue {
        &self.authority
    }

    /// The host name in lower case.
    pub fn host(&self) -> Cow<'_, str> {
        host_name(self.authority.to_str().unwrap_or_default())
    }

    /// The normalized path.
    pub fn path(&self) -> &str {
        self.path_and_query.path()
    }

    /// The normalized path, and the client's query.
    pub fn path_and_query(&self) -> &PathAndQuery {
        &self.path_and_query
    }

    /// The normalized form of a rewrite's result, with the client's query after the result's own.
    pub fn rewritten(&self, result: &str) -> Result<PathAndQuery, LocalReply> {
        let (path, query) = result.split_once('?').map_or((result, None), |(path, query)| (path, Some(query)));
        // With the pattern `/a(.*)` and the target `/public/$1`, the path `/a../b` would leave `/public`.
        if path.split('/').any(|segment| segment.to_ascii_lowercase().replace("%2e", ".") == "..") {
            return Err(LocalReply::bad("the rewritten path would have the segment .."));
        }
        let absolute = format!("/{path}");
        let path = normalise(&absolute).map_err(|bad| LocalReply::bad(bad.text()))?;
        join(&path, [query, self.path_and_query.query()])
    }
}

fn join<const N: usize>(path: &str, queries: [Option<&str>; N]) -> Result<PathAndQuery, LocalReply> {
    let mut joined = path.to_owned();
    for (position, query) in queries.into_iter().flatten().enumerate() {
        joined.extend([if position == 0 { "?" } else { "&" }, query]);
    }
    PathAndQuery::try_from(joined).map_err(|_| LocalReply::bad("the path is too long, or has a forbidden character"))
}

/// The authority of the URI takes precedence over the `Host` header (RFC 9112, section 3.2.2). In HTTP/2 they must
/// agree.
pub fn authority_of(head: &Parts) -> Result<HeaderValue, LocalReply> {
    let mut hosts = head.headers.get_all(header::HOST).into_iter();
    let host = hosts.next();
    if hosts.next().is_some() {
        return Err(LocalReply::bad("a request must not have two headers Host"));
    }

    let authority = match (head.uri.authority().map(|authority| authority.as_str()), host) {
        (Some(authority), Some(host))
            if head.version == Version::HTTP_2 && !host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()) =>
        {
            return Err(LocalReply::bad("the header Host differs from :authority"));
        }
        (Some(authority), _) => HeaderValue::from_str(authority).ok(),
        (None, Some(host)) => Some(host.clone()),
        (None, None) if head.version == Version::HTTP_10 => return Ok(HeaderValue::from_static("")),
        (None, None) => return Err(LocalReply::bad("a request needs the header Host")),
    };
    let authority = authority.filter(|authority| authority.to_str().is_ok_and(is_authority));
    authority.ok_or(LocalReply::bad("the host must be a name or an address, with an optional port"))
}

fn is_authority(text: &str) -> bool {
    let is_port = |port: &str| port.len() <= 5 && !port.starts_with('+') && port.parse::<u16>().is_ok();
    let host = text.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(text, |(host, _)| host);
    if let Some(address) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return address.parse::<Ipv6Addr>().is_ok();
    }

    let is_label = |label: &[u8]| {
        !label.is_empty() && label.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    let name = host.strip_suffix('.').unwrap_or(host);
    host.len() <= HOST_BYTES && name.as_bytes().split(|byte| *byte == b'.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(uri: &str) -> Option<Target> {
        let request = http::Request::get(uri).header(header::HOST, "A.example:8080").body(()).ok()?;
        Target::of(&request.into_parts().0).ok()
    }

    #[test]
    fn a_host_is_a_name_or_an_address() {
        for good in ["a", "A.example.", "a_b.example:8080", "192.0.2.1:80", "[::1]", "[2001:db8::1]:443"] {
            assert!(is_authority(good), "{good}");
        }
        for bad in ["", ".", "a..", ".a", "a:", "a:b", "a:1:2", "a:+1", "a:65536", "u@a", "a/b", "a\"", "*.a", "[a]"] {
            assert!(!is_authority(bad), "{bad}");
        }
    }

    #[test]
    fn no_rewrite_leaves_its_directory() {
        let pieces = ["/", ".", "..", "a", "%2e", "%2E", "%2F", "%5c", "\\", ";", "%", "2e", "?"];
        let target = target("/").expect("a target");
        let mut random = fastrand::Rng::with_seed(1);
        let mut accepted = 0;
        for _ in 0..20_000 {
            let group: String = (0..random.usize(..7)).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let Ok(result) = target.rewritten(&format!("/public/{group}")) else { continue };
            accepted += 1;
            assert!(result.path().starts_with("/public/") && !result.path().contains("/../"), "{group}");
        }

        assert!(accepted > 10_000, "{accepted}");
    }
}
