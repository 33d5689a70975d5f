//! Decides which Service gets which port outside of the cluster IPs: node ports, the ports of LoadBalancers, and the
//! ports at external IPs. Endpoints play no part, so a Service keeps its port while it has no pod.
//!
//! Host processes take precedence, then node ports, and then the Service that requested the port first.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

use minipod_proto::publishing::Labels;
use minipod_proto::refused_ports;
use minipod_proto::v1::ServiceRoute;

use super::machine::{Machine, PortHolder};
use super::published::PublishedPorts;
use crate::Protocol;

/// An address and port at which the node accepts traffic for a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Frontend {
    /// `None`: every address of the node but 127.0.0.1.
    pub address: Option<Ipv4Addr>,
    pub protocol: Protocol,
    pub port: u16,
}

impl Frontend {
    /// `None` for port 0, which means unset.
    pub fn new(address: Option<Ipv4Addr>, protocol: &str, port: u32) -> Option<Frontend> {
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
        Some(Frontend { address, protocol: Protocol::parse(protocol)?, port })
    }

    /// Every port and protocol of an address. Its backends have port 0 too. It counts as UDP, because it has sessions.
    pub fn all_ports(address: Ipv4Addr) -> Frontend {
        Frontend { address: Some(address), protocol: Protocol::Udp, port: 0 }
    }

    pub fn is_all_ports(self) -> bool {
        self.port == 0
    }

    pub fn at(self, address: Option<Ipv4Addr>) -> Frontend {
        Frontend { address, ..self }
    }

    pub fn is_loopback(self) -> bool {
        self.address.is_some_and(|ip| ip.is_loopback())
    }
}

/// How a Service requests a frontend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// A node port, at the node's own addresses.
    NodePort,
    /// The Service's own port, at the node's own addresses.
    LoadBalancer,
    /// The Service's own port, at an address that need not be the node's.
    ExternalIp,
}

impl RequestKind {
    /// The value of `RefusedPort.request`.
    pub fn name(self) -> &'static str {
        match self {
            RequestKind::NodePort => refused_ports::NODE_PORT,
            RequestKind::LoadBalancer => refused_ports::LOAD_BALANCER,
            RequestKind::ExternalIp => refused_ports::EXTERNAL_IP,
        }
    }
}

/// A Service's request for a frontend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PortRequest {
    pub frontend: Frontend,
    /// The position of the port in the Service.
    pub index: usize,
    pub kind: RequestKind,
    /// Whether the address is a virtual IP, which this node may own temporarily.
    is_virtual_ip: bool,
    /// Whether the request yields to all others, and is not reported if it fails.
    is_optional: bool,
    since_ms: i64,
}

impl PortRequest {
    /// The requests of a Service that has a cluster IP, on a node with these labels.
    pub fn all(service: &ServiceRoute, labels: &Labels) -> Vec<PortRequest> {
        let published = PublishedPorts::of(service, labels);
        let since = |times: &[i64], index: usize| times.get(index).copied().unwrap_or(0);
        let limited = service.limited_balancer.as_ref();
        let moving_address = limited.map_or(&service.moving_address, |balancer| &balancer.moving_address).parse().ok();
        let mut all = Vec::new();
        for (index, port) in service.ports.iter().enumerate() {
            let node_port = published.node_ports.get(index).copied().unwrap_or(0);
            if let Some(frontend) = Frontend::new(published.address, &port.protocol, node_port) {
                let kind = RequestKind::NodePort;
                all.push(PortRequest { frontend, index, kind, is_virtual_ip: false, is_optional: false, since_ms: 0 });
            }

            let Some(frontend) = Frontend::new(None, &port.protocol, port.port) else { continue };
            let request = |kind, address: Option<Ipv4Addr>, since_ms: i64| PortRequest {
                frontend: frontend.at(address),
                index,
                kind,
                is_virtual_ip: address.is_some() && address == moving_address,
                is_optional: false,
                since_ms: since_ms.max(since(&service.ports_since_ms, index)),
            };
            if published.is_balancer {
                all.push(request(RequestKind::LoadBalancer, published.address, service.load_balancer_since_ms));
            }
            for ip in limited.iter().flat_map(|balancer| &balancer.addresses).filter_map(|ip| ip.parse().ok()) {
                all.push(request(RequestKind::ExternalIp, Some(ip), service.load_balancer_since_ms));
            }

            for (position, ip) in service.external_ips.iter().enumerate() {
                if let Ok(ip) = ip.parse() {
                    all.push(request(
                        RequestKind::ExternalIp,
                        Some(ip),
                        since(&service.external_ips_since_ms, position),
                    ));
                }
            }
        }

        if service.is_also_at_loopback {
            let published = all.iter().filter(|request| request.frontend.address.is_none() || request.is_virtual_ip);
            let twins: Vec<PortRequest> = published.map(|request| request.at_loopback()).collect();
            all.extend(twins);
        }
        all
    }

