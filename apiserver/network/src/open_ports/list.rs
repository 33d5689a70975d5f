//! Builds the list of open ports: one row for each node, address, protocol and port.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use minipod_proto::{
    Resource,
    encryption::is_absent,
    publishing::{self, PUBLIC_LABEL},
    v1::{ListOpenPortsRequest, Node, OpenPort, OpenPortList, open_port::Scope},
};
use prost::Message;

use super::{
    daemons::{self, ServerPort},
    opening::{Addresses, Opening, Via},
    services::{Refusals, ServicePorts},
};

/// The maximum size of the public rows, and that of the other rows: about 10,000 each. Together they stay below the
/// 4 MiB that gRPC clients accept by default.
const MAX_GROUP_BYTES: usize = 1 << 20;
/// Maximum number of node names in a warning.
const MAX_NAMES: usize = 5;

/// Everything that opens ports.
pub(super) struct ClusterPorts<'a> {
    pub nodes: Vec<&'a Node>,
    pub services: ServicePorts,
    /// The ports of pods, by node name.
    pub pods: BTreeMap<String, Vec<Opening>>,
    pub servers: Vec<ServerPort>,
}

/// An address at which clients reach a node.
#[derive(Debug, Clone, Copy)]
struct NodeAddress {
    outer: IpAddr,
    /// The address that the packets have when they arrive. It differs from `outer` behind 1:1 NAT.
    inner: IpAddr,
}

impl ClusterPorts<'_> {
    pub fn list(&self, request: &ListOpenPortsRequest) -> OpenPortList {
        let mut rows = BoundedRows { only_public: request.only_public, ..BoundedRows::default() };
        let is_wanted = |node: &&Node| request.node.is_empty() || node.name() == request.node;
        let nodes: Vec<&Node> = self.nodes.iter().copied().filter(is_wanted).collect();

        if request.node.is_empty() {
            self.add_without_node(&mut rows);
        }
        for node in &nodes {
            self.add_node(node, &mut rows);
        }

        let omitted = rows.omitted;
        OpenPortList {
            ports: rows.into_sorted(self.services.is_closed_by_default),
            omitted,
            warnings: warnings(&nodes),
        }
    }

    /// Forwarded ports come first, because they take a port's packets even if a process listens on it.
    fn add_node(&self, node: &Node, rows: &mut BoundedRows) {
        let addresses = addresses_of(node);
        let refusals = Refusals::new(&node.status().refused_ports);
        let daemons = daemons::of_node(node, self.nodes.len() > 1);
        let of_pods = self.pods.get(node.name()).map_or(&[][..], Vec::as_slice);

        let is_closed = self.services.is_closed_by_default && publishing::publishes_only_requested(&node.meta().labels);
        let is_published = |opening: &&Opening| !(is_closed && opening.addresses == Addresses::Unrequested);
        let host_ports = of_pods.iter().filter(|opening| opening.via.is_forwarded()).filter(is_published);
        let host_ports = host_ports.map(|opening| (opening, None));
        let services = self.services.on(node).map(|request| (&request.opening, Some(request)));
        let host_network = of_pods.iter().filter(|opening| !opening.via.is_forwarded());
        let listeners = self.servers_on(node, &addresses).into_iter().chain(&daemons).chain(host_network);

        let mut taken = BTreeSet::new();
        for (opening, request) in host_ports.chain(services).chain(listeners.map(|opening| (opening, None))) {
            for address in addresses.iter().filter(|address| opening.addresses.contains(address.inner)) {
                if request.is_some_and(|request| refusals.contains(request, address.inner)) {
                    continue;
                }

                // Port 0 stands for the undeclared ports of a pod, so each pod has such a row.
                if opening.port == 0 || taken.insert((address.outer, opening.protocol.as_str(), opening.port)) {
                    rows.add(scope_on(node, address.outer), || row_on(node, opening, address.outer));
                }
            }
        }
    }

    /// The ports of the API server on a node's machine. A server with a DNS name may be on any machine that is known to
    /// have one.
    fn servers_on(&self, node: &Node, addresses: &[NodeAddress]) -> Vec<&Opening> {
        let has_address = |ip: IpAddr| !ip.is_loopback() && addresses.iter().any(|address| address.outer == ip);
        let mut found: Vec<&ServerPort> =
            self.servers.iter().filter(|server| server.ip().is_some_and(has_address)).collect();

        if found.is_empty() && has_api_server(node) {
            found.extend(self.servers.iter().filter(|server| server.ip().is_none()));
        }
        found.into_iter().map(|server| &server.opening).collect()
    }

    /// Adds the ports at addresses that no node has: external IPs, virtual IPs without an owner, and API servers.
    fn add_without_node(&self, rows: &mut BoundedRows) {
        let of_nodes = self.nodes.iter().flat_map(|node| addresses_of(node)).map(|address| address.outer);
        let of_nodes: BTreeSet<IpAddr> = of_nodes.filter(|address| !address.is_loopback()).collect();
        let refused = self.nodes.iter().flat_map(|node| &node.status().refused_ports);
        let refusals = Refusals::new(refused.filter(|refused| !refused.is_own_address));
        let mut taken = BTreeSet::new();

        for request in self.services.requests.iter().filter(|request| request.is_external()) {
            let opening = &request.opening;
            let Some(address) = opening.addresses.fixed() else { continue };
            let is_served =
                !(address.is_loopback() || of_nodes.contains(&address) || refusals.contains(request, address));
            if is_served && taken.insert((address.to_string(), opening.protocol.as_str(), opening.port)) {
                rows.add(scope_of(address), || external_row(opening, address));
            }
        }

        for server in &self.servers {
            let opening = &server.opening;
            let is_on_node = server.ip().is_some_and(|address| of_nodes.contains(&address));
            if !is_on_node && taken.insert((server.host.clone(), opening.protocol.as_str(), opening.port)) {
                let known = server.ip().filter(|address| !address.is_unspecified());
                let scope = known.map_or(Scope::Unspecified, scope_of);
                rows.add(scope, || OpenPort { address: server.host.clone(), ..opening.row() });
            }
        }
    }
}

