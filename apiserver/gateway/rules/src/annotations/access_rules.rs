//! Parses the ingress-nginx annotations for *access rules*, which restrict clients: source ranges, rate limits and
//! authentication. The routing table of the gateway (minipod's built-in ingress proxy) calls them `guards`.

use minipod_api_types::ServiceBackendPort;
use minipod_routing::{
    route::{AccessRules, ConnectionLimit, ExternalAuth, Protocol, RateLimit},
    table::Range,
};

use super::{
    actions::location,
    headers,
    reader::{Parsed, Reader, checked, number},
    snippets::{self, SnippetContext},
};
use crate::{endpoints::BackendRef, passwords::SecretType, text};

/// The default of `limit-burst-multiplier` in ingress-nginx.
const BURST_MULTIPLIER: u32 = 5;
const REALM: &str = "Authentication required";

/// The access rules as the annotations specify them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct AccessRuleOptions {
    /// The access rules that need no other object.
    pub plain: AccessRules,
    pub basic: Option<BasicOptions>,
    pub external: Option<ExternalOptions>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct BasicOptions {
    /// `NAMESPACE/NAME`.
    pub secret: String,
    pub secret_type: SecretType,
    pub realm: String,
}

#[derive(Debug, PartialEq)]
pub(crate) struct ExternalOptions {
    pub server: AuthServer,
    /// The auth subrequest, without its backend. Its protocol is that of the URL.
    pub auth_request: ExternalAuth,
    /// `NAMESPACE/NAME` of a ConfigMap with more headers for the auth subrequest.
    pub header_map: Option<String>,
}

/// The server that `auth-url` points to.
#[derive(Debug, PartialEq)]
pub(crate) enum AuthServer {
    /// A Service. If it is in another namespace, access to it must be granted.
    Service(BackendRef),
    /// The backend behind one of this host's routes.
    Host(String),
    /// The backend behind a route on the request's own host.
    SameHost,
}

pub(super) fn read(reader: &mut Reader, namespace: &str) -> AccessRuleOptions {
    let old_spelling = reader.guard("limit-whitelist", text::ranges);
    let exempt = reader.guard("limit-allowlist", text::ranges).or(old_spelling).unwrap_or_default();
    let connections = reader.guard("limit-connections", number).filter(|limit| *limit > 0);
    let satisfy = reader.guard("satisfy", |text| checked(text, matches!(text, "all" | "any"), "all or any"));
    let basic = basic(reader, namespace);
    let external = external(reader, namespace);
    let old_spelling = reader.guard("whitelist-source-range", allowed_ranges);
    let plain = AccessRules {
        allowed: reader.guard("allowlist-source-range", allowed_ranges).or(old_spelling).unwrap_or_default(),
        denied: reader.guard("denylist-source-range", text::ranges).unwrap_or_default(),
        connections: connections.map(|limit| ConnectionLimit { limit, exempt: exempt.clone() }),
        rate: rate(reader, exempt),
        is_any_enough: satisfy.as_deref() == Some("any") && (basic.is_some() || external.is_some()),
        ..AccessRules::default()
    };
    AccessRuleOptions { plain, basic, external }
}

/// In a route, an empty list would let all clients in.
fn allowed_ranges(text: &str) -> Parsed<Vec<Range>> {
    let ranges = text::ranges(text)?;
    if ranges.is_empty() { Err("at least one range, such as 192.0.2.0/24".to_owned()) } else { Ok(ranges) }
}

/// If two limits are set, the one that allows fewer requests per minute applies.
fn rate(reader: &mut Reader, exempt: Vec<Range>) -> Option<RateLimit> {
    let multiplier = reader.guard("limit-burst-multiplier", number).filter(|it| *it > 0).unwrap_or(BURST_MULTIPLIER);
    let limits = [("limit-rps", 60), ("limit-rpm", 1)].map(|(name, in_a_minute)| {
        let limit = reader.guard(name, number).filter(|limit| *limit > 0)?;
        Some((limit.saturating_mul(in_a_minute), limit.saturating_mul(multiplier)))
    });
    limits.into_iter().flatten().min().map(|(per_minute, burst)| RateLimit { per_minute, burst, exempt })
}