    fn at_loopback(self) -> PortRequest {
        let frontend = self.frontend.at(Some(Ipv4Addr::LOCALHOST));
        PortRequest { frontend, is_virtual_ip: false, is_optional: true, ..self }
    }
}

/// Why a Service does not get a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RefusalCause {
    PodAddress,
    ServiceAddress,
    SpecialAddress,
    Held(PortHolder),
    /// The Service with this key has the port.
    Service(String),
}

impl fmt::Display for RefusalCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RefusalCause::PodAddress => f.write_str("the address is in the range of pods"),
            RefusalCause::ServiceAddress => f.write_str("the address is in the range of Services"),
            RefusalCause::SpecialAddress => f.write_str("the address is a loopback, link-local or multicast address"),
            RefusalCause::Held(PortHolder::Server) => f.write_str("an API server or the datastore has the port"),
            RefusalCause::Held(PortHolder::Tunnel) => f.write_str("the tunnel between the nodes has the port"),
            RefusalCause::Held(PortHolder::Pod(_)) => f.write_str("a pod has the port as its hostPort"),
            RefusalCause::Held(PortHolder::Program) => f.write_str("a program of the node listens on the port"),
            RefusalCause::Service(key) => write!(f, "service {key} has the port"),
        }
    }
}

/// A request that the node refuses, on some or all of its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PortRefusal {
    pub request: PortRequest,
    /// `None`: all addresses of the node.
    pub address: Option<Ipv4Addr>,
    pub cause: RefusalCause,
}

/// The outcome of all requests. The maps are indexed by Service key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PortGrants {
    pub granted: BTreeMap<String, Vec<PortRequest>>,
    /// Omits conflicts between two Services that make the same type of request for a frontend. The Service controller
    /// detects those itself, and every node would report them.
    pub refused: BTreeMap<String, Vec<PortRefusal>>,
    /// Ports at single addresses of the node, to which a frontend for all addresses does not apply.
    pub excluded: BTreeSet<Frontend>,
}

/// The Service that was granted a frontend.
#[derive(Clone, Copy)]
struct Owner<'a> {
    key: &'a str,
    kind: RequestKind,
}

struct PortAllocator<'a> {
    machine: &'a Machine,
    owners: BTreeMap<Frontend, Owner<'a>>,
    grants: PortGrants,
}

