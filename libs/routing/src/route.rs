//! One route of a site (virtual host) in the routing table of the gateway, minipod's ingress proxy.
//!
//! The gateway evaluates a route in this order: destination address, HTTPS redirect, source ranges, rate and connection
//! limits, CORS preflight, basic authentication, external authentication, body size, and finally the action.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{conditions::Conditions, table::Range};

/// Matches requests, and says how to handle them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Route {
    /// `NAMESPACE/NAME` of the Ingress, or the string form of a [`Source`](crate::gateway_api::Source).
    pub source: String,
    /// The paths that the route matches.
    pub path: PathMatch,
    /// Additional match conditions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<Box<Conditions>>,
    /// Whether a request over plain HTTP gets a redirect (308) to HTTPS.
    pub needs_https: bool,
    /// The access rules, which are checked before the action.
    pub guards: AccessRules,
    /// The CORS settings.
    pub cors: Option<Cors>,
    /// The header edits that an Ingress specifies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Box<Headers>>,
    /// The action for a request that has passed the access rules.
    pub action: Action,
}

impl Route {
    /// The names of all backends that a request may need, including the auth server and the canary.
    #[must_use]
    pub fn backends(&self) -> Vec<&str> {
        let mut names = Vec::from_iter(self.guards.external.iter().map(|auth| auth.backend.as_str()));
        for forward in self.action.forwards() {
            names.push(&forward.backend);
            names.extend(forward.canary.iter().map(|canary| canary.backend.as_str()));
        }
        names
    }
}

/// Header edits, with [variables](VARIABLES) in their values. An empty value is not sent. A gateway skips hop-by-hop
/// headers, and `Content-Length`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Headers {
    /// Changes to a request that has passed the access rules.
    pub request: Vec<HeaderEdit>,
    /// Changes to every response, including those that the gateway generates.
    pub answer: Vec<HeaderEdit>,
}

/// A match on a path in its [normalized form](crate::path).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PathMatch {
    /// This path alone.
    Exact(String),
    /// This path and those below it. `/a` and `/a/` both match `/a`, `/a/` and `/a/b`, but not `/ab`.
    Prefix(String),
    /// Paths whose start matches this regular expression, ignoring case.
    Pattern(String),
}

impl Default for PathMatch {
    fn default() -> PathMatch {
        PathMatch::Prefix("/".to_owned())
    }
}

/// How a request is handled.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Action {
    /// The request is proxied to a backend.
    Forward(Box<Forward>),
    /// The gateway responds with a redirect.
    Redirect {
        /// 301, 302, 303, 307 or 308.
        status: u16,
        /// A URL or a path, with [variables](VARIABLES).
        location: String,
    },
    /// The gateway responds with a redirect to the request's URL, with some parts replaced.
    Relocate(Box<Relocation>),
    /// One of these actions is chosen at random, by weight.
    Split(Vec<WeightedAction>),
    /// An action combined with header edits.
    Edit(Box<ActionWithHeaderEdits>),
    /// The gateway responds with an error, because the route lacks a valid backend or filter.
    Fail {
        /// The status.
        status: u16,
        /// The explanation for `minictl why`. It is never sent to clients.
        cause: String,
    },
    /// The gateway responds with 503, because the route is not safe to serve. `minictl why` has the reason.
    #[default]
    Refuse,
}

impl Action {
    /// All proxy targets that the action can lead to.
    #[must_use]
    pub fn forwards(&self) -> Vec<&Forward> {
        match self {
            Action::Forward(forward) => vec![forward],
            Action::Split(shares) => shares.iter().flat_map(|share| share.action.forwards()).collect(),
            Action::Edit(edited) => edited.action.forwards(),
            Action::Redirect { .. } | Action::Relocate(_) | Action::Fail { .. } | Action::Refuse => Vec::new(),
        }
    }
}

/// One of the actions of an [`Action::Split`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WeightedAction {
    /// More than 0.
    pub weight: u32,
    /// The action.
    pub action: Action,
}

/// An action combined with header edits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ActionWithHeaderEdits {
    /// Request header edits, applied in order.
    pub request: Vec<HeaderEdit>,
    /// Response header edits.
    pub answer: Vec<HeaderEdit>,
    /// The action.
    pub action: Action,
}

/// A header edit. The first string is the header name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HeaderEdit {
    /// Replaces all values.
    Set(String, String),
    /// Adds a value after the others.
    Add(String, String),
    /// Removes all values.
    Remove(String),
}

/// The parts of a URL that a redirect replaces. The query is preserved.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Relocation {
    /// 301, 302, 303, 307 or 308.
    pub status: u16,
    /// Whether the scheme is `https`.
    pub is_https: Option<bool>,
    /// The host.
    pub host: Option<String>,
    /// `None`: the default port of the new scheme. Without a new scheme it is the listener's port.
    pub port: Option<u16>,
    /// The path.
    pub path: Option<NewPath>,
}