fn has_api_server(node: &Node) -> bool {
    node.network().is_some_and(|network| network.has_api_server)
}

/// All known addresses of a node, with 127.0.0.1 and the virtual IPs that it owns.
fn addresses_of(node: &Node) -> Vec<NodeAddress> {
    let status = node.status();
    let listed = status.addresses.iter().map(|listed| &listed.address);
    let for_peers = node.network().map_or(&[][..], |network| network.addresses.as_slice());
    let of_machine = node.network().map_or(&[][..], |network| network.machine_addresses.as_slice());
    let held = status.moving_addresses.iter().flat_map(|virtual_ips| &virtual_ips.held);

    let own: BTreeSet<IpAddr> = parsed(for_peers.iter().chain(of_machine).chain(held)).collect();
    let listed: BTreeSet<IpAddr> = parsed(listed).chain([Ipv4Addr::LOCALHOST.into()]).collect();
    let behind_router = parsed(for_peers.iter()).find(IpAddr::is_ipv4);

    let mut addresses = Vec::new();
    for &outer in own.union(&listed) {
        let is_of_router = outer.is_ipv4() && !outer.is_loopback() && !own.contains(&outer);
        let inner = if is_of_router { behind_router.unwrap_or(outer) } else { outer };
        addresses.push(NodeAddress { outer, inner });
    }
    addresses
}

fn parsed<'a>(addresses: impl Iterator<Item = &'a String>) -> impl Iterator<Item = IpAddr> {
    addresses.filter_map(|address| address.parse().ok())
}

