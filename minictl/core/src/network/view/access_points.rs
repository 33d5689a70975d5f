//! Describes the addresses at which users reach the services of a Compose project.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use minipod_api_types::{Service, ServicePort};
use minipod_compose::AccessPoint;
use minipod_compose_file::PortProtocol;
use minipod_proto::Resource;
use minipod_proto::publishing::{Publication, is_public_address};
use minipod_proto::v1::{Node, Object};

use super::publication::{self, PublishedAddress, short_list};

/// The ports of well-known servers that do not speak HTTP: FTP, SSH, mail, DNS, LDAP, MQTT, databases and queues.
const NOT_HTTP: [u16; 17] = [21, 22, 25, 53, 143, 389, 465, 587, 993, 1433, 1883, 3306, 5432, 5672, 6379, 9092, 27017];

/// What the user can see of the nodes.
pub struct KnownNodes<'a> {
    /// `None` if the user may not read nodes.
    pub all: Option<&'a [Node]>,
    /// The address of a node that runs one of the project's pods.
    pub of_any_pod: Option<&'a str>,
}

/// Every address at which a published port answers. `object` is its Service.
pub fn published(access_point: &AccessPoint, object: &Object, nodes: &KnownNodes) -> Vec<String> {
    let AccessPoint::Published { port, target, protocol, .. } = access_point else { return Vec::new() };
    let Ok(publication) = Publication::of(object.meta()) else { return Vec::new() };
    let service = Service::of(object);
    let on_nodes = publication::addresses(&publication, nodes.all.unwrap_or_default());

    let (number, mut hosts) = match port {
        Some(port) => (i64::from(*port), balancer_hosts(&service, &on_nodes)),
        None => {
            let is_own = |port: &&ServicePort| {
                port.port == i64::from(*target) && port.protocol.as_str().eq_ignore_ascii_case(protocol_name(*protocol))
            };
            let Some(own) = service.spec.ports.iter().find(is_own) else { return Vec::new() };
            (own.node_port, node_port_hosts(&publication, &on_nodes, nodes))
        }
    };
    let mut seen = BTreeSet::new();
    hosts.retain(|host| seen.insert(host.clone()));

    let mut lines = Vec::new();
    for host in hosts {
        let address = format!("{host}:{number}");
        let address = match protocol {
            PortProtocol::Tcp => url_if_http(address, *target),
            other => format!("{address} ({})", protocol_name(*other)),
        };
        lines.push(address + &remark(&host, &on_nodes));
    }
    lines
}

fn protocol_name(protocol: PortProtocol) -> &'static str {
    match protocol {
        PortProtocol::Tcp => "TCP",
        PortProtocol::Udp => "UDP",
        PortProtocol::Sctp => "SCTP",
    }
}

/// The status lists one address of each node that answers. Such a node answers at its other addresses too.
fn balancer_hosts(service: &Service, on_nodes: &[PublishedAddress]) -> Vec<String> {
    let mut hosts: Vec<String> = publication::listed_addresses(service).map(str::to_owned).collect();
    let listed = on_nodes.iter().filter(|published| hosts.contains(&published.address.to_string()));
    let answering: BTreeSet<&str> = listed.map(|published| published.node.name()).collect();

    let all = on_nodes.iter().filter(|published| answering.contains(published.node.name()));
    hosts.extend(all.map(|published| published.address.to_string()));
    hosts
}

fn node_port_hosts(publication: &Publication, on_nodes: &[PublishedAddress], nodes: &KnownNodes) -> Vec<String> {
    if nodes.all.is_some() {
        return on_nodes.iter().map(|published| published.address.to_string()).collect();
    }

    let host = match (publication.address, nodes.of_any_pod, &publication.nodes) {
        (Some(only), _, _) => only.to_string(),
        (None, Some(address), None) => address.to_owned(),
        _ => "NODE".to_owned(),
    };
    vec![host]
}

