//! Parses the address of a registry or mirror, as given in the node agent's flags.

use std::net::IpAddr;

use crate::reference;

/// `[http://|https://]HOST[:PORT][/PATH]`. The distribution specification has URLs of the form
/// `/v2/NAME/manifests/TAG`. PATH is a prefix of NAME. A `v2` in PATH marks where the API begins on the host: with
/// `/api/docker/v2/cache` the URLs are `/api/docker/v2/cache/NAME/manifests/TAG`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// `host[:port]`.
    pub host: String,
    /// Whether the registry speaks TLS. `None` if the address has no scheme.
    pub tls: Option<bool>,
    /// The path before `/v2/`, without leading or trailing slashes. Usually empty.
    pub api: String,
    /// The prefix of all image names on this host, without leading or trailing slashes.
    pub prefix: String,
}

impl Address {
    /// The address of the registry `host`, which is `host[:port]` as in an image's name.
    #[must_use]
    pub fn of_host(host: &str) -> Self {
        Self { host: host.to_owned(), tls: None, api: String::new(), prefix: String::new() }
    }

    /// Parses a mirror's address.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (tls, rest) = match text.split_once("://") {
            None => (None, text),
            Some(("http", rest)) => (Some(false), rest),
            Some(("https", rest)) => (Some(true), rest),
            Some((scheme, _)) => return Err(format!("{text:?}: {scheme}:// is neither http:// nor https://")),
        };
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_host(host) {
            return Err(format!("{text:?}: {host:?} is not a host name with an optional port"));
        }

        let parts: Vec<&str> = path.trim_matches('/').split('/').filter(|part| !part.is_empty()).collect();
        let (api, prefix) = match parts.iter().position(|part| *part == "v2") {
            Some(index) => (&parts[..index], &parts[index + 1..]),
            None => (&[][..], &parts[..]),
        };
        if let Some(bad) = prefix.iter().find(|part| !reference::is_valid_component(part)) {
            return Err(format!("{text:?}: the name of an image cannot begin with {bad:?}"));
        }
        if api.iter().any(|part| part.contains(['?', '#', '\\'])) {
            return Err(format!("{text:?}: want a path without ?, # and \\"));
        }

        Ok(Self { host: host.to_owned(), tls, api: api.join("/"), prefix: prefix.join("/") })
    }

    /// Parses a mirror's address into all its possible interpretations, in the order in which the agent tries them.
    ///
    /// A path without `v2` is ambiguous. For `host/cache` the agent first tries `host/v2/cache/NAME`. Then it tries
    /// `host/cache/v2/NAME`.
    ///
    /// # Errors
    /// As [`Address::parse`].
    pub fn parse_mirror(text: &str) -> Result<Vec<Self>, String> {
        let address = Self::parse(text);
        let (_, path) = text.split_once("://").map_or(text, |(_, rest)| rest).split_once('/').unwrap_or_default();
        let path = path.trim_matches('/');
        if path.is_empty() || path.split('/').any(|part| part == "v2") {
            return Ok(vec![address?]);
        }

        match (address, Self::parse(&format!("{text}/v2"))) {
            (Ok(address), below_path) => Ok(std::iter::once(address).chain(below_path).collect()),
            (Err(_), Ok(below_path)) => Ok(vec![below_path]),
            (Err(problem), Err(_)) => Err(problem),
        }
    }

    /// Parses the address of a registry, which has no path: `host[:port]`, with or without a scheme.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn parse_host(text: &str) -> Result<Self, String> {
        let address = Self::parse(text)?;
        // Docker writes the address of its own registry with the path `/v1/`, and other tools copy that. So this one
        // path is allowed.
        let is_bare = address.prefix.is_empty() && address.api.is_empty();
        if !is_bare && !text.ends_with("index.docker.io/v1/") {
            return Err(format!("{text:?}: want {} without a path", address.host));
        }

        let host = match address.host.as_str() {
            "index.docker.io" | "registry-1.docker.io" => "docker.io".to_owned(),
            _ => address.host,
        };
        Ok(Self { host, tls: address.tls, ..Self::of_host("") })
    }

    /// `host[:port][/prefix]`. This is the part of an image's name before the image's path. The agent uses it in errors
    /// and to find credentials.
    #[must_use]
    pub fn name(&self) -> String {
        joined(&self.host, &self.prefix)
    }

    /// The full name of an image on this host, without the host.
    #[must_use]
    pub fn repository(&self, path: &str) -> String {
        joined(&self.prefix, path)
    }

    /// Whether the host is this machine: `localhost` or a loopback address.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let (host, _) = reference::split_port(&self.host);
        let address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    }
}

/// Whether a string is `host[:port]`. Underscores are allowed, unlike in an image's name, because host names may
/// contain them.
fn is_host(text: &str) -> bool {
    let (host, port) = reference::split_port(text);
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let is_name = !host.is_empty() && host.bytes().all(is_word);
    // Excludes strings such as 1.2.3.400, which is neither a name nor an address.
    let is_url_host = reqwest::Url::parse(&format!("https://{host}/")).is_ok();
    (is_name || reference::is_registry(host)) && is_url_host && port.is_none_or(|port| port.parse::<u16>().is_ok())
}

