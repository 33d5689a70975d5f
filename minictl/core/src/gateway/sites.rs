//! Sites: parses Ingress hostnames on the command line, and builds the URLs at which a user reaches them.

use std::net::IpAddr;

use minipod_proto::names;

use crate::local_clusters::SitePorts;

/// An Ingress, Gateway or route that the gateway (the built-in ingress proxy) serves.
pub(crate) struct RouteObject<'a> {
    /// Empty for an Ingress.
    pub kind: &'static str,
    pub name: &'a str,
}

impl RouteObject<'_> {
    /// Reads `KIND/NAME`; `None` for another kind.
    pub fn parse(word: &str) -> Option<RouteObject<'_>> {
        let (kind, name) = word.split_once('/')?;
        match minipod_routing::gateway_api::ApiKind::parse(kind).filter(|kind| kind.has_explanation()) {
            Some(kind) => Some(RouteObject { kind: kind.name(), name }),
            None => {
                Some(RouteObject { kind: "", name: crate::targets::name_of(minipod_proto::Kind::Ingress, word).ok()? })
            }
        }
    }
}

/// Parses an Ingress host: a lower-case name, which may begin with `*.`.
pub(crate) fn host(text: &str) -> Result<String, String> {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let bare = rest.split(['/', ':', '?']).next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    let name = bare.strip_prefix("*.").unwrap_or(&bare);
    if text.parse::<IpAddr>().is_ok() || name.parse::<IpAddr>().is_ok() {
        Err("want a name such as shop.example.org, and not an address".to_owned())
    } else if !text.is_ascii() {
        Err("want the name in its ASCII form, which has parts that begin with xn--".to_owned())
    } else if bare.len() > 253 || name.split('.').any(|label| names::dns_label(label).is_err()) {
        Err("want a name such as shop.example.org or *.example.org: letters, digits, dashes and dots".to_owned())
    } else if bare.eq_ignore_ascii_case(text) && bare != text {
        Err(format!("want lower case: {bare}"))
    } else if bare != text {
        Err(format!("want only the name, without a scheme, a port, a path or a last dot: {bare}"))
    } else {
        Ok(bare)
    }
}

/// Whether browsers resolve this name to loopback (RFC 6761).
pub(crate) fn is_localhost(host: &str) -> bool {
    host == "localhost" || host.ends_with(".localhost")
}

/// The URL for a host that `expose` has given a route. `ports` are the loopback ports that forward to a local cluster's
/// gateways.
pub fn url(host: &str, path: &str, ports: Option<SitePorts>) -> String {
    match ports {
        _ if !is_localhost(host) => format!("https://{host}{path}"),
        Some(ports) => format!("http://{host}:{}{path}", ports.http),
        None => format!("http://{host}{path}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_host_gets_advice() {
        for good in ["shop", "shop.example.org", "*.example.org", "xn--bcher-kva.example", "1.example"] {
            assert_eq!(host(good).as_deref(), Ok(good));
        }

        for (bad, advice) in [
            ("https://Shop.example.org/cart", "a path or a last dot: shop.example.org"),
            ("shop.localhost:8080", "a path or a last dot: shop.localhost"),
            ("shop.example.", "a path or a last dot: shop.example"),
            ("Shop.example", "lower case: shop.example"),
            ("192.0.2.1", "not an address"),
            ("::1", "not an address"),
            ("bücher.example", "xn--"),
            ("a.*.example", "dashes and dots"),
            ("a..example", "dashes and dots"),
            ("my_shop", "dashes and dots"),
            ("*", "dashes and dots"),
            ("", "dashes and dots"),
        ] {
            assert!(host(bad).is_err_and(|error| error.contains(advice)), "{bad}: {:?}", host(bad));
        }
    }

    #[test]
    fn an_accepted_host_is_unchanged_and_valid() {
        let pieces = ["a", "B", "1", ".", ".", "-", "*.", ":", "/", "://", "ä", "?", " "];
        let mut random = fastrand::Rng::with_seed(1);
        let mut accepted = 0;
        for _ in 0..20_000 {
            let text: String = (0..random.usize(..6)).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let Ok(name) = host(&text) else { continue };
            accepted += 1;
            assert!(name == text && names::dns_subdomain(name.strip_prefix("*.").unwrap_or(&name)).is_ok(), "{text}");
        }

        assert!(accepted > 500, "{accepted}");
    }

    #[test]
    fn only_a_name_of_this_machine_gets_the_local_port() {
        let ports = Some(SitePorts { http: 1, https: 2 });
        let urls = [url("a.localhost", "/", ports), url("a.localhost", "/b", None), url("alocalhost", "/", ports)];
        assert_eq!(urls, ["http://a.localhost:1/", "http://a.localhost/b", "https://alocalhost/"]);
    }
}
