//! Finds the route for a request, and the listener for a TLS connection. A *site* is the set of routes for one host
//! name.

use std::sync::Arc;

use http::{StatusCode, uri::PathAndQuery};
use minipod_routing::{
    HTTP_PORT, HTTPS_PORT,
    conditions::Request,
    gateway_api::{Listener, Mode, Port},
    matching::RouteMatch,
    path::{PathError, has_dot_segments},
    route::PathMatch,
};
use rustls::{SignatureScheme, sign::CertifiedKey};

use crate::{
    access::publishing,
    client::Client,
    message::{local_reply::LocalReply, target::Target},
    table::{CountedRoute, Site, Table},
};

const NO_HOST: LocalReply = LocalReply::new(StatusCode::NOT_FOUND, "no route has this host");
const NO_PATH: LocalReply = LocalReply::new(StatusCode::NOT_FOUND, "no route of this host has this path");
const UNREADABLE: LocalReply =
    LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "the gateway cannot read this host's routes");
/// A browser uses one connection for all hosts of a certificate. After this response it opens another one.
const MISDIRECTED: LocalReply =
    LocalReply::new(StatusCode::MISDIRECTED_REQUEST, "this host needs a connection of its own");

/// A matched route, and its position in its site.
#[derive(Clone, Copy)]
pub struct MatchedRoute<'a> {
    /// The site.
    pub site: &'a Site,
    /// The position in the site.
    pub index: usize,
    /// The route.
    pub counted: &'a CountedRoute,
    /// The port that the client connected to.
    pub port: u16,
    /// If false, a different interpretation of the path could match a route of an earlier site.
    is_first_site: bool,
}

impl MatchedRoute<'_> {
    fn may_forward_raw_path(&self, request: &Request<'_>, sent: &str) -> bool {
        fn segments(path: &str) -> impl Iterator<Item = &str> {
            path.split('/').filter(|segment| !segment.is_empty())
        }
        let named = match &self.counted.route.path {
            PathMatch::Prefix(prefix) => segments(prefix).count(),
            PathMatch::Exact(_) | PathMatch::Pattern(_) => usize::MAX,
        };

        // Some backends choose their handler before they decode. For them, `/%6Fpen` is outside of the route `/open`.
        let mut pairs = segments(sent).zip(segments(request.path)).take(named);
        let is_plain = pairs.all(|(sent, normal)| sent.eq_ignore_ascii_case(normal));
        is_plain && self.is_first_site && self.site.matcher.may_forward_raw_path(self.index, request, sent)
    }

    /// The path and query to send upstream: exactly as the client sent them if that is safe, otherwise normalized.
    pub fn upstream_path<'t>(&self, target: &'t Target, request: &Request<'_>) -> Result<&'t PathAndQuery, LocalReply> {
        match target.unusual() {
            Some(sent) if self.may_forward_raw_path(request, sent.path()) => Ok(sent),
            Some(_) if has_dot_segments(target.path()) => Err(LocalReply::bad(PathError::HiddenDots.text())),
            _ => Ok(target.path_and_query()),
        }
    }
}

/// The default port (80 or 443) for the protocol of a client's connection. The nodes listen on these ports.
pub fn default_port(client: &Client) -> u16 {
    if client.is_tls { HTTPS_PORT } else { HTTP_PORT }
}

/// The Gateway API port that handles a client's requests for a host: the one that the client connected to, or the one
/// that the host's site points to.
pub fn gateway_port<'a>(table: &'a Table, client: &Client, host: &str) -> Option<&'a Port> {
    match &client.port {
        Some(name) => table.port(name),
        None => table.port(&Port::name_of(table.site(host)?.row.as_ref()?.gateway.as_ref()?, default_port(client))),
    }
}

/// The route for a request.
pub fn route<'a>(
    table: &'a Table,
    client: &Client,
    host: &str,
    request: &Request<'_>,
) -> Result<MatchedRoute<'a>, LocalReply> {
    let found = matching_route(table, client, host, request)?;
    offered(table, client, host, found.counted).map(|_| found)
}

/// The route, if this node offers it to the client. Otherwise the reply is that for an unknown host.
pub fn offered<'a>(
    table: &Table,
    client: &Client,
    host: &str,
    counted: &'a CountedRoute,
) -> Result<&'a CountedRoute, LocalReply> {
    let is_offered = publishing::is_offered(&table.node, &counted.route, host, client.local, client.peer);
    is_offered.then_some(counted).ok_or(NO_HOST)
}