fn joined(first: &str, second: &str) -> String {
    let slash = if first.is_empty() || second.is_empty() { "" } else { "/" };
    format!("{first}{slash}{second}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_operators_write_them() {
        for (text, tls, host, api, prefix) in [
            ("mirror.example", None, "mirror.example", "", ""),
            ("the_cache:5000", None, "the_cache:5000", "", ""),
            ("10.0.0.1:5000/", None, "10.0.0.1:5000", "", ""),
            ("http://10.0.0.1:5000", Some(false), "10.0.0.1:5000", "", ""),
            ("https://[::1]:5000/cache", Some(true), "[::1]:5000", "", "cache"),
            ("harbor.example/proxy/hub", None, "harbor.example", "", "proxy/hub"),
            ("https://harbor.example/v2/hub/", Some(true), "harbor.example", "", "hub"),
            ("a.example/api/docker/remote/v2", None, "a.example", "api/docker/remote", ""),
            ("a.example/API/v2/remote", None, "a.example", "API", "remote"),
        ] {
            let host = host.to_owned();
            let api = api.to_owned();
            let prefix = prefix.to_owned();
            assert_eq!(Address::parse(text), Ok(Address { host, tls, api, prefix }), "{text}");
        }

        for (text, part) in [
            ("", "\"\" is not a host name"),
            ("http://", "\"\" is not a host name"),
            ("ftp://a.example", "ftp:// is neither"),
            ("user:word@a.example", "is not a host name"),
            ("a.example:port", "is not a host name"),
            ("10.0.0.400:5000", "is not a host name"),
            ("a.example/Cache", "cannot begin with \"Cache\""),
            ("a.example/cache?x=y", "cannot begin with \"cache?x=y\""),
            ("a.example/api?x/v2", "without ?"),
        ] {
            assert!(
                Address::parse(text).is_err_and(|error| error.contains(part)),
                "{text}: {:?}",
                Address::parse(text)
            );
        }
    }

    #[test]
    fn any_string_parses_to_a_usable_address_or_an_error() {
        let parts = [
            "a", "a.b", "10.0.0.1", "[::1]", ":", ":5000", "/", "//", "v2", "http://", "https://", "@", "?", "#", "%",
            "é", "_", ".", "-", "A", "=", " ",
        ];

        let mut random = fastrand::Rng::with_seed(3);
        let mut good = 0;
        for _ in 0..20_000 {
            let text: String = (0..random.u32(1..7)).map(|_| *random.choice(&parts).expect("some")).collect();
            let Ok(address) = Address::parse(&text) else { continue };
            good += 1;
            let url = format!("https://{}/{}", address.host, address.repository("x"));
            let url = reqwest::Url::parse(&url).expect(&text);
            assert!(url.username().is_empty() && url.query().is_none() && url.path().ends_with("/x"), "{text}: {url}");
            assert_eq!(
                Address::parse(&address.name()),
                Ok(Address { tls: None, api: String::new(), ..address }),
                "{text}"
            );
        }

        assert!(good > 1000, "{good}");
    }

    #[test]
    fn a_registry_has_no_path() {
        for (text, host, tls) in [
            ("a.example:5000", "a.example:5000", None),
            ("http://a.example/", "a.example", Some(false)),
            ("https://index.docker.io/v1/", "docker.io", Some(true)),
            ("registry-1.docker.io", "docker.io", None),
        ] {
            assert_eq!(Address::parse_host(text), Ok(Address { tls, ..Address::of_host(host) }), "{text}");
        }

        let error = Address::parse_host("a.example/team").expect_err("with a path");
        assert!(error.contains("want a.example without a path"), "{error}");
    }

    #[test]
    fn a_mirror_path_is_a_repository_prefix_or_the_api_root() {
        let read = |text: &str| {
            let all = Address::parse_mirror(text)?;
            Ok::<_, String>(all.into_iter().map(|one| (one.api, one.prefix)).collect::<Vec<_>>())
        };

        let pairs = |all: &[(&str, &str)]| Ok(all.iter().map(|(api, name)| ((*api).into(), (*name).into())).collect());
        assert_eq!(read("a.example"), pairs(&[("", "")]));
        assert_eq!(read("https://a.example/"), pairs(&[("", "")]));
        assert_eq!(read("https://a.example/hub/cache/"), pairs(&[("", "hub/cache"), ("hub/cache", "")]));
        assert_eq!(read("a.example/api/v2/hub"), pairs(&[("api", "hub")]));
        assert_eq!(read("a.example/API"), pairs(&[("API", "")]));
        assert!(read("a.example/cache?x=y").is_err_and(|problem| problem.contains("cannot begin with")));
        assert!(read("ftp://a.example/cache").is_err());
    }

    #[test]
    fn repository_names_get_the_mirror_prefix() {
        let mirror = Address::parse("a.example/cache").expect("fine");
        assert_eq!(
            (mirror.name(), mirror.repository("library/x")),
            ("a.example/cache".into(), "cache/library/x".into())
        );
        let bare = Address::of_host("a.example");
        assert_eq!((bare.name(), bare.repository("library/x")), ("a.example".into(), "library/x".into()));
    }

    #[test]
    fn local_host_names_are_recognized() {
        for (host, is) in [
            ("localhost", true),
            ("localhost:5000", true),
            ("127.0.0.1:5000", true),
            ("127.8.8.8", true),
            ("[::1]:5000", true),
            ("10.0.0.1:5000", false),
            ("[fd00::1]:5000", false),
            ("localhost.example:5000", false),
            ("127.0.0.1.example", false),
        ] {
            assert_eq!(Address::of_host(host).is_loopback(), is, "{host}");
        }
    }
}
