//! `minictl why` for a URL, Ingress, Gateway or route: traces the request path through the gateway (the built-in
//! ingress proxy). The API server knows every step but the first, the DNS lookup on this machine. minictl resolves the
//! hostname but does not connect to it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use minipod_client::Query;
use minipod_proto::Kind;
use minipod_proto::v1::route_explanation::Step;
use minipod_proto::v1::{ExplainRouteRequest, Node, RouteExplanation};
use minipod_routing::{HTTP_PORT, HTTPS_PORT, matching};
use tonic::codegen::http::Uri;

use super::problems;
use crate::connection::Connection;
use crate::error::CliError;
use crate::gateway::sites;
use crate::local_clusters::SitePorts;
use crate::network;
use crate::network::view::{NetworkReports, Severity};
use crate::why::view::problems::subject;
use crate::why::view::report::WhyReport;

/// Timeout for the local DNS lookup.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of addresses in one sentence.
const MAX_ADDRESSES: usize = 5;

/// The parts of a URL that decide where a client connects.
struct Destination {
    is_https: bool,
    host: String,
    port: Option<u16>,
}

impl Destination {
    fn parse(url: &str) -> Option<Destination> {
        let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")))?;
        let host = matching::host_name(uri.host().filter(|host| !host.is_empty())?).into_owned();
        Some(Destination { is_https: uri.scheme_str() == Some("https"), host, port: uri.port_u16() })
    }

    fn standard_port(&self) -> u16 {
        if self.is_https { HTTPS_PORT } else { HTTP_PORT }
    }
}

/// Explains a Gateway, or each rule of an Ingress or of a route.
pub async fn object(connection: &Connection, served: sites::RouteObject<'_>) -> Result<WhyReport, CliError> {
    let request = ExplainRouteRequest {
        name: served.name.to_owned(),
        kind: served.kind.to_owned(),
        ..ExplainRouteRequest::default()
    };
    let steps = request_explanation(connection, request).await?.steps;

    let kind = if served.kind.is_empty() { Kind::Ingress.name() } else { served.kind };
    let object = subject(kind, &connection.namespace, served.name);
    let problems = problems::of_subjects(connection, vec![object.clone()]).await;
    Ok(WhyReport { object: Some(object), problems, steps, ..WhyReport::default() })
}

/// Explains one request.
pub async fn url(connection: &Connection, url: &str) -> Result<WhyReport, CliError> {
    let Some(destination) = Destination::parse(url) else {
        let hint = "want one such as https://shop.example.org/cart, in ASCII and without spaces";
        return Err(CliError::usage(format!("{url:?} is not a URL of HTTP or HTTPS"), hint));
    };

    // The query, the fragment and a password do not affect routing, and may be secret.
    let path = url.parse::<Uri>().map(|uri| uri.path().to_owned()).unwrap_or_default();

    // For a `*.localhost` name, the port is a local one rather than the gateway's.
    let port = destination.port.filter(|_| !sites::is_localhost(&destination.host));
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let url = format!("{}://{}{port}{path}", if destination.is_https { "https" } else { "http" }, destination.host);
    let request = ExplainRouteRequest { url: url.clone(), ..ExplainRouteRequest::default() };
    let RouteExplanation { mut steps, addresses, objects } = request_explanation(connection, request).await?;
    let nodes = connection.client.list::<Node>(&Query::all()).await.ok().map(|list| list.items);
    let first = match SitePorts::of_cluster(&connection.client.servers()) {
        _ if !addresses.is_empty() && sites::is_localhost(&destination.host) => wrong(format!(
            "{} means this machine, which leads only to shared Gateways: minictl gateway set shared-gateways=NAMESPACE/NAME",
            destination.host
        )),
        _ if !addresses.is_empty() => gateway_step(&destination.host, &resolve(&destination.host).await, &addresses),
        ports if sites::is_localhost(&destination.host) => localhost_step(&destination, ports),
        _ => {
            let (found, own) = tokio::join!(resolve(&destination.host), node_addresses(connection, nodes.as_deref()));
            name_step(&destination, &found, own.as_ref())
        }
    };
    steps.insert(0, first);
    steps.extend(network_steps(&nodes.unwrap_or_default()));

    let problems = problems::of_subjects(connection, objects).await;
    Ok(WhyReport { url: Some(url), problems, steps, ..WhyReport::default() })
}

async fn request_explanation(
    connection: &Connection,
    request: ExplainRouteRequest,
) -> Result<RouteExplanation, CliError> {
    let request = ExplainRouteRequest { namespace: connection.namespace.clone(), ..request };
    Ok(connection.client.explain_route(request).await?)
}

/// Resolves a hostname. Empty if the lookup fails.
async fn resolve(host: &str) -> BTreeSet<IpAddr> {
    let lookup = tokio::net::lookup_host((host.trim_matches(['[', ']']), 0));
    match tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await {
        Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
        _ => BTreeSet::new(),
    }
}

/// The addresses of all nodes, and the gateway's virtual IPs; `None` if the user may not list the nodes.
async fn node_addresses(connection: &Connection, nodes: Option<&[Node]>) -> Option<BTreeSet<IpAddr>> {
    let own = nodes?.iter().flat_map(|node| &node.status().addresses).filter_map(|it| it.address.parse().ok());
    let pool = crate::network::address::read_pool(&connection.client).await.unwrap_or_default();
    let moving = pool.classes.into_iter().chain(pool.gateway);
    Some(own.chain(moving.map(IpAddr::V4)).collect())
}

