//! The host and the path that a request asks for, and the texts that a route makes of them.

use std::{borrow::Cow, net::Ipv6Addr};

use http::{HeaderValue, Method, StatusCode, Version, header, request::Parts, uri::PathAndQuery};
use minipod_routing::{
    matching::host_name,
    path::normalise,
    route::{Relocation, VARIABLES},
};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{forwarded::scheme, refusal::Refusal};

/// The characters that get an escape in the value of a query's parameter.
const IN_PARAMETER: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Browsers read a backslash as a slash, so the location `/\a.example` would lead to another site.
const IN_LOCATION: &AsciiSet = &CONTROLS.add(b'\\');
/// DNS allows 253 bytes and a last dot.
const HOST_BYTES: usize = 254;

/// The checked host and the normal path of a request.
#[derive(Debug)]
pub struct Target {
    /// The host and the port as the client has written them. Only a request of HTTP/1.0 may have an empty one.
    authority: HeaderValue,
    path_and_query: PathAndQuery,
}

impl Default for Target {
    fn default() -> Target {
        Target { authority: HeaderValue::from_static(""), path_and_query: PathAndQuery::from_static("/") }
    }
}

impl Target {
    /// Reads a request's head.
    pub fn of(head: &Parts) -> Result<Target, Refusal> {
        if head.method == Method::CONNECT {
            return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "the gateway does not serve CONNECT"));
        }
        let authority = authority_of(head)?;
        // A raw letter outside of ASCII gets the form that a browser would send, so that both meet the same route.
        let written = head.uri.path();
        let ascii = Cow::from(utf8_percent_encode(written, CONTROLS));
        let path = normalise(&ascii).map_err(|bad| Refusal::bad(bad.text()))?;
        let path_and_query = match head.uri.path_and_query() {
            Some(same) if path == written && same.as_str().starts_with('/') => same.clone(),
            _ => join(&path, [head.uri.query()])?,
        };
        Ok(Target { authority, path_and_query })
    }

    /// The host and the port.
    pub fn authority(&self) -> &HeaderValue {
        &self.authority
    }

    /// The host name in lower case.
    pub fn host(&self) -> Cow<'_, str> {
        host_name(self.authority.to_str().unwrap_or_default())
    }

    /// The normal path.
    pub fn path(&self) -> &str {
        self.path_and_query.path()
    }

    /// The normal path, and the client's query.
    pub fn path_and_query(&self) -> &PathAndQuery {
        &self.path_and_query
    }

    /// The normal form of a rewrite's result, with the client's query after the result's own.
    pub fn rewritten(&self, result: &str) -> Result<PathAndQuery, Refusal> {
        let (path, query) = result.split_once('?').map_or((result, None), |(path, query)| (path, Some(query)));
        // With the pattern `/a(.*)` and the target `/public/$1`, the path `/a../b` would leave `/public`.
        if path.split('/').any(|segment| segment.to_ascii_lowercase().replace("%2e", ".") == "..") {
            return Err(Refusal::bad("the rewritten path would have the segment .."));
        }
        let absolute = format!("/{path}");
        let path = normalise(&absolute).map_err(|bad| Refusal::bad(bad.text()))?;
        join(&path, [query, self.path_and_query.query()])
    }

    /// `template` with the values of its [`VARIABLES`]. A value is never read as a template again.
    pub fn expand(&self, template: &str, is_https: bool) -> String {
        let uri = self.path_and_query.as_str();
        let mut expanded = String::new();
        let mut rest = template;
        while let Some(start) = rest.find('$') {
            expanded.push_str(&rest[..start]);
            let name = VARIABLES.into_iter().find(|name| rest[start..].starts_with(name)).unwrap_or("$");
            match name {
                "$escaped_request_uri" => expanded.extend(utf8_percent_encode(uri, IN_PARAMETER)),
                "$request_uri" => expanded.extend(utf8_percent_encode(uri, IN_LOCATION)),
                "$http_host" => expanded.push_str(self.authority.to_str().unwrap_or_default()),
                "$host" => expanded.push_str(&self.host()),
                "$scheme" => expanded.push_str(scheme(is_https)),
                other => expanded.push_str(other),
            }
            rest = &rest[start + name.len()..];
        }
        expanded + rest
    }

    /// The URL of a redirect. `port` is that of the listener, unless it is the usual one. A proxy may have ended TLS.
    pub fn relocated(&self, to: &Relocation, is_https: bool, port: Option<u16>) -> Result<String, Refusal> {
        let usual_port = |is_https: bool| if is_https { 443 } else { 80 };
        let port = to.port.or(to.is_https.map(usual_port)).or(port);
        let is_https = to.is_https.unwrap_or(is_https);
        let host = to.host.as_deref().map_or_else(|| self.host(), Cow::Borrowed);
        if host.is_empty() {
            return Err(Refusal::bad("a request needs the header Host"));
        }
        let port = port.filter(|port| *port != usual_port(is_https)).map(|port| format!(":{port}")).unwrap_or_default();
        let rest = match &to.path {
            Some(path) => self.rewritten(&path.apply(self.path()))?,
            None => self.path_and_query.clone(),
        };
        Ok(format!("{}://{host}{port}{}", scheme(is_https), utf8_percent_encode(rest.as_str(), IN_LOCATION)))
    }

    /// The whole URL.
    pub fn url(&self, is_https: bool) -> String {
        self.expand("$scheme://$http_host$request_uri", is_https)
    }

    /// The URL of a sign-in page, with this request's URL in its parameter `rd`.
    pub fn sign_in_url(&self, template: &str, is_https: bool) -> String {
        let page = self.expand(template, is_https);
        if template.contains("?rd=") || template.contains("&rd=") {
            return page;
        }
        let separator = if page.contains('?') { '&' } else { '?' };
        format!("{page}{separator}rd={}", utf8_percent_encode(&self.url(is_https), IN_PARAMETER))
    }
}

