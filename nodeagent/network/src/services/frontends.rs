//! Maps the addresses and ports of Services (*frontends*) to their endpoints (*backends*) on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use minipod_proto::planned_gaps;
use minipod_proto::publishing::Labels;
use minipod_proto::v1::{RefusedPort, ServiceRoute};

pub(super) use super::grants::Frontend;
use super::grants::{PortGrants, PortRefusal, PortRequest, RefusalCause, RequestKind};
use super::machine::{Machine, PortHolder};
use super::published::{self, PublishedPorts};
use super::targets::{self, Affinity, Gap, NodeLocation, ServiceHealth, Target};
use crate::Protocol;
use crate::shadowed::ShadowedNodes;

/// The API server's Service. The agent forwards it to the API server that it uses itself, see [`crate::ApiForward`].
const API_SERVICE: &str = "default/kubernetes";
/// The maximum number of refused ports in the node's status, per Service and in total. Each takes about 100 bytes.
const MAX_REFUSALS_PER_SERVICE: usize = 8;
const MAX_REFUSALS: usize = 1_000;

/// The new state of each Service that has changed, by key; `None`: the Service was deleted.
pub type ServiceChanges = BTreeMap<String, Option<Arc<ServiceRoute>>>;

/// A Service port at which new connections are queued until the Service has a ready pod again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingPort {
    /// The Service's key.
    pub service: Arc<str>,
    /// The Service's own port, also for a node port. 0 for a cluster IP that forwards all ports.
    pub port: u32,
    /// How long a connection may wait.
    pub timeout: Duration,
    /// `None`: the workload is scaled to zero, and a connection has to wake it.
    pub gap: Option<Gap>,
}

impl WaitingPort {
    /// `None` unless new TCP connections to this port of the Service wait.
    fn of(route: &ServiceRoute, port: u32) -> Option<WaitingPort> {
        let gap = Gap::of(route);
        let timeout = match gap {
            Some(_) => planned_gaps::MAX_WAIT,
            None if targets::holds_connections(route) => Duration::from_secs(route.wake_timeout_seconds.into()),
            None => return None,
        };
        Some(WaitingPort { service: route.key.as_str().into(), port, timeout, gap })
    }
}

/// The frontends at which new connections wait.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WaitingPorts(BTreeMap<Frontend, WaitingPort>);

impl WaitingPorts {
    /// Looks up the port for a queued TCP connection. `None` if the connection does not have to wait.
    #[must_use]
    pub fn get(&self, (from, to): (SocketAddrV4, SocketAddrV4)) -> Option<&WaitingPort> {
        let exact = Frontend { address: Some(*to.ip()), protocol: Protocol::Tcp, port: to.port() };
        let frontends = [exact, Frontend::all_ports(*to.ip()), exact.at(None)];
        let port = frontends.iter().find_map(|frontend| self.0.get(frontend))?;

        let is_exempt = port.gap.as_ref().is_some_and(|gap| gap.exempt_clients.contains(from.ip()));
        (!is_exempt).then_some(port)
    }
}

impl FromIterator<(SocketAddrV4, WaitingPort)> for WaitingPorts {
    fn from_iter<All: IntoIterator<Item = (SocketAddrV4, WaitingPort)>>(all: All) -> Self {
        let frontend =
            |to: SocketAddrV4| Frontend { address: Some(*to.ip()), protocol: Protocol::Tcp, port: to.port() };
        Self(all.into_iter().map(|(to, port)| (frontend(to), port)).collect())
    }
}

/// The contents of the nftables table, or a part of them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Frontends {
    pub targets: BTreeMap<Frontend, Target>,
    /// The node rejects connections to these addresses that match no target.
    pub cluster_ips: BTreeSet<Ipv4Addr>,
    /// See [`PortGrants::excluded`].
    pub excluded: BTreeSet<Frontend>,
}

/// A change: the part `before` is replaced by `after`.
#[derive(Debug, Default)]
pub(super) struct Delta {
    pub before: Frontends,
    pub after: Frontends,
}

/// A Service that has a cluster IP.
#[derive(Debug)]
struct Routed {
    route: Arc<ServiceRoute>,
    cluster_ip: Ipv4Addr,
}

