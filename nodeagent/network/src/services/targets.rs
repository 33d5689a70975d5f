//! Decides which endpoints of a Service this node uses, and which clients it accepts.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use minipod_proto::publishing::Labels;
use minipod_proto::v1::ServiceRoute;
use minipod_proto::v1::service_route::Endpoint;

use super::grants::Frontend;
use super::machine::Machine;
use super::published::is_balancer_on_nodes;
use crate::Cidr;
use crate::shadowed::ShadowedNodes;

/// This node's name, zone and labels.
#[derive(Debug, Default)]
pub(super) struct NodeLocation {
    pub node: String,
    /// Empty: the node has no zone.
    pub zone: String,
    /// The labels by which Services select the node.
    pub labels: Labels,
    /// The nodes whose address leads from here to a different machine.
    pub shadowed: ShadowedNodes,
    /// Whether published ports obey the host firewall, and node ports obey source ranges.
    pub screens_clients: bool,
}

impl NodeLocation {
    /// Whether packets for the endpoint's address arrive on the endpoint's machine.
    fn reaches(&self, endpoint: &Endpoint) -> bool {
        self.shadowed.get(&endpoint.node).is_none_or(|address| endpoint.ip.parse() != Ok(*address))
    }
}

/// Where new connections to a frontend (a Service address and port) go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// Sorted. Empty only while new connections are queued: for a workload that is scaled to zero, or in a `gap`.
    pub backends: Vec<SocketAddrV4>,
    /// `None`: each connection gets a random backend.
    pub affinity: Option<Affinity>,
    /// The ranges of the clients that may connect, sorted and without overlaps. `None`: all clients may connect.
    pub clients: Option<Arc<[Cidr]>>,
    /// Whether the host firewall decides about outside clients, see [`crate::screening`].
    pub is_screened: bool,
    /// Set while new TCP connections are queued instead of going to the backends.
    pub gap: Option<Gap>,
}

/// A [planned gap](minipod_proto::planned_gaps) between two ready pods of a Service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gap {
    /// The clients whose connections do not wait.
    pub exempt_clients: Arc<[Ipv4Addr]>,
}

impl Gap {
    pub(super) fn of(service: &ServiceRoute) -> Option<Gap> {
        let clients = &service.planned_gap.as_ref()?.exempt_clients;
        Some(Gap { exempt_clients: clients.iter().filter_map(|client| client.parse().ok()).collect() })
    }
}

/// Session affinity: a client keeps its backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Affinity {
    /// The Service's key.
    pub service: Arc<str>,
    /// `None`: the default timeout applies, and a new client's backend is chosen by its address instead of at random.
    pub timeout_s: Option<u32>,
}

impl Affinity {
    pub fn of(service: &ServiceRoute) -> Option<Affinity> {
        let timeout_s = Some(service.sticky_seconds).filter(|seconds| *seconds > 0);
        service.is_sticky.then(|| Affinity { service: service.key.as_str().into(), timeout_s })
    }
}

impl Target {
    pub fn accepts(&self, client: Ipv4Addr) -> bool {
        self.clients.as_ref().is_none_or(|ranges| ranges.iter().any(|range| range.contains(client)))
    }
}

/// The reply of this node at the `healthCheckNodePort` of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceHealth {
    /// The Service's key.
    pub service: String,
    /// The number of ready endpoints on this node.
    pub local_endpoints: usize,
    /// Whether a load balancer should send new connections to this node.
    pub wants_connections: bool,
}

impl ServiceHealth {
    /// A terminating endpoint does not count, so that the load balancer drains the node while that endpoint still
    /// serves. All nodes accept connections for a workload that is scaled to zero, because only a connection wakes it.
    pub(super) fn of(service: &ServiceRoute, node: &str) -> ServiceHealth {
        let local = service.endpoints.iter().filter(|endpoint| endpoint.node == node && !endpoint.is_ending);
        let local_endpoints = local.map(|endpoint| &endpoint.ip).collect::<BTreeSet<_>>().len();
        let wants_connections = local_endpoints > 0 || holds_connections(service);
        ServiceHealth { service: service.key.clone(), local_endpoints, wants_connections }
    }
}

