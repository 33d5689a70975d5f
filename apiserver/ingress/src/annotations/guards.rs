//! The annotations that keep clients out: source ranges, rate limits and authentication.

use minipod_routing::{
    route::{ExternalAuth, Guards, Protocol, Rate},
    table::Range,
};

use super::{
    actions::location,
    reader::{Parsed, Reader, checked, number},
};
use crate::{endpoints::BackendRef, objects::BackendPort, passwords::SecretType, text};

/// The default of `limit-burst-multiplier` in ingress-nginx.
const BURST_MULTIPLIER: u32 = 5;
const REALM: &str = "Authentication required";
/// An authentication must not replace these headers, because they frame the request or belong to the connection.
const FRAMING: [&str; 8] =
    ["connection", "content-length", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

/// The guards as the annotations state them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct GuardOptions {
    /// The guards that need no other object.
    pub plain: Guards,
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
    /// It lacks the backend. Its protocol is that of the URL.
    pub question: ExternalAuth,
}

/// The server that `auth-url` names.
#[derive(Debug, PartialEq)]
pub(crate) enum AuthServer {
    /// A Service of the Ingress's namespace.
    Service(BackendRef),
    /// The backend of a route of this host.
    Host(String),
    /// The backend of a route of the request's host.
    SameHost,
}

pub(super) fn read(reader: &mut Reader, namespace: &str) -> GuardOptions {
    let old_spelling = reader.guard("whitelist-source-range", allowed_ranges);
    let plain = Guards {
        allowed: reader.guard("allowlist-source-range", allowed_ranges).or(old_spelling).unwrap_or_default(),
        denied: reader.guard("denylist-source-range", text::ranges).unwrap_or_default(),
        rate: rate(reader),
        ..Guards::default()
    };
    reader.guard("satisfy", |text| checked(text, text == "all", "all, because a request must pass every guard"));
    GuardOptions { plain, basic: basic(reader, namespace), external: external(reader, namespace) }
}

/// In a route, an empty list would let all clients in.
fn allowed_ranges(text: &str) -> Parsed<Vec<Range>> {
    let ranges = text::ranges(text)?;
    if ranges.is_empty() { Err("at least one range, such as 192.0.2.0/24".to_owned()) } else { Ok(ranges) }
}

/// Of two limits, the one that allows fewer requests in a minute counts.
fn rate(reader: &mut Reader) -> Option<Rate> {
    let multiplier = reader.guard("limit-burst-multiplier", number).filter(|it| *it > 0).unwrap_or(BURST_MULTIPLIER);
    let old_spelling = reader.guard("limit-whitelist", text::ranges);
    let exempt = reader.guard("limit-allowlist", text::ranges).or(old_spelling).unwrap_or_default();
    let limits = [("limit-rps", 60), ("limit-rpm", 1)].map(|(name, in_a_minute)| {
        let limit = reader.guard(name, number).filter(|limit| *limit > 0)?;
        Some((limit.saturating_mul(in_a_minute), limit.saturating_mul(multiplier)))
    });
    limits.into_iter().flatten().min().map(|(per_minute, burst)| Rate { per_minute, burst, exempt })
}

fn basic(reader: &mut Reader, namespace: &str) -> Option<BasicOptions> {
    match (reader.has("auth-type"), reader.has("auth-secret")) {
        (true, false) => reader.refuse_incomplete("auth-type", "auth-secret"),
        (false, true) => reader.refuse_incomplete("auth-secret", "auth-type"),
        _ => {}
    }
    let secret = |text: &str| {
        let name = text.strip_prefix(namespace).and_then(|rest| rest.strip_prefix('/')).unwrap_or(text);
        checked(&format!("{namespace}/{name}"), text::is_name(name), "the name of a Secret in the Ingress's namespace")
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
    for name in ["auth-signin", "auth-response-headers"] {
        if reader.has(name) && !reader.has("auth-url") {
            reader.refuse_incomplete(name, "auth-url");
        }
    }
    let sign_in = reader.guard("auth-signin", location);
    let response_headers = reader.guard("auth-response-headers", header_names).unwrap_or_default();
    let ExternalOptions { server, question } = reader.guard("auth-url", |url| auth_url(url, namespace))?;
    Some(ExternalOptions { server, question: ExternalAuth { sign_in, response_headers, ..question } })
}

fn header_names(list: &str) -> Parsed<Vec<String>> {
    let name = |item: &str| {
        let name = item.to_ascii_lowercase();
        let wanted = format!("the name of a header that a backend may get instead of {}", text::quoted(item));
        checked(&name, text::is_token(&name) && !FRAMING.contains(&name.as_str()), &wanted)
    };
    text::items(list).map(name).collect()
}

fn auth_url(url: &str, namespace: &str) -> Parsed<ExternalOptions> {
    let wanted = || {
        format!(
            "a URL such as http://SERVICE.{namespace}.svc.cluster.local/check or https://$host/check. The server must \
             be in the Ingress's namespace"
        )
    };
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
        _ if text::is_authority(authority) => named_server(&authority.to_ascii_lowercase(), default_port, namespace),
        _ => None,
    };
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let question = ExternalAuth { protocol, host: authority.to_owned(), path, ..ExternalAuth::default() };
    Ok(ExternalOptions { server: server.ok_or_else(wanted)?, question })
}

/// `None` for a Service of another namespace.
fn named_server(authority: &str, default_port: u16, namespace: &str) -> Option<AuthServer> {
    let (name, number) = match authority.split_once(':') {
        Some((name, port)) => (name, port.parse().ok()?),
        None => (authority, default_port),
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    match name.split('.').collect::<Vec<_>>()[..] {
        [service, its_namespace, "svc"] | [service, its_namespace, "svc", "cluster", "local"] => {
            let backend = BackendRef::new(namespace, service, BackendPort { number, name: String::new() });
            backend.filter(|_| its_namespace == namespace).map(AuthServer::Service)
        }
        _ => text::is_name(name).then(|| AuthServer::Host(name.to_owned())),
    }
}