fn scope_of(address: IpAddr) -> Scope {
    if address.is_loopback() {
        Scope::Loopback
    } else if publishing::is_public_address(address) {
        Scope::Public
    } else {
        Scope::Private
    }
}

/// An administrator's label overrides what an IPv4 address suggests. It says nothing about IPv6.
pub(super) fn scope_on(node: &Node, address: IpAddr) -> Scope {
    if address.is_loopback() || address.is_ipv6() || !node.meta().labels.contains_key(PUBLIC_LABEL) {
        return scope_of(address);
    }
    if publishing::is_public(node) { Scope::Public } else { Scope::Private }
}

fn row_on(node: &Node, opening: &Opening, address: IpAddr) -> OpenPort {
    let firewall = node.network().map_or("", |network| network.host_firewall.as_str());
    let filters_forwarded = node.network().is_some_and(|network| network.filters_forwarded_ports);

    OpenPort {
        node: node.name().to_owned(),
        address: address.to_string(),
        host_firewall: firewall.to_owned(),
        host_firewall_applies: filters_forwarded || !opening.via.is_forwarded(),
        site: publishing::site(node).unwrap_or_default().to_owned(),
        ..opening.row()
    }
}

/// Source ranges hold at an external IP only while a node has it.
fn external_row(opening: &Opening, address: IpAddr) -> OpenPort {
    let mut row = OpenPort { address: address.to_string(), ..opening.row() };
    if opening.via == Via::ExternalIp {
        row.has_source_ranges = false;
        row.source_ranges.clear();
    }
    row
}

fn warnings(nodes: &[&Node]) -> Vec<String> {
    let absent = names(nodes, is_absent);
    Vec::from_iter(absent.map(|names| format!("these nodes are unreachable, so their ports may differ: {names}")))
}

/// The names of the nodes that match, as in `a, b and 3 more`. `None` if there are none.
fn names(nodes: &[&Node], matches: impl Fn(&Node) -> bool) -> Option<String> {
    let names: Vec<&str> = nodes.iter().filter(|node| matches(node)).map(|node| node.name()).collect();
    match names.len() {
        0 => None,
        1..=MAX_NAMES => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..MAX_NAMES].join(", "), count - MAX_NAMES)),
    }
}

/// Collects rows up to a size limit. Public rows have a limit of their own, so that others never displace them.
#[derive(Default)]
pub(super) struct BoundedRows {
    only_public: bool,
    rows: Vec<OpenPort>,
    public_bytes: usize,
    other_bytes: usize,
    omitted: u32,
}

impl BoundedRows {
    /// A row whose scope is not known counts as public.
    pub fn add(&mut self, scope: Scope, row: impl FnOnce() -> OpenPort) {
        let used_bytes = match scope {
            Scope::Public | Scope::Unspecified => &mut self.public_bytes,
            Scope::Private | Scope::Loopback if self.only_public => return,
            Scope::Private | Scope::Loopback => &mut self.other_bytes,
        };
        if *used_bytes >= MAX_GROUP_BYTES {
            self.omitted = self.omitted.saturating_add(1);
            return;
        }

        let row = OpenPort { scope: scope.into(), ..row() };
        *used_bytes += row.encoded_len();
        self.rows.push(row);
    }

    /// The rows by scope, public first, and then by node, address and port. In a cluster that is closed by default, the
    /// host firewall applies to all of them.
    pub fn into_sorted(mut self, is_closed_by_default: bool) -> Vec<OpenPort> {
        self.rows.iter_mut().for_each(|row| row.host_firewall_applies |= is_closed_by_default);
        self.rows.sort_by_cached_key(|row| {
            let rank = match row.scope() {
                Scope::Public | Scope::Unspecified => 0,
                Scope::Private => 1,
                Scope::Loopback => 2,
            };
            (rank, row.node.clone(), row.address.parse::<IpAddr>().ok(), row.port, row.protocol.clone())
        });
        self.rows
    }
}
