//! Gateway API names, and how a request is routed through a Gateway: from its port to a listener, and from there to the
//! listener's sites (virtual hosts). In lower case, *gateway* means minipod's ingress proxy, which implements Gateways.

use std::{borrow::Cow, fmt, ops::Range};

use serde::{Deserialize, Serialize};

/// The API group.
pub const GROUP: &str = "gateway.networking.k8s.io";
/// The ports used for Gateways inside the gateway's network namespace. They are below the kernel's ephemeral port
/// range.
pub const INNER_PORTS: Range<u16> = 10_000..32_768;

/// The kinds of the Gateway API that minipod reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are those of the Gateway API")]
pub enum ApiKind {
    GatewayClass,
    Gateway,
    GrpcRoute,
    HttpRoute,
    TlsRoute,
    ReferenceGrant,
    BackendTlsPolicy,
}

impl ApiKind {
    const ALL: [ApiKind; 7] = [
        ApiKind::GatewayClass,
        ApiKind::Gateway,
        ApiKind::GrpcRoute,
        ApiKind::HttpRoute,
        ApiKind::TlsRoute,
        ApiKind::ReferenceGrant,
        ApiKind::BackendTlsPolicy,
    ];
    /// The kinds of routes.
    pub const ROUTES: [ApiKind; 3] = [ApiKind::GrpcRoute, ApiKind::HttpRoute, ApiKind::TlsRoute];

    fn names(self) -> (&'static str, &'static str) {
        match self {
            ApiKind::GatewayClass => ("GatewayClass", "gatewayclasses"),
            ApiKind::Gateway => ("Gateway", "gateways"),
            ApiKind::GrpcRoute => ("GRPCRoute", "grpcroutes"),
            ApiKind::HttpRoute => ("HTTPRoute", "httproutes"),
            ApiKind::TlsRoute => ("TLSRoute", "tlsroutes"),
            ApiKind::ReferenceGrant => ("ReferenceGrant", "referencegrants"),
            ApiKind::BackendTlsPolicy => ("BackendTLSPolicy", "backendtlspolicies"),
        }
    }

    /// The field `kind` of its objects.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.names().0
    }

    /// The name in URLs and roles.
    #[must_use]
    pub fn plural(self) -> &'static str {
        self.names().1
    }

    /// Parses a kind's name or plural, ignoring case. The group is optional.
    #[must_use]
    pub fn parse(word: &str) -> Option<ApiKind> {
        let word = word.strip_suffix(GROUP).and_then(|word| word.strip_suffix('.')).unwrap_or(word);
        ApiKind::ALL
            .into_iter()
            .find(|kind| [kind.name(), kind.plural()].iter().any(|it| it.eq_ignore_ascii_case(word)))
    }

    /// Whether `minictl why` can explain an object of this kind.
    #[must_use]
    pub fn has_explanation(self) -> bool {
        self == ApiKind::Gateway || ApiKind::ROUTES.contains(&self)
    }
}

/// Identifies a Gateway API object. Its string form, `NAMESPACE/KIND/NAME`, cannot collide with an Ingress key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source {
    /// The kind.
    pub kind: ApiKind,
    /// Empty for a GatewayClass.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl Source {
    /// Identifies an object.
    #[must_use]
    pub fn new(kind: ApiKind, namespace: &str, name: &str) -> Source {
        Source { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Parses the string form; `None` for an Ingress key.
    #[must_use]
    pub fn parse(text: &str) -> Option<Source> {
        let (namespace, rest) = text.split_once('/')?;
        let (kind, name) = rest.split_once('/')?;
        Some(Source::new(ApiKind::parse(kind)?, namespace, name))
    }

    /// Parses a custom resource's datastore key.
    #[must_use]
    pub fn of_stored_key(key: &str) -> Option<Source> {
        let (plural, rest) = key.strip_prefix(GROUP)?.strip_prefix('/')?.split_once('/')?;
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        Some(Source::new(ApiKind::ALL.into_iter().find(|kind| kind.plural() == plural)?, namespace, name))
    }

    /// `NAMESPACE/NAME`, or the name alone.
    #[must_use]
    pub fn key(&self) -> String {
        if self.namespace.is_empty() { self.name.clone() } else { format!("{}/{}", self.namespace, self.name) }
    }

    /// The inverse of [`Source::of_stored_key`].
    #[must_use]
    pub fn stored_key(&self) -> String {
        format!("{GROUP}/{}/{}", self.kind.plural(), self.key())
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.namespace, self.kind.name(), self.name)
    }
}