impl Routed {
    fn of(route: Option<Arc<ServiceRoute>>) -> Option<Routed> {
        let route = route?;
        Some(Routed { cluster_ip: route.cluster_ip.parse().ok()?, route })
    }

    fn requests(&self, labels: &Labels) -> Vec<PortRequest> {
        if self.route.key == API_SERVICE { Vec::new() } else { PortRequest::all(&self.route, labels) }
    }
}

/// The Services, and the frontends derived from them. The maps are indexed by Service key.
#[derive(Debug, Default)]
pub(super) struct Routing {
    here: NodeLocation,
    services: BTreeMap<String, Routed>,
    /// The Services of each cluster IP. Two can have the same for a moment, and then the first one gets it.
    by_cluster_ip: BTreeMap<Ipv4Addr, BTreeSet<String>>,
    /// The node ports, LoadBalancer ports and external IP ports that each Service requests. No list is empty.
    requests: BTreeMap<String, Vec<PortRequest>>,
    machine: Machine,
    grants: PortGrants,
    /// The parts of `all` that belong to each Service.
    parts: BTreeMap<String, Part>,
    all: Frontends,
    waiting: Arc<WaitingPorts>,
    /// The Services that are in a planned gap, or whose connections wait whenever they have no backend.
    queueing: BTreeSet<String>,
    /// The `healthCheckNodePort` of each Service that has one, and the reply there.
    health: BTreeMap<String, (u16, ServiceHealth)>,
}

#[derive(Debug)]
struct Part {
    cluster_ip: Option<Ipv4Addr>,
    frontends: Vec<Frontend>,
}

impl Routing {
    pub fn new(node: &str) -> Routing {
        Routing { here: NodeLocation { node: node.to_owned(), ..NodeLocation::default() }, ..Routing::default() }
    }

    /// Sets the node's zone. Returns the Services that the next [`Routing::change`] must get because of that.
    pub fn set_zone(&mut self, zone: &str) -> ServiceChanges {
        if self.here.zone == zone {
            return ServiceChanges::new();
        }
        zone.clone_into(&mut self.here.zone);
        self.services_where(|route| !route.by_zone.is_empty())
    }

    /// Sets the node's labels. Returns the Services that the next [`Routing::change`] must get because of that.
    pub fn set_labels(&mut self, labels: &Labels) -> ServiceChanges {
        if self.here.labels == *labels {
            return ServiceChanges::new();
        }
        self.here.labels.clone_from(labels);
        self.services_where(published::depends_on_labels)
    }

    /// Sets the nodes whose address leads to a different machine. Returns the Services that the next
    /// [`Routing::change`] must get because of that.
    pub fn set_shadowed_nodes(&mut self, nodes: ShadowedNodes) -> ServiceChanges {
        if self.here.shadowed == nodes {
            return ServiceChanges::new();
        }

        let before = std::mem::replace(&mut self.here.shadowed, nodes);
        let has_changed = |node: &String| before.get(node) != self.here.shadowed.get(node);
        self.services_where(|route| route.endpoints.iter().any(|endpoint| has_changed(&endpoint.node)))
    }

    /// Sets whether the node screens outside clients. Returns the Services that the next [`Routing::change`] must get
    /// because of that.
    pub fn set_screening(&mut self, screens_clients: bool) -> ServiceChanges {
        if std::mem::replace(&mut self.here.screens_clients, screens_clients) == screens_clients {
            return ServiceChanges::new();
        }
        self.services_where(|_| true)
    }

    fn services_where(&self, is_wanted: impl Fn(&ServiceRoute) -> bool) -> ServiceChanges {
        let wanted = self.services.iter().filter(|(_, service)| is_wanted(&service.route));
        wanted.map(|(key, service)| (key.clone(), Some(Arc::clone(&service.route)))).collect()
    }

    pub fn health_ports(&self) -> BTreeMap<u16, ServiceHealth> {
        self.health.values().cloned().collect()
    }

    pub fn frontends(&self) -> &Frontends {
        &self.all
    }

    pub fn waiting(&self) -> &Arc<WaitingPorts> {
        &self.waiting
    }

    /// Whether connections wait at a frontend, or may do so after the next change of endpoints.
    pub fn needs_queue(&self) -> bool {
        !self.queueing.is_empty()
    }

