//! Admission step that rejects external addresses and ports (a Service's *exposure*) that no Service may use, as far as
//! the API server knows them. The nodes know more, and also enforce this for stored Services, so only what a write adds
//! is checked here.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use minipod_api_types::{ClusterView, Service};
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::{
    exposure::{self, BALANCER_SWITCH, ExposedAt, Exposure, SWITCH_NAMESPACE},
    service_ranges::additional_ranges,
};
use minipod_proto::{
    Kind,
    problem::Problem,
    v1::{Object, ObjectMeta},
};

use crate::registry::{Registry, addresses::NODE_PORTS};

/// Checks the change of a Service. `old` is empty for a new Service.
pub fn check(registry: &Registry, old: &Exposure, new: &Exposure) -> Result<(), ApiError> {
    ApiError::unless_valid([address_problems(registry, old, new), node_port_problems(registry, old, new)].concat())
}

fn address_problems(registry: &Registry, old: &Exposure, new: &Exposure) -> Vec<Problem> {
    let mut problems = Vec::new();
    if new.external_ips().next().is_none() {
        return problems;
    }

    let settings = registry.settings.get();
    let servers = server_ports(registry);
    let additional = additional_ranges(&*registry.cache, settings.pods.addresses());
    for ip in new.external_ips() {
        let exposed_at = ExposedAt::Address(ip);
        let range = match ip {
            _ if old.places.contains(&exposed_at) => None,
            IpAddr::V4(ip) if settings.pods.contains(ip) => Some(format!("{}, the range of pods", settings.pods)),
            IpAddr::V4(ip) if settings.services.contains(ip) => {
                Some(format!("{}, the range of Services", settings.services))
            }
            IpAddr::V4(ip) => additional
                .iter()
                .find(|range| range.network.contains(&ip))
                .map(|range| format!("{}, the range of the ServiceCIDR {}", range.network, range.name)),
            IpAddr::V6(_) => None,
        };
        problems.extend(range.map(|range| {
            Problem::found_unquoted("spec.externalIPs", ip, format!("want an address outside of {range}"))
        }));

        for port in new.ports.iter().filter(|port| port.protocol == "TCP") {
            let is_of_server = |server: &SocketAddr| server.ip() == ip && u64::from(server.port()) == port.number;
            if servers.iter().any(is_of_server) && !old.wants(exposed_at, port) {
                problems.push(Problem::found_unquoted(
                    "spec.externalIPs",
                    format!("{ip} with the port {port}"),
                    "an API server has it: want another address or port",
                ));
            }
        }
    }

    problems
}

/// The addresses of the nodes, the API servers, the virtual IP pool and other load balancers, and the external IPs. An
/// additional ServiceCIDR may contain them. As a cluster IP, such an address would no longer reach its owner.
pub(super) fn external_addresses(registry: &Registry) -> BTreeSet<Ipv4Addr> {
    let cache = &*registry.cache;
    let mut all: Vec<IpAddr> = server_ports(registry).iter().map(SocketAddr::ip).collect();
    for entry in cache.all(Kind::Node) {
        let object = entry.object.peek();
        let addresses = object.as_node().into_iter().flat_map(|node| &node.status().addresses);
        all.extend(addresses.filter_map(|address| address.address.parse::<IpAddr>().ok()));
    }

    for service in cache.exposed_services() {
        all.extend(external_addresses_of(&service));
    }

    let pool = exposure::pool(cache);
    let of_pool = pool.addresses.into_iter().chain(pool.classes).chain(pool.gateway).chain(pool.api);
    all.into_iter().filter_map(|ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None }).chain(of_pool).collect()
}

/// The external IPs of a Service, and the addresses that a load balancer has assigned to it.
fn external_addresses_of(object: &Object) -> Vec<IpAddr> {
    let service = Service::of(object);
    let exposure = Exposure::with_spec(object, &service.spec);
    let assigned = service.status.load_balancer.ingress.iter().filter_map(|entry| entry.ip.parse::<IpAddr>().ok());
    exposure.external_ips().chain(assigned).collect()
}