fn matching_route<'a>(
    table: &'a Table,
    client: &Client,
    host: &str,
    request: &Request<'_>,
) -> Result<MatchedRoute<'a>, LocalReply> {
    if client.port.is_none() {
        let site = table.site(host).ok_or(NO_HOST)?.row.as_ref().ok_or(UNREADABLE)?;
        if site.gateway.is_none() {
            return at_node(site, client, request);
        }
    }

    let port = gateway_port(table, client, host).ok_or(NO_HOST)?;
    let listener = port.listener(host).ok_or(NO_HOST)?;
    let is_right_connection = match listener.mode {
        Mode::Http => !client.is_tls,
        Mode::Https => client.listener.get() == Some(&listener.name),
        Mode::Terminate | Mode::Passthrough => false,
    };
    if !is_right_connection {
        return Err(MISDIRECTED);
    }

    in_listener(table, port, listener, host, request)
}

/// The first route of a listener that matches a request.
pub fn in_listener<'a>(
    table: &'a Table,
    port: &Port,
    listener: &Listener,
    host: &str,
    request: &Request<'_>,
) -> Result<MatchedRoute<'a>, LocalReply> {
    let mut is_first_site = true;
    for site in listener.sites(host).filter_map(|name| table.sites.get(name.as_str())) {
        if let Some(found) = in_site(site.row.as_ref().ok_or(UNREADABLE)?, request, port.number)? {
            return Ok(MatchedRoute { is_first_site, ..found });
        }
        is_first_site = false;
    }
    Err(if is_first_site { NO_HOST } else { NO_PATH })
}

/// Matches a request that arrived on the node's own HTTP or HTTPS port against a site's routes.
fn at_node<'a>(site: &'a Site, client: &Client, request: &Request<'_>) -> Result<MatchedRoute<'a>, LocalReply> {
    // The backend may check the client's certificate, so no request may bypass its TLS.
    if client.is_tls && site.passthrough_at(client.local).is_some() {
        return Err(MISDIRECTED);
    }
    if site.is_hidden_at(client.local) {
        return Err(NO_HOST);
    }

    let first = in_site(site, request, default_port(client))?.ok_or(NO_PATH)?;
    let mut routes = site.routes.iter().enumerate().skip(first.index);
    let here = routes.find(|(_, other)| other.is_at(client.local) && other.route.path == first.counted.route.path);
    here.map(|(index, counted)| MatchedRoute { index, counted, ..first }).ok_or(NO_PATH)
}

fn in_site<'a>(site: &'a Site, request: &Request<'_>, port: u16) -> Result<Option<MatchedRoute<'a>>, LocalReply> {
    match site.matcher.choose_for(request) {
        RouteMatch::Route(index) => {
            Ok(Some(MatchedRoute { site, index, counted: &site.routes[index], port, is_first_site: true }))
        }
        RouteMatch::None => Ok(None),
        RouteMatch::Ambiguous => Err(LocalReply::bad("a backend could read the path as that of a guarded route")),
    }
}

/// The route in whose log a user would look for a malformed request.
pub fn nearest<'a>(table: &'a Table, client: &Client, host: &str, path: &str) -> Option<&'a CountedRoute> {
    let found = [path, "/"].into_iter().find_map(|path| route(table, client, host, &Request::get(path)).ok());
    found.map(|found| found.counted).or_else(|| site_at_node(table, client, host)?.routes.first())
}

/// The site of a host, unless the client connected to a Gateway's port.
pub fn site_at_node<'a>(table: &'a Table, client: &Client, host: &str) -> Option<&'a Site> {
    table.site(host).filter(|_| client.port.is_none())?.row.as_ref()
}

/// Chooses a listener's certificate: the first one that covers the host and has a key type that the client supports. A
/// listener without certificates uses the cluster's certificate, if the host's site points to its Gateway.
pub fn certificate(
    table: &Table,
    port: &Port,
    listener: &Listener,
    host: &str,
    schemes: &[SignatureScheme],
) -> Option<Arc<CertifiedKey>> {
    if listener.certificates.is_empty() {
        let site = table.site(host)?.row.as_ref()?;
        let certificate = table.certificate(Some(host)).filter(|_| site.gateway.as_ref() == Some(&port.gateway));
        return certificate.map(|certificate| Arc::clone(&certificate.key));
    }

    let parent = host.split_once('.').map(|(_, parent)| parent);
    let is_for_host = |name: &String| name == host || (parent.is_some() && name.strip_prefix("*.") == parent);
    let all = listener.certificates.iter().filter_map(|name| table.certificates.get(name.as_str())?.row.as_ref());
    let best = all.min_by_key(|it| (it.key.key.choose_scheme(schemes).is_none(), !it.names.iter().any(is_for_host)));
    best.map(|certificate| Arc::clone(&certificate.key))
}