impl PortGrants {
    pub fn decide(
        requests: &BTreeMap<String, Vec<PortRequest>>,
        machine: &Machine,
        is_cluster_ip: impl Fn(Ipv4Addr) -> bool,
    ) -> PortGrants {
        let mut in_order: Vec<(&str, PortRequest)> =
            requests.iter().flat_map(|(key, all)| all.iter().map(move |request| (key.as_str(), *request))).collect();
        in_order.sort_by_key(|&(key, request)| {
            (request.is_optional, request.kind != RequestKind::NodePort, request.since_ms, key)
        });
        let mut allocator = PortAllocator { machine, owners: BTreeMap::new(), grants: PortGrants::default() };
        for (key, request) in in_order {
            match request.frontend.address {
                _ if request.is_optional => allocator.if_free(key, request),
                Some(ip) if request.kind != RequestKind::ExternalIp => allocator.own_address(key, request, ip),
                Some(ip) if is_cluster_ip(ip) => allocator.refuse(key, request, Some(ip), RefusalCause::ServiceAddress),
                Some(ip) => allocator.one_address(key, request, ip),
                None => allocator.all_addresses(key, request),
            }
        }

        allocator.grants
    }
}

impl<'a> PortAllocator<'a> {
    /// Handles a Service that is published at one address, which only the node that has it serves.
    fn own_address(&mut self, key: &'a str, request: PortRequest, ip: Ipv4Addr) {
        let is_of_pods = self.machine.pods.iter().any(|range| range.contains(ip));
        if !ip.is_loopback() && (is_of_pods || !self.machine.addresses.contains(&ip)) {
            return;
        }

        let frontend = request.frontend;
        if let Some(cause) = self.taken(key, frontend) {
            self.refuse(key, request, Some(ip), cause);
        } else if let Some(owner) = self.owners.get(&frontend).copied() {
            self.lose_to(owner, key, request);
        } else {
            self.grants.excluded.insert(frontend);
            self.grant(key, request);
        }
    }

    /// Grants the loopback twin of a published port, unless anything else has either of the two.
    fn if_free(&mut self, key: &'a str, request: PortRequest) {
        let frontend = request.frontend;
        let is_in_use = self.owners.contains_key(&frontend) || self.taken(key, frontend).is_some();
        if !is_in_use && self.other_owner(key, frontend.at(None)).is_none() {
            self.grant(key, request);
        }
    }

    /// Reports the loss of a frontend to another Service, unless the Service controller detects that itself.
    fn lose_to(&mut self, owner: Owner<'a>, key: &str, request: PortRequest) {
        if owner.kind != request.kind && owner.key != key {
            self.refuse(key, request, request.frontend.address, RefusalCause::Service(owner.key.to_owned()));
        }
    }

    fn one_address(&mut self, key: &'a str, request: PortRequest, ip: Ipv4Addr) {
        let frontend = request.frontend;
        let is_own = self.machine.addresses.contains(&ip);
        let cause = self.forbidden(frontend, ip).or_else(|| self.taken(key, frontend).filter(|_| is_own));
        if let Some(cause) = cause {
            return self.refuse(key, request, Some(ip), cause);
        }

        // Packets to another node are left untouched, because only that node knows which of its ports are in use.
        let is_of_other_node = !is_own && self.machine.reserved.of_nodes.contains(&ip);
        if is_of_other_node {
            return;
        }
        if let Some(owner) = self.owners.get(&frontend).copied() {
            return self.lose_to(owner, key, request);
        }
        if is_own || request.is_virtual_ip {
            // Otherwise a LoadBalancer would get the port while this Service has no endpoint.
            self.grants.excluded.insert(frontend);
        }

        self.grant(key, request);
    }

    /// Why no node gives this address and port to a Service.
    fn forbidden(&self, frontend: Frontend, ip: Ipv4Addr) -> Option<RefusalCause> {
        let Machine { pods, reserved, .. } = self.machine;
        if ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast() || ip.is_unspecified() {
            Some(RefusalCause::SpecialAddress)
        } else if pods.iter().any(|range| range.contains(ip)) {
            Some(RefusalCause::PodAddress)
        } else if reserved.services.is_some_and(|range| range.contains(ip)) {
            Some(RefusalCause::ServiceAddress)
        } else if frontend.protocol == Protocol::Tcp && reserved.servers.contains(&SocketAddrV4::new(ip, frontend.port))
        {
            Some(RefusalCause::Held(PortHolder::Server))
        } else {
            None
        }
    }