/// One port of a Gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Port {
    /// `NAMESPACE/NAME` of the Gateway.
    pub gateway: String,
    /// The port at the Gateway's address.
    pub number: u16,
    /// The port in [`INNER_PORTS`] that the Gateway's Service targets.
    pub inner: u16,
    /// Either all have TLS, or none has. No two have the same host.
    pub listeners: Vec<Listener>,
}

/// One listener of a Gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Listener {
    /// `NAMESPACE/GATEWAY/LISTENER`. The [sites](crate::table::Site) of the listener have this name.
    pub name: String,
    /// A name, or a wildcard for one or more labels. Empty: all hosts.
    pub host: String,
    /// The protocol of its clients.
    pub mode: Mode,
    /// The names of its [certificates](crate::table::Certificate).
    pub certificates: Vec<String>,
}

/// The protocol of a listener.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Mode {
    /// HTTP without TLS.
    #[default]
    Http,
    /// HTTP with TLS.
    Https,
    /// The gateway terminates TLS and forwards plaintext.
    Terminate,
    /// The backend terminates TLS.
    Passthrough,
}

impl Port {
    /// The port's routing table key, without its prefix.
    #[must_use]
    pub fn name_of(gateway: &str, number: u16) -> String {
        format!("{gateway}:{number}")
    }

    /// Whether connections start with a TLS handshake.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.listeners.iter().any(|listener| listener.mode != Mode::Http)
    }

    /// The listener with the most specific host. It alone gets the requests for that host.
    #[must_use]
    pub fn listener(&self, host: &str) -> Option<&Listener> {
        let fitting = self.listeners.iter().filter(|listener| covers(&listener.host, host));
        fitting.max_by_key(|listener| (listener.host == host, listener.host.len()))
    }
}

impl Listener {
    /// The names of the sites that may have a route for a host, the most specific first. A request that matches no
    /// route of one site continues to the next.
    pub fn sites<'a>(&'a self, host: &'a str) -> impl Iterator<Item = String> + 'a {
        let wildcards = host.match_indices('.').map(|(dot, _)| Cow::Owned(format!("*{}", &host[dot..])));
        let hosts = std::iter::once(Cow::Borrowed(host)).chain(wildcards).chain([Cow::Borrowed("")]);
        hosts.map(|host| format!("{}/{host}", self.name))
    }
}

/// Whether the host pattern `broad` matches every name that `narrow` matches.
#[must_use]
pub fn covers(broad: &str, narrow: &str) -> bool {
    match broad.strip_prefix('*') {
        Some(end) => narrow.len() > end.len() && narrow.ends_with(end),
        None => broad.is_empty() || broad == narrow,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_listener_gets_a_host() {
        let listener = |host: &str| Listener { name: "l".into(), host: host.into(), ..Listener::default() };
        let hosts = ["*.b.example", "", "a.b.example", "*.example"];
        let port = Port { listeners: hosts.map(listener).into(), ..Port::default() };
        let found = ["a.b.example", "c.d.b.example", "b.example", "example", ""]
            .map(|host| port.listener(host).map(|it| it.host.as_str()));
        assert_eq!(found, ["a.b.example", "*.b.example", "*.example", "", ""].map(Some));
        assert_eq!(port.listeners[0].sites("a.b.c").collect::<Vec<_>>(), ["l/a.b.c", "l/*.b.c", "l/*.c", "l/"]);
    }

    #[test]
    fn a_route_source_parses_its_own_string_form() {
        for source in [Source::new(ApiKind::HttpRoute, "a", "b.c"), Source::new(ApiKind::GatewayClass, "", "b")] {
            assert_eq!(Source::parse(&source.to_string()).as_ref(), Some(&source));
            assert_eq!(Source::of_stored_key(&source.stored_key()), Some(source));
        }
        assert_eq!(Source::parse("a/gateway"), None);
        assert_eq!(ApiKind::parse("httproutes.gateway.networking.k8s.io"), Some(ApiKind::HttpRoute));
        assert_eq!(ApiKind::parse("gateways.networking.istio.io"), None);
    }
}