/// A step for each failure of the network between the nodes. These are warnings, because a request may take another
/// path.
fn network_steps(nodes: &[Node]) -> Vec<Step> {
    let mut faults = NetworkReports::new(nodes).findings();
    faults.retain(|finding| finding.severity == Severity::Fault);
    let faults = network::view::shortened(faults).into_iter();
    faults.map(|fault| Step { name: "network".to_owned(), ..warning(fault.text) }).collect()
}

fn passes(text: String) -> Step {
    Step { name: "name".to_owned(), text, ..Step::default() }
}

fn warning(text: String) -> Step {
    Step { is_warning: true, ..passes(text) }
}

fn wrong(text: String) -> Step {
    Step { is_wrong: true, ..passes(text) }
}

/// The step for a `*.localhost` name. `ports` are the loopback ports that forward to a local cluster's gateways.
fn localhost_step(destination: &Destination, ports: Option<SitePorts>) -> Step {
    let Destination { host, is_https, port } = destination;
    let Some(ports) = ports else {
        return warning(format!("{host} means this machine, so the URL works only on a node, or through a tunnel"));
    };

    let (scheme, right) = if *is_https { ("https", ports.https) } else { ("http", ports.http) };
    if *port == Some(right) {
        passes(format!("{host} means this machine, whose port {right} leads to the nodes"))
    } else {
        wrong(format!("this cluster has another port of this machine: {scheme}://{host}:{right}"))
    }
}

/// The DNS step for a hostname whose Gateway has its own addresses.
fn gateway_step(host: &str, found: &BTreeSet<IpAddr>, addresses: &[String]) -> Step {
    let wanted = addresses[..addresses.len().min(MAX_ADDRESSES)].join(", ");
    match found.iter().find(|address| !addresses.contains(&address.to_string())) {
        _ if found.is_empty() => wrong(format!("this machine finds no address for {host}. Enter {wanted} in your DNS")),
        Some(other) => {
            warning(format!("{host} leads to {other}, so something there must pass the request on to {wanted}"))
        }
        None => passes(format!("{host} leads to its Gateway")),
    }
}

/// The DNS step for a hostname that resolves to `found`.
fn name_step(destination: &Destination, found: &BTreeSet<IpAddr>, nodes: Option<&BTreeSet<IpAddr>>) -> Step {
    let host = &destination.host;
    let listed = |addresses: &mut dyn Iterator<Item = &IpAddr>| {
        addresses.take(MAX_ADDRESSES).map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
    };

    if found.is_empty() {
        return wrong(format!("this machine finds no address for {host}. Enter the nodes' addresses in your DNS"));
    }

    let leads = format!("{host} leads to {}", listed(&mut found.iter()));
    let standard = destination.standard_port();
    match (nodes, destination.port.filter(|port| *port != standard)) {
        (Some(nodes), _) if !found.is_subset(nodes) => {
            let others = listed(&mut found.difference(nodes));
            warning(format!("{leads}. No node has {others}, so a router or a balancer must pass the request on"))
        }
        (Some(_), Some(port)) => wrong(format!("{leads}, but a gateway listens at port {standard}, and not at {port}")),
        (Some(_), None) => passes(leads),
        (None, _) => warning(format!("{leads}. You may not list the nodes, so compare this with the next step")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(step: &Step) -> String {
        format!(
            "{}{}{}",
            if step.is_wrong { "wrong: " } else { "" },
            if step.is_warning { "note: " } else { "" },
            step.text
        )
    }

    #[test]
    fn only_a_broken_path_is_a_step() {
        let steps = network_steps(&network::view::fixture::nodes("a On !b c@hub; b On; c On; hub On"));
        let steps: Vec<String> = steps.iter().map(shown).collect();
        assert!(steps.len() == 1 && steps[0].starts_with("note: node a has no working path to node b"), "{steps:?}");
    }

    #[test]
    fn a_hostname_must_resolve_to_the_nodes() {
        let set =
            |text: &str| text.split_whitespace().map(|it| it.parse().expect("an address")).collect::<BTreeSet<_>>();
        let nodes = set("192.0.2.1 192.0.2.2");
        for (url, found, nodes, want) in [
            ("https://A.example:443/", "192.0.2.1", Some(&nodes), "a.example leads to 192.0.2.1"),
            ("https://a.example/", "", Some(&nodes), "wrong: this machine finds no address"),
            ("https://a.example:80/", "192.0.2.1", Some(&nodes), "wrong: a.example leads to 192.0.2.1, but"),
            (
                "http://a.example/",
                "192.0.2.1 ::2",
                Some(&nodes),
                "note: a.example leads to 192.0.2.1, ::2. No node has ::2,",
            ),
            ("http://a.example/", "192.0.2.9", None, "note: a.example leads to 192.0.2.9. You may not"),
        ] {
            let step = shown(&name_step(&Destination::parse(url).expect("a URL"), &set(found), nodes));
            assert!(step.starts_with(want), "{url}: {step}");
        }
    }

    #[test]
    fn a_name_of_this_machine_needs_the_port_of_its_cluster() {
        let ports = Some(SitePorts { http: 1, https: 2 });
        for (url, ports, start, end) in [
            ("http://a.localhost:1/", ports, "a.localhost", "leads to the nodes"),
            ("https://a.localhost:1/", ports, "wrong: ", "https://a.localhost:2"),
            ("http://a.localhost/", ports, "wrong: ", "http://a.localhost:1"),
            ("http://a.localhost/", None, "note: ", "tunnel"),
        ] {
            let step = shown(&localhost_step(&Destination::parse(url).expect("a URL"), ports));
            assert!(step.starts_with(start) && step.ends_with(end), "{url}: {step}");
        }
    }
}
