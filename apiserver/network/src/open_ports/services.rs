//! The ports that Services request outside their cluster IPs. They are read from the same routes that the nodes get.

use std::{collections::BTreeMap, net::IpAddr};

use minipod_api_types::{ClusterView, Service};
use minipod_apiserver_network_rules::services::route;
use minipod_decisions::exposure::Exposure;
use minipod_proto::{
    Kind,
    refused_ports::{EXTERNAL_IP, LOAD_BALANCER, NODE_PORT},
    v1::{Node, RefusedPort, ServiceRoute},
};

use super::opening::{Addresses, Opening, Via};

/// Nodes forward only the cluster IP of this Service.
const API_SERVICE: &str = "default/kubernetes";

/// A Service's request for a port.
pub(super) struct ServiceRequest {
    pub opening: Opening,
    /// As `RefusedPort.request`.
    kind: &'static str,
    /// When the Service first requested the port, in Unix milliseconds.
    since_ms: i64,
    /// The Service's position in [`ServicePorts::exposures`].
    service: usize,
}

impl ServiceRequest {
    /// Whether the port is at an address that need not be a node's. A Service cannot choose the nodes for it.
    pub fn is_external(&self) -> bool {
        self.kind == EXTERNAL_IP
    }
}

/// The requests of all Services.
#[derive(Default)]
pub(super) struct ServicePorts {
    exposures: Vec<Exposure>,
    /// In the order in which nodes grant them: node ports first, and then the oldest request.
    pub requests: Vec<ServiceRequest>,
    /// See [`ClusterView::is_closed_by_default`].
    pub is_closed_by_default: bool,
}

impl ServicePorts {
    pub fn read(view: &dyn ClusterView) -> ServicePorts {
        let is_closed_by_default = view.is_closed_by_default();
        let mut all = ServicePorts { is_closed_by_default, ..ServicePorts::default() };
        for service in view.list_typed::<Service>("") {
            let key = service.object().key();
            if service.spec.external_ports().is_empty() || key == API_SERVICE {
                continue;
            }

            let Some(route) = route(&key, &[], view) else { continue };
            if route.cluster_ip.parse::<IpAddr>().is_err() || route.is_of_other_proxy {
                continue;
            }

            let exposure = Exposure::in_cluster(service.object(), &service.spec, view);
            let reader =
                RouteReader { route: &route, exposure: &exposure, service: all.exposures.len(), is_closed_by_default };
            all.requests.extend(reader.requests());
            all.exposures.push(exposure);
        }

        all.requests.sort_by(|one, other| precedence(one).cmp(&precedence(other)));
        all
    }

    /// The requests that apply to this node, in the order of their precedence.
    pub fn on(&self, node: &Node) -> impl Iterator<Item = &ServiceRequest> {
        let is_published: Vec<bool> = self.exposures.iter().map(|exposure| exposure.is_on(node)).collect();
        self.requests.iter().filter(move |request| request.is_external() || is_published[request.service])
    }
}

fn precedence(request: &ServiceRequest) -> (bool, i64, &str) {
    (request.kind != NODE_PORT, request.since_ms, &request.opening.owner)
}

/// Reads the requests of one Service.
struct RouteReader<'a> {
    route: &'a ServiceRoute,
    exposure: &'a Exposure,
    service: usize,
    is_closed_by_default: bool,
}

