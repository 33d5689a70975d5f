//! Tracks what the routing table of the gateway (the ingress proxy built into each node) needs from Nodes: addresses,
//! labels and gateway state. Heartbeats change none of these.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_gateway_rules::{gateway_api::service::NodeGateway, settings::NodeChoice};
use minipod_proto::{
    Kind,
    publishing::{self, Labels},
    v1::Node,
};
use minipod_routing::table::Range;

#[derive(Default)]
pub(super) struct GatewayNodes {
    choice: NodeChoice,
    all: BTreeMap<String, NodeInfo>,
}

#[derive(Default, PartialEq)]
struct NodeInfo {
    /// Includes the address of the node's bridge.
    addresses: BTreeSet<Ipv4Addr>,
    is_chosen: bool,
    /// The labels by which routes select the node.
    labels: Labels,
    /// The address to publish in Ingress statuses, while the node is ready and its gateway is listening.
    listed: Option<String>,
    /// Whether the gateway has only one of its two ports, so that another server may respond on the other.
    lacks_port: bool,
    /// The gateway's address in the node's pod CIDR, and whether the node is ready.
    gateway: Option<(Ipv4Addr, bool)>,
}

/// The results that a node's change makes stale.
pub(super) struct NodeChange {
    pub has_new_addresses: bool,
    /// Whether the node has started or stopped running a gateway, or its gateway has another address or state.
    pub has_new_gateway: bool,
}

impl NodeInfo {
    fn of(node: &Node, is_chosen: bool) -> NodeInfo {
        let status = node.status();
        // A node's secondary addresses are known only if it has refused a Service port on them.
        let additional = status.refused_ports.iter().filter(|port| port.is_own_address).map(|port| &port.address);
        let stated = status
            .addresses
            .iter()
            .map(|stated| &stated.address)
            .chain(additional)
            .filter_map(|text| text.parse().ok());
        let range = node.spec().pod_cidr.split('/').next().and_then(|base| base.parse::<Ipv4Addr>().ok());
        let bridge = range.map(|base| Ipv4Addr::from_bits(base.to_bits().wrapping_add(1)));
        let listens =
            is_chosen && node.is_ready() && status.gateway.as_ref().is_some_and(|gateway| !gateway.ports.is_empty());
        let listed = if listens { node.address("ExternalIP").or(node.address("InternalIP")) } else { None };
        // An agent states a problem for a missing port, unless the API server gave that port to a Service.
        let lacks_port =
            status.gateway.as_ref().is_some_and(|gateway| gateway.ports.len() == 1 && !gateway.problem.is_empty());

        // A node must not direct the Gateways' clients to an address outside of its own pod range.
        let is_own = |address: &Ipv4Addr| {
            Range::try_from(node.spec().pod_cidr.clone()).is_ok_and(|range| range.0.contains(&IpAddr::V4(*address)))
        };

        let gateway = status.gateway.as_ref().and_then(|gateway| gateway.address.parse().ok());
        let gateway = gateway.filter(|address| is_chosen && is_own(address)).map(|address| (address, node.is_ready()));
        NodeInfo {
            addresses: stated.chain(bridge).collect(),
            is_chosen,
            labels: publishing::labels(node),
            listed: listed.map(str::to_owned),
            lacks_port,
            gateway,
        }
    }
}

impl GatewayNodes {
    pub fn load(cache: &Cache, choice: NodeChoice) -> GatewayNodes {
        let mut nodes = GatewayNodes { choice, all: BTreeMap::new() };
        for entry in cache.all(Kind::Node) {
            nodes.set(&entry.key, Some(&entry));
        }
        nodes
    }

    /// Records the current state of a node.
    pub fn set(&mut self, name: &str, entry: Option<&CachedObject>) -> NodeChange {
        let new = entry.and_then(|entry| {
            let object = entry.object.peek();
            Some(NodeInfo::of(object.as_node()?, self.choice.selects(&object.meta().labels)))
        });

        let absent = NodeInfo::default();
        let old = self.all.remove(name);
        let before = old.as_ref().unwrap_or(&absent);
        let after = new.as_ref().unwrap_or(&absent);
        let change =
            NodeChange { has_new_addresses: before.addresses != after.addresses, has_new_gateway: before != after };
        self.all.extend(new.map(|new| (name.to_owned(), new)));
        change
    }

    pub fn addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.all.values().flat_map(|facts| &facts.addresses).copied().collect()
    }

    /// The nodes that run a gateway; `None`: all.
    pub fn chosen(&self) -> Option<BTreeSet<String>> {
        let chosen = self.all.iter().filter(|(_, facts)| facts.is_chosen).map(|(name, _)| name.clone());
        (self.choice != NodeChoice::All).then(|| chosen.collect())
    }

    /// Each node with the labels by which routes select it.
    pub fn labels(&self) -> impl Iterator<Item = (&String, &Labels)> {
        self.all.iter().map(|(name, facts)| (name, &facts.labels))
    }

    /// The gateways that the nodes have reported.
    pub fn gateways(&self) -> Vec<NodeGateway<'_>> {
        let reported = self.all.iter().filter_map(|(node, facts)| Some((node, facts.gateway?)));
        reported.map(|(node, (address, is_ready))| NodeGateway { node, address, is_ready }).collect()
    }

    /// The addresses to publish in Ingress statuses: those at which only the gateway responds, on the nodes whose
    /// labels `publishes` accepts.
    pub fn listed(&self, virtual_ip: Option<Ipv4Addr>, publishes: impl Fn(&Labels) -> bool) -> Vec<String> {
        let complete = self.all.values().filter(|facts| !facts.lacks_port && publishes(&facts.labels));
        let of_nodes: Vec<String> = complete.filter_map(|facts| facts.listed.clone()).collect();
        // A gateway that lacks a port gets the virtual IP only if all gateways lack one.
        let all_lack_a_port = of_nodes.is_empty() && self.all.values().any(|facts| facts.listed.is_some());
        match virtual_ip {
            Some(address) if !all_lack_a_port => vec![address.to_string()],
            _ => of_nodes,
        }
    }
}