    /// Why a port at one address of this node is not free.
    fn taken(&self, key: &str, frontend: Frontend) -> Option<RefusalCause> {
        let holders = self.machine.holders(frontend.protocol, frontend.port);
        match holders.iter().find(|held| held.address.is_none() || held.address == frontend.address) {
            Some(held) => Some(RefusalCause::Held(held.holder)),
            None if self.owners.contains_key(&frontend) || frontend.is_loopback() => None,
            None => self.other_owner(key, frontend.at(None)),
        }
    }

    fn other_owner(&self, key: &str, frontend: Frontend) -> Option<RefusalCause> {
        let owner = self.owners.get(&frontend).filter(|owner| owner.key != key)?;
        Some(RefusalCause::Service(owner.key.to_owned()))
    }

    fn all_addresses(&mut self, key: &'a str, request: PortRequest) {
        let frontend = request.frontend;
        let machine = self.machine;
        let holders = machine.holders(frontend.protocol, frontend.port);
        if let Some(held) = holders.iter().find(|held| held.address.is_none()) {
            return self.refuse(key, request, None, RefusalCause::Held(held.holder));
        }

        if let Some(owner) = self.owners.get(&frontend).copied() {
            return self.lose_to(owner, key, request);
        }

        for held in holders.iter().filter(|held| !frontend.at(held.address).is_loopback()) {
            self.grants.excluded.insert(frontend.at(held.address));
            self.refuse(key, request, held.address, RefusalCause::Held(held.holder));
        }

        for &ip in &machine.addresses {
            if let Some(cause) = self.other_owner(key, frontend.at(Some(ip))) {
                self.refuse(key, request, Some(ip), cause);
            }
        }
        self.grant(key, request);
    }

    fn grant(&mut self, key: &'a str, request: PortRequest) {
        self.owners.insert(request.frontend, Owner { key, kind: request.kind });
        self.grants.granted.entry(key.to_owned()).or_default().push(request);
    }