impl RouteReader<'_> {
    fn requests(&self) -> Vec<ServiceRequest> {
        let route = self.route;
        let restricted = route.restricted_ports.as_ref();
        let published = self.exposure.published_address().map_or(Addresses::AllIpv4, |ip| Addresses::One(ip.into()));

        let mut requests = Vec::new();
        for (index, port) in route.ports.iter().enumerate() {
            let protocol = &port.protocol;
            let node_port = restricted.and_then(|ports| ports.node_ports.get(index)).unwrap_or(&port.node_port);
            requests.push(self.request(NODE_PORT, Via::NodePort, published, protocol, *node_port));

            let port_since_ms = route.ports_since_ms.get(index).copied().unwrap_or(0);
            if self.is_balancer_on_nodes() {
                let request = self.request(LOAD_BALANCER, Via::LoadBalancer, published, protocol, port.port);
                requests.push(ServiceRequest { since_ms: port_since_ms.max(route.load_balancer_since_ms), ..request });
            }

            for (address, since_ms) in self.external_addresses() {
                let request =
                    self.request(EXTERNAL_IP, self.via(address), Addresses::One(address), protocol, port.port);
                requests.push(ServiceRequest { since_ms: port_since_ms.max(since_ms), ..request });
            }
        }

        if published == Addresses::AllIpv4 {
            let port = restricted.map_or(route.health_check_node_port, |ports| ports.health_check_node_port);
            requests.push(self.request(NODE_PORT, Via::HealthCheck, published, "TCP", port));
        }

        requests.retain(|request| request.opening.port != 0);
        requests
    }

    fn request(&self, kind: &'static str, via: Via, addresses: Addresses, protocol: &str, port: u32) -> ServiceRequest {
        let is_loopback = addresses.fixed().is_some_and(|address| address.is_loopback());
        let opening = Opening {
            addresses,
            protocol: protocol.to_owned(),
            port,
            via,
            owner_kind: Kind::Service.name(),
            owner: self.route.key.clone(),
            source_ranges: if is_loopback { None } else { self.source_ranges(via, protocol, port) },
        };
        ServiceRequest { opening, kind, since_ms: 0, service: self.service }
    }

    fn is_balancer_on_nodes(&self) -> bool {
        self.route.is_load_balancer
            || self.route.limited_balancer.as_ref().is_some_and(|balancer| balancer.is_on_nodes)
            || self.route.restricted_ports.as_ref().is_some_and(|ports| ports.is_load_balancer)
    }

    /// The external IPs and the LoadBalancer's own addresses, each with the time when the Service first requested it.
    fn external_addresses(&self) -> Vec<(IpAddr, i64)> {
        let route = self.route;
        let limited = route.limited_balancer.iter().flat_map(|balancer| &balancer.addresses);
        let limited = limited.map(|address| (address, route.load_balancer_since_ms));
        let open = route.external_ips.iter().zip(route.external_ips_since_ms.iter().copied());

        let all = limited.chain(open).filter_map(|(address, since_ms)| Some((address.parse().ok()?, since_ms)));
        all.filter(|(address, _)| IpAddr::is_ipv4(address)).collect()
    }

    fn via(&self, address: IpAddr) -> Via {
        let limited = self.route.limited_balancer.as_ref();
        let virtual_ip = limited.map_or(&self.route.moving_address, |balancer| &balancer.moving_address);
        let is_limited = limited.is_some_and(|balancer| balancer.addresses.contains(&address.to_string()));

        if virtual_ip.parse() == Ok(address) {
            Via::VirtualIp
        } else if !is_limited && self.exposure.external_ips().any(|external| external == address) {
            Via::ExternalIp
        } else {
            // Another controller has assigned the address.
            Via::LoadBalancer
        }
    }

    /// Source ranges hold at the LoadBalancer's own addresses and ports, even if the Service also requests one of them
    /// as a node port or an external IP.
    fn source_ranges(&self, via: Via, protocol: &str, port: u32) -> Option<Vec<String>> {
        let balancer = self.route.limited_balancer.as_ref()?;
        let is_own_port = self.route.ports.iter().any(|own| own.port == port && own.protocol == protocol);
        let applies = match via {
            Via::LoadBalancer | Via::VirtualIp => true,
            Via::NodePort if self.is_closed_by_default => true,
            Via::NodePort | Via::ExternalIp => is_own_port && self.is_balancer_on_nodes(),
            _ => false,
        };
        applies.then(|| balancer.source_ranges.clone())
    }
}

/// The requests that nodes report as refused, by Service key.
pub(super) struct Refusals<'a>(BTreeMap<&'a str, Vec<&'a RefusedPort>>);

impl<'a> Refusals<'a> {
    pub fn new(refused: impl IntoIterator<Item = &'a RefusedPort>) -> Self {
        let mut by_service = BTreeMap::<&str, Vec<&RefusedPort>>::new();
        for port in refused {
            by_service.entry(&port.service).or_default().push(port);
        }
        Refusals(by_service)
    }

    pub fn contains(&self, request: &ServiceRequest, address: IpAddr) -> bool {
        let Opening { owner, protocol, port, .. } = &request.opening;
        self.0.get(owner.as_str()).into_iter().flatten().any(|refused| {
            let is_at_address = refused.address.is_empty() || refused.address.parse() == Ok(address);
            is_at_address && refused.request == request.kind && refused.port == format!("{protocol}/{port}")
        })
    }
}