/// Whether new TCP connections wait for the Service's workload to wake.
pub(super) fn holds_connections(service: &ServiceRoute) -> bool {
    service.wake_timeout_seconds > 0 && service.endpoints.is_empty()
}

/// The backends for the port at this position, sorted. With `is_local`, the node uses only its own endpoints.
///
/// The first of these groups that has a backend wins: the endpoints hinted for this node, those hinted for its zone,
/// all ready endpoints, and the terminating endpoints.
pub(super) fn backends(service: &ServiceRoute, port: usize, here: &NodeLocation, is_local: bool) -> Vec<SocketAddrV4> {
    let preferences = [(&service.by_node, &here.node), (&service.by_zone, &here.zone)];
    let preferred = preferences.into_iter().filter(|_| !is_local).map(|(preferences, name)| {
        let own = preferences.iter().filter(|preference| preference.name == *name);
        let positions = own.flat_map(|preference| &preference.endpoints);
        addresses(positions.filter_map(|position| service.endpoints.get(*position as usize)), port, here)
    });

    let others = [false, true].into_iter().map(|is_ending| {
        let usable = service.endpoints.iter().filter(|endpoint| !is_local || endpoint.node == here.node);
        addresses(usable.filter(|endpoint| endpoint.is_ending == is_ending), port, here)
    });
    preferred.chain(others).find(|backends| !backends.is_empty()).unwrap_or_default()
}

/// The backends for all ports of a cluster IP, sorted, with port 0. Terminating endpoints are the last resort.
pub(super) fn backends_of_all_ports(service: &ServiceRoute, here: &NodeLocation) -> Vec<SocketAddrV4> {
    let is_usable =
        |endpoint: &&Endpoint| here.reaches(endpoint) && (!service.is_internal_local || endpoint.node == here.node);
    let usable: Vec<&Endpoint> = service.endpoints.iter().filter(is_usable).collect();
    let is_ending = usable.iter().all(|endpoint| endpoint.is_ending);

    let chosen = usable.iter().filter(|endpoint| endpoint.is_ending == is_ending);
    let addresses: BTreeSet<Ipv4Addr> = chosen.filter_map(|endpoint| endpoint.ip.parse().ok()).collect();
    addresses.into_iter().filter(|ip| !ip.is_loopback()).map(|ip| SocketAddrV4::new(ip, 0)).collect()
}

fn addresses<'a>(endpoints: impl Iterator<Item = &'a Endpoint>, port: usize, here: &NodeLocation) -> Vec<SocketAddrV4> {
    let all = endpoints.filter(|endpoint| here.reaches(endpoint)).filter_map(|endpoint| {
        Some(SocketAddrV4::new(endpoint.ip.parse().ok()?, u16::try_from(*endpoint.ports.get(port)?).ok()?))
    });
    let usable: BTreeSet<_> = all.filter(|backend| backend.port() > 0 && !backend.ip().is_loopback()).collect();
    usable.into_iter().collect()
}

/// The value of [`Target::clients`] at a node port that obeys the source ranges.
pub(super) fn clients_at_node_port(service: &ServiceRoute) -> Option<Arc<[Cidr]>> {
    service.limited_balancer.as_ref().map(|balancer| widest(&balancer.source_ranges))
}

/// The value of [`Target::clients`] elsewhere. The source ranges apply to the LoadBalancer's own
/// frontends. They apply there even if the Service was granted the same frontend as a node port or as an external IP.
pub(super) fn clients(service: &ServiceRoute, frontend: Frontend, machine: &Machine) -> Option<Arc<[Cidr]>> {
    let balancer = service.limited_balancer.as_ref()?;
    let is_at_balancer = match frontend.address {
        Some(ip) if is_balancer_on_nodes(service) && machine.is_address_of_node(ip) => true,
        Some(ip) => balancer.addresses.iter().any(|address| address.parse() == Ok(ip)),
        None => is_balancer_on_nodes(service),
    };
    let mut own_ports = service.ports.iter().map(|port| Frontend::new(frontend.address, &port.protocol, port.port));
    (is_at_balancer && own_ports.any(|own| own == Some(frontend))).then(|| widest(&balancer.source_ranges))
}