    /// Whether this was an address of the node at the last scan.
    pub fn is_own_address(&self, ip: Ipv4Addr) -> bool {
        self.machine.addresses.contains(&ip)
    }

    /// The ports at 127.0.0.1 that Services request.
    pub fn loopback_requests(&self) -> impl Iterator<Item = Frontend> {
        self.requests.values().flatten().map(|request| request.frontend).filter(|frontend| frontend.is_loopback())
    }

    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Whether a Service requests different ports after these changes. [`Routing::change`] then needs the machine's
    /// state.
    pub fn changes_requests(&self, changes: &ServiceChanges) -> bool {
        changes.iter().any(|(key, route)| {
            let new = Routed::of(route.clone()).map(|new| new.requests(&self.here.labels)).unwrap_or_default();
            new != self.requests.get(key).map_or(&[][..], Vec::as_slice)
        })
    }

    /// Applies Service changes, and the machine's state if the caller has reread it.
    pub fn change(&mut self, changes: ServiceChanges, machine: Option<Machine>) -> Delta {
        let mut must_decide = self.changes_requests(&changes);
        let mut stale = BTreeSet::new();
        if let Some(machine) = machine.filter(|machine| *machine != self.machine) {
            if machine.addresses != self.machine.addresses
                || machine.reserved.of_nodes != self.machine.reserved.of_nodes
            {
                // Source ranges apply at an external IP only while a node has it.
                let limited = self.services.iter().filter(|(_, service)| service.route.limited_balancer.is_some());
                stale.extend(limited.map(|(key, _)| key.clone()));
            }
            self.machine = machine;
            must_decide = true;
        }

        for (key, route) in changes {
            let new = Routed::of(route);
            let old_ip = self.services.get(&key).map(|old| old.cluster_ip);
            let new_ip = new.as_ref().map(|new| new.cluster_ip);
            if old_ip != new_ip {
                // An external IP may be this cluster IP.
                must_decide = true;
                stale.extend(self.move_cluster_ip(&key, old_ip, new_ip));
            }

            match new.as_ref().map(|new| new.requests(&self.here.labels)).filter(|requests| !requests.is_empty()) {
                Some(requests) => self.requests.insert(key.clone(), requests),
                None => self.requests.remove(&key),
            };
            match new {
                Some(new) => self.services.insert(key.clone(), new),
                None => self.services.remove(&key),
            };
            stale.insert(key);
        }

        let mut delta = Delta::default();
        if must_decide {
            stale.extend(self.decide(&mut delta));
        }

        // A frontend may move from one Service to another, so all old ones are removed first.
        for key in &stale {
            self.remove_part(key, &mut delta.before);
        }
        for key in stale {
            self.add_part(key, &mut delta.after);
        }

        delta
    }

    /// Returns the Services that have one of the two addresses now.
    fn move_cluster_ip(&mut self, key: &str, old: Option<Ipv4Addr>, new: Option<Ipv4Addr>) -> Vec<String> {
        if let Some(ip) = old
            && self.by_cluster_ip.get_mut(&ip).is_some_and(|keys| keys.remove(key) && keys.is_empty())
        {
            self.by_cluster_ip.remove(&ip);
        }
        if let Some(ip) = new {
            self.by_cluster_ip.entry(ip).or_default().insert(key.to_owned());
        }
        old.iter().chain(&new).filter_map(|ip| self.by_cluster_ip.get(ip)).flatten().cloned().collect()
    }

    /// Grants or refuses all port requests. Returns the Services that have won or lost a frontend.
    fn decide(&mut self, delta: &mut Delta) -> Vec<String> {
        let new = PortGrants::decide(&self.requests, &self.machine, |ip| self.by_cluster_ip.contains_key(&ip));
        let old = std::mem::replace(&mut self.grants, new);
        let new = &self.grants;
        delta.before.excluded = std::mem::replace(&mut self.all.excluded, new.excluded.clone());
        delta.after.excluded.clone_from(&new.excluded);
        let keys = old.granted.keys().chain(new.granted.keys());
        keys.filter(|key| old.granted.get(*key) != new.granted.get(*key)).cloned().collect()
    }