/// The ports of the API servers that advertise an IP address rather than a host name.
fn server_ports(registry: &Registry) -> BTreeSet<SocketAddr> {
    let servers = registry.cache.replicas().into_values().flat_map(|seen| [seen.address, seen.secure, seen.relay]);
    servers.filter_map(|server| server.rsplit("://").next()?.parse().ok()).collect()
}

/// A node port is open on all node addresses. So it conflicts with the same port of another LoadBalancer, and the same
/// port at an external IP that is a node's address.
fn node_port_problems(registry: &Registry, old: &Exposure, new: &Exposure) -> Vec<Problem> {
    let mut problems = Vec::new();
    let in_node_port_range = |number: u64| u32::try_from(number).is_ok_and(|number| NODE_PORTS.contains(&number));
    for (index, port) in new.ports.iter().enumerate().filter(|(_, port)| in_node_port_range(port.number)) {
        if new.places.iter().any(|&exposed_at| !old.wants(exposed_at, port) && is_on_nodes(registry, exposed_at))
            && let Some(owner) = exposure::node_port_owner(&*registry.cache, &new.key, port)
        {
            problems.push(Problem::found_unquoted(
                format!("spec.ports[{index}].port"),
                port.number,
                format!("service {owner} has it as its node port: want another port"),
            ));
        }
    }

    let added: Vec<_> = new.node_ports.iter().filter(|port| !old.node_ports.contains(port)).collect();
    let others = exposure::others_with_ports(&*registry.cache, &new.key, added.iter().map(|port| port.number));
    for port in added {
        let has_port_on_nodes =
            |other: &&Exposure| other.ports.contains(port) && other.places.iter().any(|at| is_on_nodes(registry, *at));
        if let Some(owner) = others.iter().find(has_port_on_nodes) {
            problems.push(Problem::found_unquoted(
                "spec.ports",
                format!("the nodePort {}", port.number),
                format!("service {} has this port of the nodes: want another one, or none", owner.key),
            ));
        }
    }

    problems
}

fn is_on_nodes(registry: &Registry, exposed_at: ExposedAt) -> bool {
    let ExposedAt::Address(ip) = exposed_at else { return exposure::is_balancer_on(&*registry.cache) };
    let ip = ip.to_string();
    let nodes = registry.cache.all(Kind::Node);
    nodes.iter().filter_map(|node| node.object.as_node()).any(|node| node.address("InternalIP") == Some(ip.as_str()))
}

/// Whether `own` or another Service has this number as its own port. Random node port allocation skips such numbers.
pub fn is_exposed(registry: &Registry, own: &Exposure, number: u64) -> bool {
    let others = exposure::others_with_ports(&*registry.cache, &own.key, [number]);
    let mut exposed = others.iter().chain([own]).filter(|service| !service.places.is_empty());
    exposed.any(|service| service.ports.iter().any(|port| port.number == number))
}

/// Validates the namespace annotation that turns the built-in LoadBalancer on or off.
pub fn check_balancer_switch(old: Option<&ObjectMeta>, new: &ObjectMeta) -> Result<(), ApiError> {
    let stored = old.and_then(|old| old.annotations.get(BALANCER_SWITCH));
    match new.annotations.get(BALANCER_SWITCH).filter(|_| new.name == SWITCH_NAMESPACE) {
        Some(value) if value != "on" && value != "off" && Some(value) != stored => {
            let value: String = value.chars().take(64).collect();
            Err(ApiError::invalid([Problem::found(
                format!("metadata.annotations[{BALANCER_SWITCH}]"),
                value,
                "want on or off",
            )]))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn additional_ranges_leave_out_the_addresses_of_another_balancer() {
        let json = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"namespace": "n", "name": "s"},
            "spec": {"type": "LoadBalancer", "externalIPs": ["10.44.0.1"]},
            "status": {"loadBalancer": {"ingress": [{"hostname": "example.com"}, {"ip": "10.44.0.2"}]}},
        });
        let service = Object::from_json(Kind::Service, json).expect("a Service");
        assert_eq!(external_addresses_of(&service), [IpAddr::from([10, 44, 0, 1]), IpAddr::from([10, 44, 0, 2])]);
    }
}