fn basic(reader: &mut Reader, namespace: &str) -> Option<BasicOptions> {
    match (reader.has("auth-type"), reader.has("auth-secret")) {
        (true, false) => reader.refuse_incomplete("auth-type", "auth-secret"),
        (false, true) => reader.refuse_incomplete("auth-secret", "auth-type"),
        _ => {}
    }

    let secret = |text: &str| {
        text::own_key(text, namespace).ok_or_else(|| "the name of a Secret in the Ingress's namespace".to_owned())
    };
    let secret_type = |text: &str| match text {
        "auth-file" => Ok(SecretType::File),
        "auth-map" => Ok(SecretType::Map),
        _ => Err("auth-file or auth-map".to_owned()),
    };

    let realm = |text: &str| {
        let is_valid = text::is_header_value(text) && !text.contains(['"', '\\']);
        checked(text, is_valid, "a text in ASCII without quotes and backslashes")
    };

    reader.guard("auth-type", |text| checked(text, text == "basic", "basic"));
    let secret_type = reader.guard("auth-secret-type", secret_type).unwrap_or(SecretType::File);
    let realm = reader.option("auth-realm", realm).unwrap_or_else(|| REALM.to_owned());
    reader.guard("auth-secret", secret).map(|secret| BasicOptions { secret, secret_type, realm })
}

fn external(reader: &mut Reader, namespace: &str) -> Option<ExternalOptions> {
    // Such an Ingress relies on the setting `global-auth-url` of ingress-nginx.
    for name in ["auth-signin", "auth-response-headers", "auth-method", "auth-snippet"] {
        if reader.has(name) && !reader.has("auth-url") {
            reader.refuse_incomplete(name, "auth-url");
        }
    }

    let sign_in = reader.guard("auth-signin", location);
    let names = |list: &str| text::items(list).map(headers::name).collect::<Parsed<Vec<_>>>();
    let response_headers = reader.guard("auth-response-headers", names).unwrap_or_default();
    let method = |text: &str| {
        checked(
            text,
            ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"].contains(&text),
            "a method such as GET",
        )
    };
    let method = reader.essential("auth-method", method).filter(|method| method != "GET");
    let parameter = |text: &str| {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        checked(text, is_plain && text::is_token(text), "the name of a parameter, such as rd")
    };
    let sign_in_parameter = reader.essential("auth-signin-redirect-param", parameter);
    let redirect = reader.essential("auth-request-redirect", |url| headers::set("x-auth-request-redirect", url));
    let snippet = reader.snippet("auth-snippet", |text| snippets::read(text, SnippetContext::AuthRequest));
    let request_headers = redirect.into_iter().chain(snippet.headers.request).collect();
    let header_map = reader.essential("auth-proxy-set-headers", |name| headers::config_map(name, namespace));
    let (server, auth_request) = reader.guard("auth-url", auth_url)?;

    let auth_request =
        ExternalAuth { sign_in, response_headers, sign_in_parameter, method, request_headers, ..auth_request };
    Some(ExternalOptions { server, auth_request, header_map })
}

fn auth_url(url: &str) -> Parsed<(AuthServer, ExternalAuth)> {
    let wanted = || "a URL such as http://SERVICE.NAMESPACE.svc.cluster.local/check or https://$host/check".to_owned();
    let (scheme, rest) = url.split_once("://").filter(|_| text::is_url_text(url)).ok_or_else(wanted)?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (protocol, default_port) = match scheme {
        "http" | "$scheme" => (Protocol::Http, 80),
        "https" => (Protocol::Https, 443),
        _ => return Err(wanted()),
    };
    let server = match authority {
        _ if path.contains('#') => None,
        "$host" | "$http_host" => Some(AuthServer::SameHost),
        _ if text::is_authority(authority) => named_server(&authority.to_ascii_lowercase(), default_port),
        _ => None,
    };

    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let auth_request = ExternalAuth { protocol, host: authority.to_owned(), path, ..ExternalAuth::default() };
    Ok((server.ok_or_else(wanted)?, auth_request))
}

fn named_server(authority: &str, default_port: u16) -> Option<AuthServer> {
    let (name, number) = match authority.split_once(':') {
        Some((name, port)) => (name, port.parse().ok()?),
        None => (authority, default_port),
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    let service = BackendRef::of_dns_name(name, ServiceBackendPort { number: number.into(), ..Default::default() });
    service.map(AuthServer::Service).or_else(|| text::is_name(name).then(|| AuthServer::Host(name.to_owned())))
}