    fn remove_part(&mut self, key: &str, removed: &mut Frontends) {
        let Some(part) = self.parts.remove(key) else { return };
        if let Some(ip) = part.cluster_ip {
            self.all.cluster_ips.remove(&ip);
            removed.cluster_ips.insert(ip);
        }

        self.queueing.remove(key);
        self.health.remove(key);
        for frontend in part.frontends {
            if self.waiting.0.contains_key(&frontend) {
                Arc::make_mut(&mut self.waiting).0.remove(&frontend);
            }
            removed.targets.extend(self.all.targets.remove_entry(&frontend));
        }
    }

    fn add_part(&mut self, key: String, added: &mut Frontends) {
        let Some(Routed { route, cluster_ip }) = self.services.get(&key).filter(|_| key != API_SERVICE) else { return };
        let is_first = self.by_cluster_ip.get(cluster_ip).and_then(BTreeSet::first) == Some(&key);
        if route.is_of_other_proxy {
            return;
        }

        if route.wake_timeout_seconds > 0 || route.planned_gap.is_some() {
            self.queueing.insert(key.clone());
        }
        if let Ok(port @ 1..) = u16::try_from(PublishedPorts::of(route, &self.here.labels).health_port) {
            self.health.insert(key.clone(), (port, ServiceHealth::of(route, &self.here.node)));
        }

        let internal = route.ports.iter().enumerate().filter(|_| is_first).filter_map(|(index, port)| {
            Some((Frontend::new(Some(*cluster_ip), &port.protocol, port.port)?, index, route.is_internal_local, None))
        });
        let granted = self.grants.granted.get(&key).into_iter().flatten();
        let is_local = |frontend: Frontend| route.is_external_local && !frontend.is_loopback();
        let external =
            granted.map(|request| (request.frontend, request.index, is_local(request.frontend), Some(request.kind)));
        let mut targets = BTreeMap::new();

        for (frontend, index, is_local, published_as) in internal.chain(external) {
            let backends = targets::backends(route, index, &self.here, is_local);
            let is_tcp = frontend.protocol == Protocol::Tcp;
            let waiting = if is_tcp { WaitingPort::of(route, route.ports[index].port) } else { None };
            let gap = waiting.as_ref().and_then(|port| port.gap.clone());
            if let Some(port) = waiting {
                Arc::make_mut(&mut self.waiting).0.insert(frontend, port);
            } else if backends.is_empty() {
                continue;
            }

            let affinity = Affinity::of(route).filter(|_| !backends.is_empty());
            let is_screened = self.here.screens_clients && published_as.is_some();
            let clients = match published_as {
                Some(RequestKind::NodePort) if is_screened => targets::clients_at_node_port(route),
                _ => targets::clients(route, frontend, &self.machine),
            };
            targets.insert(frontend, Target { backends, affinity, clients, is_screened, gap });
        }

        if route.forwards_all_ports && is_first {
            let backends = targets::backends_of_all_ports(route, &self.here);
            let frontend = Frontend::all_ports(*cluster_ip);
            let gap = Gap::of(route);
            if gap.is_some() {
                Arc::make_mut(&mut self.waiting).0.extend(WaitingPort::of(route, 0).map(|port| (frontend, port)));
            }
            if gap.is_some() || !backends.is_empty() {
                targets.insert(frontend, Target { backends, affinity: None, clients: None, is_screened: false, gap });
            }
        }

        let part = Part { cluster_ip: is_first.then_some(*cluster_ip), frontends: targets.keys().copied().collect() };
        self.all.cluster_ips.extend(part.cluster_ip);
        self.all.targets.extend(targets.clone());
        added.cluster_ips.extend(part.cluster_ip);
        added.targets.extend(targets);
        self.parts.insert(key, part);
    }