fn join<const N: usize>(path: &str, queries: [Option<&str>; N]) -> Result<PathAndQuery, Refusal> {
    let mut joined = path.to_owned();
    for (position, query) in queries.into_iter().flatten().enumerate() {
        joined.extend([if position == 0 { "?" } else { "&" }, query]);
    }
    PathAndQuery::try_from(joined).map_err(|_| Refusal::bad("the path is too long, or has a forbidden character"))
}

/// The authority of the URI counts before the header `Host` (RFC 9112, section 3.2.2). In HTTP/2 they must agree.
fn authority_of(head: &Parts) -> Result<HeaderValue, Refusal> {
    let mut hosts = head.headers.get_all(header::HOST).into_iter();
    let host = hosts.next();
    if hosts.next().is_some() {
        return Err(Refusal::bad("a request must not have two headers Host"));
    }
    let authority = match (head.uri.authority().map(|authority| authority.as_str()), host) {
        (Some(authority), Some(host))
            if head.version == Version::HTTP_2 && !host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()) =>
        {
            return Err(Refusal::bad("the header Host differs from :authority"));
        }
        (Some(authority), _) => HeaderValue::from_str(authority).ok(),
        (None, Some(host)) => Some(host.clone()),
        (None, None) if head.version == Version::HTTP_10 => return Ok(HeaderValue::from_static("")),
        (None, None) => return Err(Refusal::bad("a request needs the header Host")),
    };
    let authority = authority.filter(|authority| authority.to_str().is_ok_and(is_authority));
    authority.ok_or(Refusal::bad("the host must be a name or an address, with an optional port"))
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
    fn variables_get_their_values_once() {
        let target = target("/x/../\\ä$host?b=c&d").expect("a target");
        for (template, want) in [
            ("$scheme://$host$request_uri", "https://a.example/%5C%C3%A4$host?b=c&d"),
            ("$http_host $other$", "A.example:8080 $other$"),
            ("?rd=$escaped_request_uri", "?rd=%2F%5C%25C3%25A4%24host%3Fb%3Dc%26d"),
        ] {
            assert_eq!(target.expand(template, true), want);
        }
        assert_eq!(target.rewritten("a//b?e=f").expect("a path"), "/a/b?e=f&b=c&d");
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