/// A replacement for a path, or for its prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum NewPath {
    /// The whole path.
    Full(String),
    /// The leading segments. They are counted, because their byte length depends on how the client escaped them.
    Prefix {
        /// The number of segments to replace.
        segments: usize,
        /// The new prefix.
        with: String,
    },
}

impl NewPath {
    /// The new path for a path in its normalized form.
    #[must_use]
    pub fn apply(&self, path: &str) -> String {
        let new = match self {
            NewPath::Full(new) => new.clone(),
            NewPath::Prefix { segments, with } => {
                let rest = path.match_indices('/').nth(*segments).map_or("", |(slash, _)| &path[slash..]);
                format!("{}{rest}", with.trim_end_matches('/'))
            }
        };
        if new.starts_with('/') { new } else { format!("/{new}") }
    }
}

/// The variables in a redirect's location, in [`Headers`] and in an [`ExternalAuth`]. They mean the same as in
/// ingress-nginx. No name is a prefix of another.
pub const VARIABLES: [&str; 21] = [
    "$args",
    "$best_http_host",
    "$escaped_request_uri",
    "$host",
    "$http_host",
    "$http_origin",
    "$is_args",
    "$pass_access_scheme",
    "$proxy_add_x_forwarded_for",
    "$query_string",
    "$remote_addr",
    "$remote_user",
    "$req_id",
    "$request_id",
    "$request_method",
    "$request_uri",
    "$scheme",
    "$server_name",
    "$server_port",
    "$uri",
    LITERAL_DOLLAR,
];
/// The variable that expands to a literal `$`.
pub const LITERAL_DOLLAR: &str = "${literal_dollar}";

/// How a request is proxied to a backend.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Forward {
    /// The name of a [`Backend`](crate::table::Backend).
    pub backend: String,
    /// The protocol that its endpoints speak.
    pub protocol: Protocol,
    /// The new path. `$1` to `$9` expand to the capture groups of a [`PathMatch::Pattern`]. The query is preserved.
    pub rewrite: Option<String>,
    /// The header `X-Forwarded-Prefix`, with `$1` to `$9` as in `rewrite`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded_prefix: Option<String>,
    /// The new path of a route without a pattern.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_path: Option<NewPath>,
    /// Timeout from the request headers to the response headers, including all retries. `None`: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer_timeout_ms: Option<u64>,
    /// The header `Host` for the backend, instead of the client's.
    pub host: Option<String>,
    /// A larger body gets 413. `None`: no limit.
    pub max_body_bytes: Option<u64>,
    /// Connect timeout for one endpoint. `None`: the gateway's default.
    pub connect_timeout_ms: Option<u64>,
    /// Idle timeout for reading from the backend. `None`: the gateway's default.
    pub read_timeout_ms: Option<u64>,
    /// Idle timeout for writing to the backend. `None`: the gateway's default.
    pub send_timeout_ms: Option<u64>,
    /// The session affinity cookie.
    pub sticky: Option<StickyCookie>,
    /// Requests with equal values for these parts go to the same endpoint, unless an affinity cookie selects one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hash_by: Vec<RequestPart>,
    /// Another backend for some of the requests.
    pub canary: Option<Canary>,
}

/// A part of a request, with its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RequestPart {
    /// One of the [`VARIABLES`].
    Variable(String),
    /// A query parameter, matched case-insensitively.
    Parameter(String),
    /// A header, as the backend gets it.
    Header(String),
    /// A cookie.
    Cookie(String),
}

/// The protocol of a backend. As in ingress-nginx, the gateway does not check the certificate of an endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    /// HTTP/1.1.
    #[default]
    Http,
    /// HTTP/1.1 with TLS.
    Https,
    /// HTTP/2 without TLS, as for gRPC.
    H2c,
    /// HTTP/2 with TLS.
    H2,
}

/// A cookie that identifies an endpoint without revealing its address.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StickyCookie {
    /// The cookie's name.
    pub name: String,
    /// Its attribute `Path`.
    pub path: String,
    /// Its attribute `Max-Age`.
    pub max_age_s: Option<u64>,
    /// Its attribute `SameSite`.
    pub same_site: Option<String>,
}

/// An alternative backend for some requests. The header takes precedence, then the cookie, then the weight. The header
/// and cookie apply only if their value is `always` or `never`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Canary {
    /// `NAMESPACE/NAME` of its Ingress.
    pub source: String,
    /// The name of a [`Backend`](crate::table::Backend).
    pub backend: String,
    /// The name of the header.
    pub header: Option<String>,
    /// If set, this header value selects the canary, and all other values are ignored.
    pub header_value: Option<String>,
    /// The name of the cookie.
    pub cookie: Option<String>,
    /// The canary gets `weight` of `total` requests.
    pub weight: u32,
    /// See `weight`.
    pub total: u32,
}