/// Says whose loopback address a host is, or that it is public.
fn remark(host: &str, on_nodes: &[PublishedAddress]) -> String {
    let Ok(address) = host.parse::<Ipv4Addr>() else { return String::new() };
    if address.is_loopback() {
        return match on_nodes {
            // The NetworkPolicy admits other nodes only if `up` could read their addresses.
            [] => " (on the node that runs it)".to_owned(),
            [only] => format!(" (on node {})", only.node.name()),
            _ => format!(" (on nodes {})", short_list(on_nodes.iter().map(|published| published.node.name()))),
        };
    }

    let of_node = on_nodes.iter().find(|published| published.address == address);
    let is_public = of_node.map_or(is_public_address(address.into()), |published| published.is_public);
    if is_public { " (public)".to_owned() } else { String::new() }
}

/// Turns a TCP address into an HTTP URL, unless the container's port `target` suggests another protocol.
pub fn url_if_http(address: String, target: u16) -> String {
    match target {
        _ if NOT_HTTP.contains(&target) => address,
        443 | 8443 => format!("https://{address}/"),
        _ => format!("http://{address}/"),
    }
}

/// Why a Service could not get a port, and whether every port is nevertheless available on some node.
pub fn port_conflict(service: &Service) -> Option<(&str, bool)> {
    let conflict = service.status.conditions.iter().find(|condition| condition.r#type == "PortConflict")?;
    Some((&conflict.message, conflict.reason == "PortTakenOnSomeNodes"))
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;
    use crate::network::view::publication::tests::node;

    fn service(annotations: &str, listed: &str) -> Object {
        let text = format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: a, annotations: {{{annotations}}}}}, \
             spec: {{ports: [{{port: 80, protocol: TCP, nodePort: 30001}}]}}, \
             status: {{loadBalancer: {{ingress: [{listed}]}}}}}}"
        );
        manifest::parse(&text).expect("a Service").remove(0)
    }

    fn shown(port: Option<u16>, target: u16, protocol: PortProtocol, service: &Object, all: Option<&[Node]>) -> String {
        let access_point = AccessPoint::Published { service_object: "a".to_owned(), port, target, protocol };
        published(&access_point, service, &KnownNodes { all, of_any_pod: Some("10.0.0.9") }).join(" ")
    }

    #[test]
    fn a_published_port_gets_the_address_of_its_service() {
        let served = service("", "{ip: 10.0.0.1}");
        for (port, target, protocol, service, expected) in [
            (Some(8080), 80, PortProtocol::Tcp, &served, "http://10.0.0.1:8080/"),
            (Some(8080), 443, PortProtocol::Tcp, &served, "https://10.0.0.1:8080/"),
            (Some(15432), 5432, PortProtocol::Tcp, &served, "10.0.0.1:15432"),
            (Some(53), 53, PortProtocol::Udp, &served, "10.0.0.1:53 (UDP)"),
            (None, 80, PortProtocol::Tcp, &served, "http://10.0.0.9:30001/"),
            (Some(8080), 80, PortProtocol::Tcp, &service("", ""), ""),
        ] {
            assert_eq!(shown(port, target, protocol, service, None), expected);
        }
    }

    #[test]
    fn a_port_is_shown_at_every_address_that_answers() {
        let nodes = [node("home", "192.168.1.5", ""), node("cloud", "10.0.0.5 203.0.113.5", "")];
        for (port, annotations, listed, expected) in [
            (Some(22), "", "{ip: 192.168.1.5}, {ip: 10.0.0.5}", "192.168.1.5:22 10.0.0.5:22 203.0.113.5:22 (public)"),
            (Some(22), "", "{ip: 192.168.1.5}", "192.168.1.5:22"),
            (Some(22), "", "{ip: 192.168.1.200}", "192.168.1.200:22"),
            (Some(22), "minipod.dev/publish-at: 10.0.0.5", "{ip: 10.0.0.5}", "10.0.0.5:22"),
            (Some(22), "minipod.dev/publish-at: 127.0.0.1", "{ip: 127.0.0.1}", "127.0.0.1:22 (on nodes home, cloud)"),
            (None, "minipod.dev/publish-on: minipod.dev/public=false", "", "http://192.168.1.5:30001/"),
        ] {
            let found = shown(port, port.unwrap_or(80), PortProtocol::Tcp, &service(annotations, listed), Some(&nodes));
            assert_eq!(found, expected, "{annotations} {listed}");
        }
    }
}
