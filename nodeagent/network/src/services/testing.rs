//! Test fixtures for the Service rules: Services, and hosts with occupied ports.

use std::mem::take;
use std::net::Ipv4Addr;
use std::sync::Arc;

use minipod_proto::v1::ServiceRoute;
use minipod_proto::v1::service_route::{Endpoint, LimitedBalancer, Port, RestrictedPorts};

use super::frontends::{Frontend, ServiceChanges};
use super::machine::{Machine, PortHolder, ServiceExclusions};
use crate::Protocol;

/// Builds a Service from a space-separated description: its key, its TCP port, and then `balancer`, a node port or
/// external IPs. `number` is its creation time and the last octet of its cluster IP.
pub fn service(words: &str, number: u8) -> ServiceRoute {
    let mut words = words.split_whitespace();
    let key = words.next().expect("a key").to_owned();
    let mut port = Port { port: words.next().and_then(|it| it.parse().ok()).expect("a port"), ..Port::default() };
    let mut route = ServiceRoute { key, cluster_ip: format!("10.43.0.{number}"), ..ServiceRoute::default() };
    for word in words {
        match word.parse() {
            Ok(node_port) => port.node_port = node_port,
            Err(_) if word == "balancer" => route.is_load_balancer = true,
            Err(_) => route.external_ips.push(word.to_owned()),
        }
    }

    ServiceRoute { ports: vec![port], ports_since_ms: vec![number.into()], ..route }
}

/// The Service as a LoadBalancer that accepts only the clients of these ranges. `moving_address` is its virtual IP, and
/// may be empty.
pub fn limited(route: ServiceRoute, moving_address: &str, ranges: &str) -> ServiceRoute {
    let balancer = LimitedBalancer {
        source_ranges: ranges.split_whitespace().map(str::to_owned).collect(),
        is_on_nodes: route.is_load_balancer,
        addresses: moving_address.split_whitespace().map(str::to_owned).collect(),
        moving_address: moving_address.to_owned(),
    };
    ServiceRoute { limited_balancer: Some(balancer), is_load_balancer: false, ..route }
}

/// The Service with these values of its annotations `publish-on` and `publish-at`. Either may be empty.
pub fn restricted(mut route: ServiceRoute, nodes: &str, address: &str) -> ServiceRoute {
    let is_limited_balancer = route.limited_balancer.as_mut().is_some_and(|limited| take(&mut limited.is_on_nodes));
    route.restricted_ports = Some(RestrictedPorts {
        nodes: nodes.to_owned(),
        address: address.to_owned(),
        is_load_balancer: take(&mut route.is_load_balancer) || is_limited_balancer,
        node_ports: route.ports.iter_mut().map(|port| take(&mut port.node_port)).collect(),
        health_check_node_port: take(&mut route.health_check_node_port),
    });
    route
}

/// An endpoint on port 8.
pub fn endpoint(ip: &str, node: &str) -> Endpoint {
    Endpoint { ip: ip.into(), node: node.into(), ports: vec![8], ..Endpoint::default() }
}

pub fn changes(routes: impl IntoIterator<Item = ServiceRoute>) -> ServiceChanges {
    routes.into_iter().map(|route| (route.key.clone(), Some(Arc::new(route)))).collect()
}

/// A node whose processes have these ports, in the form of [`shown`].
pub fn machine(programs: &str) -> Machine {
    let reserved = ServiceExclusions {
        services: "10.43.0.0/16".parse().ok(),
        servers: ["192.0.2.100:6443".parse().expect("an address")].into(),
        of_nodes: [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 2)].into(),
    };
    let mut machine = Machine {
        reserved,
        pods: vec!["10.42.0.0/16".parse().expect("a range")],
        addresses: [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 9)].into(),
        ..Machine::default()
    };

    for program in programs.split_whitespace() {
        let (protocol, rest) = program.split_once('/').expect("a protocol");
        let (address, port) = rest.split_once(':').expect("a port");
        let protocol = Protocol::parse(protocol).expect("a protocol");
        machine.hold(protocol, port.parse().expect("a port"), address.parse().ok(), PortHolder::Program);
    }

    machine
}

/// Formats a Service address and port, such as `tcp/192.0.2.1:80` or `udp/*:53`.
pub fn shown(frontend: Frontend) -> String {
    let address = frontend.address.map_or("*".to_owned(), |ip| ip.to_string());
    format!("{}/{address}:{}", frontend.protocol.name(), frontend.port)
}

pub fn random_machine(rng: &mut fastrand::Rng) -> Machine {
    machine(["", "tcp/*:80", "udp/192.0.2.9:80 tcp/192.0.2.1:30001"][rng.usize(..3)])
}

/// Changes of a few Services, which often want the same ports and addresses.
pub fn random_changes(rng: &mut fastrand::Rng) -> ServiceChanges {
    let mut all = ServiceChanges::new();
    for _ in 0..rng.usize(1..4) {
        let key = format!("s{}", rng.u8(..6));
        let requested =
            ["balancer", "30001", "192.0.2.1", "203.0.113.1", "10.43.0.2"].map(|it| if rng.bool() { it } else { "" });
        let port = [80, 30_001][rng.usize(..2)];
        let mut route = service(&format!("{key} {port} {}", requested.join(" ")), rng.u8(1..9));
        route.ports[0].protocol = ["TCP", "UDP"][rng.usize(..2)].to_owned();
        route.is_sticky = rng.u8(..3) == 0;
        route.forwards_all_ports = rng.u8(..3) == 0;
        route.is_also_at_loopback = rng.u8(..3) == 0;
        route.sticky_seconds = 60 * rng.u32(..3);

        let count = if rng.u8(..6) == 0 { rng.u8(15..70) } else { rng.u8(..4) };
        route.endpoints = (0..count).map(|last| endpoint(&format!("10.42.{}.{last}", rng.u8(..2)), "a")).collect();
        if let Some(ranges) = ["", "9.0.0.0/8", "9.0.0.0/8 9.1.0.0/16 8.8.8.8/32", "1.1.1.1/0"].get(rng.usize(..8)) {
            route = limited(route, ["", "203.0.113.2"][rng.usize(..2)], ranges);
        }
        if let Some(address) = ["", "127.0.0.1", "192.0.2.1"].get(rng.usize(..9)) {
            route = restricted(route, "", address);
        }
        if let Some(client) = ["", "10.42.0.1"].get(rng.usize(..6)) {
            route.planned_gap.get_or_insert_default().exempt_clients = vec![(*client).to_owned()];
        }
        all.insert(key, (rng.u8(..5) > 0).then(|| Arc::new(route)));
    }

    all
}