    fn refuse(&mut self, key: &str, request: PortRequest, address: Option<Ipv4Addr>, cause: RefusalCause) {
        self.grants.refused.entry(key.to_owned()).or_default().push(PortRefusal { request, address, cause });
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{machine, restricted, service, shown};
    use super::*;

    /// The node has the addresses 192.0.2.1 and 192.0.2.9. Another node has 192.0.2.2.
    #[test]
    fn a_service_gets_only_free_ports() {
        // The Services in creation order, the ports of host processes, and the decision.
        for (services, programs, want) in [
            ("a 80 203.0.113.1", "tcp/*:80", "a gets tcp/203.0.113.1:80"),
            ("a 80 10.42.7.7", "", "a lacks tcp/10.42.7.7:80: the address is in the range of pods"),
            ("a 80 10.43.7.7", "", "a lacks tcp/10.43.7.7:80: the address is in the range of Services"),
            ("a 80 172.30.0.1", "", "a lacks tcp/172.30.0.1:80: the address is in the range of Services"),
            (
                "a 53 169.254.76.53",
                "",
                "a lacks tcp/169.254.76.53:53: the address is a loopback, link-local or multicast address",
            ),
            ("a 6443 192.0.2.100", "", "a lacks tcp/192.0.2.100:6443: an API server or the datastore has the port"),
            ("a 443 192.0.2.100", "", "a gets tcp/192.0.2.100:443"),
            ("a 22 192.0.2.2", "", ""),
            ("a 22 192.0.2.1", "tcp/*:22", "a lacks tcp/192.0.2.1:22: a program of the node listens on the port"),
            ("a 22 192.0.2.1", "udp/*:22 tcp/192.0.2.9:22", "a gets tcp/192.0.2.1:22; not tcp/192.0.2.1:22"),
            ("a 22 balancer", "tcp/*:22", "a lacks tcp/*:22: a program of the node listens on the port"),
            (
                "a 22 balancer",
                "tcp/192.0.2.9:22",
                "a gets tcp/*:22; a lacks tcp/192.0.2.9:22: a program of the node listens on the port; \
                 not tcp/192.0.2.9:22",
            ),
            ("a 80 30001", "tcp/*:30001", "a lacks tcp/*:30001: a program of the node listens on the port"),
            ("b 80 balancer, a 80 balancer", "", "b gets tcp/*:80"),
            ("b 80 203.0.113.1, a 80 203.0.113.1", "", "b gets tcp/203.0.113.1:80"),
            ("b 80 balancer, a 80 192.0.2.1", "", "b gets tcp/*:80; a lacks tcp/192.0.2.1:80: service b has the port"),
            (
                "b 80 192.0.2.1, a 80 balancer",
                "",
                "a gets tcp/*:80; b gets tcp/192.0.2.1:80; a lacks tcp/192.0.2.1:80: service b has the port; \
                 not tcp/192.0.2.1:80",
            ),
            ("a 30001 balancer, b 80 30001", "", "b gets tcp/*:30001; a lacks tcp/*:30001: service b has the port"),
            (
                "a 30001 192.0.2.1, b 80 30001",
                "",
                "b gets tcp/*:30001; a lacks tcp/192.0.2.1:30001: service b has the port",
            ),
            ("a 30001 balancer 30001", "", "a gets tcp/*:30001"),
        ] {
            let routes = services.split(", ").zip(1..).map(|(words, since_ms)| service(words, since_ms));
            let requests = routes.map(|route| (route.key.clone(), PortRequest::all(&route, &Labels::new()))).collect();
            let grants = PortGrants::decide(&requests, &machine(programs), |ip| ip == Ipv4Addr::new(172, 30, 0, 1));
            let mut found = Vec::new();
            for (key, granted) in &grants.granted {
                found.extend(granted.iter().map(|it| format!("{key} gets {}", shown(it.frontend))));
            }

            for (key, refused) in &grants.refused {
                let lacks = |it: &PortRefusal| {
                    format!("{key} lacks {}: {}", shown(it.request.frontend.at(it.address)), it.cause)
                };
                found.extend(refused.iter().map(lacks));
            }

            found.extend(grants.excluded.iter().map(|it| format!("not {}", shown(*it))));
            assert_eq!(found.join("; "), want, "{services} | {programs}");
        }
    }

    #[test]
    fn a_published_port_also_gets_loopback_if_nothing_else_wants_it() {
        let explicit = restricted(service("b 80 balancer", 2), "", "127.0.0.1");
        for (other, programs, want) in [
            (service("b 81", 2), "", "tcp/*:80 tcp/127.0.0.1:80"),
            (service("b 81", 2), "tcp/127.0.0.1:80", "tcp/*:80"),
            (service("b 80 balancer", 0), "", ""),
            (explicit, "", "tcp/*:80"),
        ] {
            let routes = [ServiceRoute { is_also_at_loopback: true, ..service("a 80 balancer", 1) }, other];
            let requests = routes.map(|route| (route.key.clone(), PortRequest::all(&route, &Labels::new())));
            let grants = PortGrants::decide(&requests.into(), &machine(programs), |_| false);

            let granted = grants.granted.get("a").into_iter().flatten();
            assert_eq!(Vec::from_iter(granted.map(|request| shown(request.frontend))).join(" "), want, "{programs}");
            assert!(grants.refused.is_empty());
        }
    }

    #[test]
    fn an_old_service_that_asks_for_a_port_later_does_not_get_it() {
        let old = ServiceRoute { ports_since_ms: vec![3], ..service("a 80 balancer", 1) };
        let requests = [old, service("b 80 balancer", 2)]
            .map(|route| (route.key.clone(), PortRequest::all(&route, &Labels::new())));
        let grants = PortGrants::decide(&requests.into(), &machine(""), |_| false);
        assert_eq!(grants.granted.keys().collect::<Vec<_>>(), ["b"]);
    }
}