    /// The port requests that were refused, for the node's status.
    pub fn refused(&self) -> Vec<RefusedPort> {
        let mut all = Vec::new();
        for (key, refusals) in &self.grants.refused {
            let mut refusals: Vec<&PortRefusal> = refusals.iter().filter(|it| !self.is_own_pod(key, it)).collect();
            refusals.sort_by_key(|refusal| (refusal.request.frontend.address.is_some(), refusal.address.is_some()));
            for PortRefusal { request, address, cause } in refusals.into_iter().take(MAX_REFUSALS_PER_SERVICE) {
                let Frontend { protocol, port, .. } = request.frontend;
                all.push(RefusedPort {
                    service: key.clone(),
                    request: request.kind.name().to_owned(),
                    address: address.map(|ip| ip.to_string()).unwrap_or_default(),
                    is_own_address: address.is_some_and(|ip| self.is_own_address(ip)),
                    port: format!("{}/{port}", protocol.name().to_ascii_uppercase()),
                    cause: cause.to_string(),
                });
            }
        }

        all.truncate(MAX_REFUSALS);
        all
    }

    /// Whether the holder of a refused port is an endpoint of the Service, with a `hostPort` or on the host network.
    /// Then the Service is in fact reachable there.
    fn is_own_pod(&self, key: &str, refusal: &PortRefusal) -> bool {
        let PortRequest { frontend, index, .. } = refusal.request;
        let mut endpoints = self.services.get(key).into_iter().flat_map(|service| &service.route.endpoints);
        endpoints.any(|endpoint| match (&refusal.cause, endpoint.ip.parse::<Ipv4Addr>()) {
            (RefusalCause::Held(PortHolder::Pod(pod)), Ok(ip)) => ip == *pod,
            (RefusalCause::Held(PortHolder::Program), Ok(ip)) => {
                self.is_own_address(ip) && endpoint.ports.get(index) == Some(&u32::from(frontend.port))
            }
            _ => false,
        })
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::service_route::{Endpoint, Preference};

    use super::super::testing::{changes, endpoint, limited, machine, random_changes, random_machine, service, shown};
    use super::*;

    #[test]
    fn each_frontend_gets_its_backends() {
        let ending = Endpoint { is_ending: true, ..endpoint("2.0.0.1", "a") };
        let route =
            |words| ServiceRoute { endpoints: vec![ending.clone(), endpoint("2.0.0.2", "b")], ..service(words, 1) };
        for (route, want) in [
            (route("s 80"), "tcp/10.43.0.1:80>2.0.0.2:8"),
            (ServiceRoute { is_internal_local: true, ..route("s 80") }, "tcp/10.43.0.1:80>2.0.0.1:8"),
            (ServiceRoute { cluster_ip: "None".into(), ..route("s 80 3.0.0.1") }, ""),
            (route("default/kubernetes 80 3.0.0.1"), ""),
            (route("s 80 3.0.0.1"), "tcp/3.0.0.1:80>2.0.0.2:8 tcp/10.43.0.1:80>2.0.0.2:8"),
            (
                ServiceRoute { is_external_local: true, ..route("s 80 balancer") },
                "tcp/*:80>2.0.0.1:8 tcp/10.43.0.1:80>2.0.0.2:8",
            ),
            (route("s 22 balancer"), "tcp/10.43.0.1:22>2.0.0.2:8"),
            (ServiceRoute { is_of_other_proxy: true, ..route("s 80 balancer 30001 3.0.0.1") }, ""),
        ] {
            let mut routing = Routing::new("a");
            routing.change(changes([route]), Some(machine("tcp/*:22")));
            let found = routing.frontends().targets.iter().map(|(from, to)| {
                assert_eq!(to.backends.len(), 1);
                format!("{}>{}", shown(*from), to.backends[0])
            });
            assert_eq!(found.collect::<Vec<_>>().join(" "), want);
        }
    }

    #[test]
    fn an_endpoint_at_the_address_of_a_shadowed_node_gets_no_connections() {
        let endpoints = vec![endpoint("2.0.0.1", "b"), endpoint("192.168.1.10", "b")];
        let mut routing = Routing::new("a");
        routing.change(changes([ServiceRoute { endpoints, ..service("s 80", 1) }]), Some(machine("")));

        for (node, want) in [("b", "2.0.0.1:8"), ("c", "2.0.0.1:8 192.168.1.10:8")] {
            let stale = routing.set_shadowed_nodes([(node.to_owned(), Ipv4Addr::new(192, 168, 1, 10))].into());
            routing.change(stale, None);

            let backends = routing.frontends().targets.values().flat_map(|target| &target.backends);
            assert_eq!(Vec::from_iter(backends.map(ToString::to_string)).join(" "), want, "{node}");
        }
    }

    #[test]
    fn source_ranges_hold_only_at_the_addresses_of_the_balancer() {
        let route = |words| ServiceRoute { endpoints: vec![endpoint("2.0.0.2", "b")], ..service(words, 1) };
        let asleep = ServiceRoute { wake_timeout_seconds: 30, ..service("s 80 balancer", 1) };

        // A frontend marked with `!` blocks clients outside the source ranges.
        for (route, moving_address, want) in [
            (route("s 80 balancer 30001 3.0.0.1"), "", "tcp/*:80! tcp/*:30001 tcp/3.0.0.1:80 tcp/10.43.0.1:80"),
            (route("s 30001 balancer 30001"), "", "tcp/*:30001! tcp/10.43.0.1:30001"),
            (route("s 80 balancer 192.0.2.9"), "", "tcp/*:80! tcp/10.43.0.1:80 tcp/192.0.2.9:80!"),
            (route("s 80 30001"), "3.0.0.2", "tcp/*:30001 tcp/3.0.0.2:80! tcp/10.43.0.1:80"),
            (route("s 80 3.0.0.2"), "3.0.0.2", "tcp/3.0.0.2:80! tcp/10.43.0.1:80"),
            (asleep, "", "tcp/*:80! tcp/10.43.0.1:80"),
        ] {
            let mut routing = Routing::new("a");
            routing.change(changes([limited(route, moving_address, "198.51.100.0/24")]), Some(machine("")));
            let found = routing.frontends().targets.iter().map(|(frontend, target)| {
                assert!(target.accepts([198, 51, 100, 7].into()));
                shown(*frontend) + if target.accepts([198, 51, 101, 7].into()) { "" } else { "!" }
            });
            assert_eq!(found.collect::<Vec<_>>().join(" "), want);
        }
    }

    #[test]
    fn source_ranges_hold_at_an_external_ip_as_soon_as_the_machine_has_it() {
        let route = ServiceRoute { endpoints: vec![endpoint("2.0.0.2", "b")], ..service("s 80 balancer 3.0.0.1", 1) };
        let external = Frontend { address: Some([3, 0, 0, 1].into()), protocol: Protocol::Tcp, port: 80 };
        let mut routing = Routing::new("a");
        routing.change(changes([limited(route, "", "198.51.100.0/24")]), Some(machine("")));
        assert!(routing.frontends().targets[&external].accepts([9; 4].into()));
        let mut with_address = machine("");
        with_address.addresses.extend(external.address);
        let delta = routing.change(ServiceChanges::default(), Some(with_address));
        assert!(!delta.after.targets[&external].accepts([9; 4].into()));
    }

    #[test]
    fn services_that_share_an_address_have_their_own_source_ranges() {
        let route =
            |words, number| ServiceRoute { endpoints: vec![endpoint("2.0.0.2", "b")], ..service(words, number) };
        let open = ServiceRoute { moving_address: "3.0.0.2".into(), ..route("open 81 3.0.0.2", 2) };
        let mut routing = Routing::new("a");
        routing.change(changes([limited(route("closed 80", 1), "3.0.0.2", ""), open]), Some(machine("")));
        let at = |port| Frontend { address: Some([3, 0, 0, 2].into()), protocol: Protocol::Tcp, port };
        let all = routing.frontends();
        assert_eq!([80, 81].map(|port| all.targets[&at(port)].accepts([9; 4].into())), [false, true]);
        assert_eq!(all.excluded, [at(80), at(81)].into());
    }

    #[test]
    fn a_new_zone_changes_only_the_services_with_hints() {
        let endpoints = vec![endpoint("2.0.0.1", "b"), endpoint("2.0.0.2", "c")];
        let plain = ServiceRoute { endpoints: endpoints.clone(), ..service("plain 80", 1) };
        let by_zone = vec![Preference { name: "west".into(), endpoints: vec![1] }];
        let near = ServiceRoute { endpoints, by_zone, is_sticky: true, ..service("near 80", 2) };
        let mut routing = Routing::new("a");
        routing.change(changes([plain, near]), None);

        for (zone, want) in [("west", &[1][..]), ("west", &[]), ("", &[2])] {
            let stale = routing.set_zone(zone);
            let delta = routing.change(stale, None);
            assert!(delta.after.targets.values().all(|target| target.affinity.is_some()));
            assert_eq!(delta.after.targets.values().map(|target| target.backends.len()).collect::<Vec<_>>(), want);
        }
    }

    #[test]
    fn another_proxy_gets_the_cluster_ip_and_the_health_port() {
        let own = ServiceRoute { health_check_node_port: 31_000, ..service("s 80 balancer", 1) };
        let mut routing = Routing::new("a");
        for (is_of_other_proxy, want) in [(false, 1), (true, 0), (false, 1)] {
            routing.change(changes([ServiceRoute { is_of_other_proxy, ..own.clone() }]), Some(machine("")));
            assert_eq!([routing.frontends().cluster_ips.len(), routing.health_ports().len()], [want; 2]);
        }
    }

    #[test]
    fn a_service_without_endpoints_keeps_its_port_until_it_is_gone() {
        let younger = ServiceRoute { endpoints: vec![endpoint("2.0.0.2", "a")], ..service("a 80 balancer", 2) };
        let port = Frontend { address: None, protocol: Protocol::Tcp, port: 80 };
        let mut routing = Routing::new("a");
        routing.change(changes([service("b 80 balancer", 1), younger]), Some(machine("")));
        assert!(!routing.frontends().targets.contains_key(&port));
        let delta = routing.change([("b".to_owned(), None)].into(), None);
        assert!(delta.after.targets.contains_key(&port));
    }

    #[test]
    fn a_port_that_a_pod_of_the_service_has_is_not_reported() {
        let mut machine = machine("tcp/*:8");
        machine.hold(Protocol::Tcp, 80, None, PortHolder::Pod(Ipv4Addr::new(10, 42, 0, 5)));
        for (words, ip, want) in [
            ("s 80 balancer", "10.42.0.5", ""),
            ("s 80 balancer", "10.42.0.6", "LoadBalancer TCP/80: a pod has the port as its hostPort"),
            ("s 8 balancer", "192.0.2.1", ""),
            ("s 8 balancer", "192.0.2.2", "LoadBalancer TCP/8: a program of the node listens on the port"),
        ] {
            let mut routing = Routing::new("a");
            let route = ServiceRoute { endpoints: vec![endpoint(ip, "a")], ..service(words, 1) };
            routing.change(changes([route]), Some(machine.clone()));
            let found = routing.refused().into_iter().map(|it| format!("{} {}: {}", it.request, it.port, it.cause));
            assert_eq!(found.collect::<Vec<_>>().join(" "), want, "{words} {ip}");
        }
    }

    #[test]
    fn a_change_of_endpoints_touches_only_its_service() {
        let route = |number: u8, ip: &str| ServiceRoute {
            endpoints: vec![endpoint(ip, "a")],
            ..service(&format!("s{number} 80 {}", 30_000 + u32::from(number)), number)
        };

        let mut routing = Routing::new("a");
        routing.change(changes((1..=200).map(|number| route(number, "2.0.0.1"))), Some(machine("")));
        let change = changes([route(7, "2.0.0.2")]);
        assert!(!routing.changes_requests(&change));

        let delta = routing.change(change, None);
        assert_eq!((delta.before.targets.len(), delta.after.targets.len()), (2, 2));
    }

    #[test]
    fn incremental_changes_give_the_same_frontends_as_a_full_rebuild() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut routing = Routing::new("a");
            let mut all = ServiceChanges::new();
            let mut machine = Machine::default();
            for _ in 0..10 {
                let changes = random_changes(&mut rng);
                all.extend(changes.clone());
                let new_machine = rng.bool().then(|| random_machine(&mut rng));
                machine = new_machine.clone().unwrap_or(machine);
                routing.change(changes, new_machine);

                let mut fresh = Routing::new("a");
                fresh.change(all.clone(), Some(machine.clone()));
                assert_eq!(
                    (routing.frontends(), routing.refused()),
                    (fresh.frontends(), fresh.refused()),
                    "seed {seed}"
                );
            }
        }
    }
}