/// The checks that a request must pass.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessRules {
    /// The gateway's own addresses at which it serves the route. `None`: all. At another address, the next route with
    /// the same `path` gets the request. Without one the client gets 404, and never a route with a shorter path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<IpAddr>>,
    /// A client outside of these ranges gets 403. Empty: all clients pass.
    pub allowed: Vec<Range>,
    /// A client in these ranges gets 403.
    pub denied: Vec<Range>,
    /// The limit for one client at one gateway. The routes of an Ingress share it.
    pub rate: Option<RateLimit>,
    /// The concurrent request limit for one client at one gateway. The routes of an Ingress share it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<ConnectionLimit>,
    /// Requires a user name and password.
    pub basic: Option<BasicAuth>,
    /// Delegates the decision to an external auth server.
    pub external: Option<ExternalAuth>,
    /// Whether satisfying any one of `allowed`, `basic` and `external` is enough. `denied` and the limits always apply.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_any_enough: bool,
}

/// A rate limit. Requests above it get 429.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RateLimit {
    /// Requests per minute.
    pub per_minute: u32,
    /// The burst size.
    pub burst: u32,
    /// The clients without a limit.
    pub exempt: Vec<Range>,
}

/// A limit on concurrent requests. Requests above it get 429. A WebSocket counts until it closes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ConnectionLimit {
    /// The maximum number of concurrent requests.
    pub limit: u32,
    /// The clients without a limit.
    pub exempt: Vec<Range>,
}

/// Basic authentication (RFC 7617).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct BasicAuth {
    /// The text that a browser may show.
    pub realm: String,
    /// The hash of each user's password, as `htpasswd` writes it. See [`HASHES`].
    pub users: std::collections::BTreeMap<String, String>,
}

/// The prefixes of the password hashes that a gateway can check: bcrypt, Apache's MD5, and SHA-1.
pub const HASHES: [&str; 5] = ["$2y$", "$2a$", "$2b$", "$apr1$", "{SHA}"];

/// An external auth server, which gets the headers of each request first. 2xx lets the request pass. 401 and 403 go to
/// the client. Every other outcome gives 500.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ExternalAuth {
    /// The name of a [`Backend`](crate::table::Backend).
    pub backend: String,
    /// The protocol that its endpoints speak.
    pub protocol: Protocol,
    /// The header `Host` of the auth request, with [variables](VARIABLES).
    pub host: String,
    /// The path and the query of the auth request, with [variables](VARIABLES).
    pub path: String,
    /// Auth response headers to forward to the route's backend. Client headers with these names are removed. An entry
    /// `NAME=SOURCE` renames the header `SOURCE`.
    pub response_headers: Vec<String>,
    /// If set, 401 becomes a redirect to this URL, with [variables](VARIABLES). The original URL is added as the `rd`
    /// parameter, unless that is already present.
    pub sign_in: Option<String>,
    /// The parameter name to use instead of `rd`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sign_in_parameter: Option<String>,
    /// The method of the auth request. `None`: GET.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// Final changes to the auth request's headers, following the rules of [`Headers`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub request_headers: Vec<HeaderEdit>,
}

/// The CORS response headers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Cors {
    /// `*`, origins such as `https://a.example:8443`, or `https://*.example` where `*` matches one label.
    pub origins: Vec<String>,
    /// The value of `Access-Control-Allow-Methods`.
    pub methods: String,
    /// The value of `Access-Control-Allow-Headers`.
    pub headers: String,
    /// The value of `Access-Control-Expose-Headers`; may be empty.
    pub exposed_headers: String,
    /// Whether responses have `Access-Control-Allow-Credentials: true`.
    pub allows_credentials: bool,
    /// The value of `Access-Control-Max-Age`.
    pub max_age_s: u64,
    /// Whether `*` has Gateway API semantics. It then matches several labels too, and the gateway responds with the
    /// request's own origin, method and headers, so that browsers accept it with credentials.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub echoes_wildcards: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_prefix_replaces_whole_segments() {
        for (path, segments, with, want) in [
            ("/a/b", 1, "/x/", "/x/b"),
            ("/a", 1, "/x", "/x"),
            ("/a/", 1, "/x", "/x/"),
            ("/a/b", 1, "", "/b"),
            ("/a", 1, "/", "/"),
            ("/%40a/b/c", 2, "/x", "/x/c"),
            ("/a", 0, "/x", "/x/a"),
        ] {
            assert_eq!(NewPath::Prefix { segments, with: with.into() }.apply(path), want, "{path} {with}");
        }
    }
}