/// The IPv4 ranges that are not contained in another one. A string that is not such a range allows no client.
fn widest(texts: &[String]) -> Arc<[Cidr]> {
    let mut ranges: Vec<Cidr> = texts.iter().filter_map(|text| range_of(text)).collect();
    ranges.sort();
    ranges.dedup_by(|next, previous| previous.contains(next.base));
    ranges.into()
}

/// Kubernetes ignores the bits beyond the prefix.
fn range_of(text: &str) -> Option<Cidr> {
    let (ip, prefix) = text.split_once('/')?;
    Some(Cidr::around(ip.parse().ok()?, prefix.parse().ok().filter(|prefix| *prefix <= 32)?))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::service_route::Preference;

    use super::super::testing::{endpoint, service};
    use super::*;

    #[test]
    fn a_node_uses_the_nearest_endpoints_that_have_the_port() {
        let endpoints = vec![
            endpoint("2.0.0.0", "a"),
            endpoint("2.0.0.1", "b"),
            endpoint("2.0.0.2", "c"),
            Endpoint { ports: vec![0], ..endpoint("2.0.0.3", "d") },
            Endpoint { is_ending: true, ..endpoint("2.0.0.4", "e") },
        ];
        let prefers = |name: &str, endpoints: &[u32]| Preference { name: name.into(), endpoints: endpoints.into() };
        let by_node = vec![prefers("a", &[0]), prefers("b", &[2]), prefers("d", &[3]), prefers("f", &[99])];
        let by_zone = vec![prefers("east", &[0, 1]), prefers("west", &[2, 3])];
        let route = ServiceRoute { endpoints, by_node, by_zone, ..service("s 80", 1) };

        for (node, zone, is_local, want) in [
            ("a", "east", false, &[0][..]),
            ("b", "east", false, &[2]),
            ("b", "east", true, &[1]),
            ("d", "west", false, &[2]),
            ("e", "east", false, &[0, 1]),
            ("e", "east", true, &[4]),
            ("f", "north", false, &[0, 1, 2]),
            ("g", "", false, &[0, 1, 2]),
            ("g", "east", true, &[]),
        ] {
            let location = NodeLocation { node: node.into(), zone: zone.into(), ..NodeLocation::default() };
            let found = backends(&route, 0, &location, is_local);
            let found: Vec<u8> = found.iter().map(|backend| backend.ip().octets()[3]).collect();
            assert_eq!(found, want, "{node} {zone} {is_local}");
        }
    }

    #[test]
    fn an_invalid_source_range_allows_no_client() {
        for (texts, want) in [
            (
                "10.1.2.3/16 10.1.0.0/24 10.1.7.0/24 10.2.0.0/16 10.2.0.0/16 9.9.9.9/32",
                "9.9.9.9/32 10.1.0.0/16 10.2.0.0/16",
            ),
            ("10.0.0.0/33 10.0.0.0 everybody ::/0 /0", ""),
            ("10.0.0.0/8 wrong", "10.0.0.0/8"),
        ] {
            let ranges = widest(&texts.split(' ').map(str::to_owned).collect::<Vec<_>>());
            assert_eq!(ranges.iter().map(Cidr::to_string).collect::<Vec<_>>().join(" "), want);
        }
    }

    #[test]
    fn a_node_is_healthy_with_a_ready_endpoint_or_while_the_workload_is_stopped() {
        let own = endpoint("2.0.0.1", "a");
        let other = endpoint("2.0.0.2", "b");
        for (endpoints, wake_timeout_seconds, want) in [
            (vec![own.clone(), own.clone(), other.clone()], 0, (1, true)),
            (vec![Endpoint { is_ending: true, ..own }], 0, (0, false)),
            (vec![other.clone()], 0, (0, false)),
            (vec![other], 30, (0, false)),
            (vec![], 0, (0, false)),
            (vec![], 30, (0, true)),
        ] {
            let route = ServiceRoute { endpoints, wake_timeout_seconds, ..service("s 80", 1) };
            let health = ServiceHealth::of(&route, "a");
            assert_eq!((health.local_endpoints, health.wants_connections), want, "{route:?}");
        }
    }
}
