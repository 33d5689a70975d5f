//! Finds the route for a request, and the listener for a TLS connection.

use std::sync::Arc;

use http::StatusCode;
use minipod_routing::{
    HTTP_PORT, HTTPS_PORT,
    conditions::Request,
    gateway_api::{Listener, Mode, Port},
    matching::Choice,
};
use rustls::{SignatureScheme, sign::CertifiedKey};

use crate::{
    client::Client,
    message::refusal::Refusal,
    table::{Compiled, CountedRoute, Site, Table},
};

const NO_HOST: Refusal = Refusal::new(StatusCode::NOT_FOUND, "no route has this host");
const NO_PATH: Refusal = Refusal::new(StatusCode::NOT_FOUND, "no route of this host has this path");

/// A route, and its place in its site.
#[derive(Clone, Copy)]
pub struct Found<'a> {
    /// The site.
    pub site: &'a Site,
    /// The position in the site.
    pub index: usize,
    /// The route.
    pub counted: &'a CountedRoute,
    /// The port that the client has called.
    pub port: u16,
}

/// The usual port for the protocol of a client's connection. The nodes have these ports.
pub fn usual_port(client: &Client) -> u16 {
    if client.is_tls { HTTPS_PORT } else { HTTP_PORT }
}

/// The Gateway's port that gets a client's requests for a host: the one at which the client has arrived, or the one to
/// which the host's site leads.
pub fn gateway_port<'a>(table: &'a Table, client: &Client, host: &str) -> Option<&'a Port> {
    match &client.port {
        Some(name) => table.port(name),
        None => table.port(&Port::name_of(table.site(host)?.row.as_ref()?.gateway.as_ref()?, usual_port(client))),
    }
}

/// The route for a request.
pub fn route<'a>(table: &'a Table, client: &Client, host: &str, request: &Request<'_>) -> Result<Found<'a>, Refusal> {
    if client.port.is_none() {
        let site = table.site(host).ok_or(NO_HOST)?;
        if site.row.as_ref().is_none_or(|site| site.gateway.is_none()) {
            return in_site(site, request, usual_port(client))?.ok_or(NO_PATH);
        }
    }
    let port = gateway_port(table, client, host).ok_or(NO_HOST)?;
    let listener = port.listener(host).ok_or(NO_HOST)?;
    let is_right_connection = match listener.mode {
        Mode::Http => !client.is_tls,
        Mode::Https => client.listener.get() == Some(&listener.name),
        Mode::Terminate | Mode::Passthrough => false,
    };
    // A browser uses one connection for all hosts of a certificate. After this answer it opens another one.
    if !is_right_connection {
        return Err(Refusal::new(StatusCode::MISDIRECTED_REQUEST, "this host needs a connection of its own"));
    }
    in_listener(table, port, listener, host, request)
}

/// The first route of a listener that fits a request.
pub fn in_listener<'a>(
    table: &'a Table,
    port: &Port,
    listener: &Listener,
    host: &str,
    request: &Request<'_>,
) -> Result<Found<'a>, Refusal> {
    let mut refusal = NO_HOST;
    for site in listener.sites(host).filter_map(|name| table.sites.get(name.as_str())) {
        match in_site(site, request, port.number)? {
            Some(found) => return Ok(found),
            None => refusal = NO_PATH,
        }
    }
    Err(refusal)
}

fn in_site<'a>(site: &'a Compiled<Site>, request: &Request<'_>, port: u16) -> Result<Option<Found<'a>>, Refusal> {
    let unreadable = Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the gateway cannot read this host's routes");
    let site = site.row.as_ref().ok_or(unreadable)?;
    match site.matcher.choose_for(request) {
        Choice::Route(index) => Ok(Some(Found { site, index, counted: &site.routes[index], port })),
        Choice::None => Ok(None),
        Choice::Ambiguous => Err(Refusal::bad("a backend could read the path as that of a guarded route")),
    }
}

/// A listener's certificate for a client: the first that has the host and a key that the client can check. A listener
/// without any has the cluster's certificate, if the host's site leads to its Gateway.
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
