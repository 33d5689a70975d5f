//! The ports that a machine would open if it joined as a node.

use std::{collections::BTreeSet, net::IpAddr};

use minipod_api_types::ClusterView;
use minipod_decisions::exposure;
use minipod_proto::{
    Kind, Resource, encryption,
    publishing::{self, Labels, MAX_MACHINE_ADDRESSES},
    scheduling::node_matches,
    templates,
    v1::{EncryptionStage, Node, NodeGateway, NodeNetwork, OpenPort, open_port::Scope},
};
use minipod_routing::{HTTP_PORT, HTTPS_PORT};

use super::{
    daemons::{self, API_SERVER},
    list::{BoundedRows, scope_on},
    opening::{Addresses, Opening, Via},
    pods,
    services::ServicePorts,
};

/// The default ports of an API server and of its datastore member.
const SERVER_PORTS: [(Via, u32); 2] = [(Via::Api, 6443), (Via::Datastore, 7660)];

/// A machine that is about to join.
pub(super) struct NewMachine {
    pub name: String,
    pub labels: Labels,
    pub addresses: Vec<IpAddr>,
    pub has_api_server: bool,
    /// The cluster's stage.
    pub stage: EncryptionStage,
}

/// One row for each protocol and port that the machine would open on all its addresses, or on a fixed one.
pub(super) fn ports(machine: &NewMachine, view: &dyn ClusterView) -> Vec<OpenPort> {
    let mut node = expected_node(machine, view);
    let present = view.list(Kind::Node, "");
    super::apply_default_policy(&mut node, &present, view);
    let services = ServicePorts::read(view);

    let mut openings = daemon_set_openings(&node, view);
    openings.extend(services.on(&node).map(|request| request.opening.clone()));
    openings.extend(daemons::of_node(&node, true));
    if machine.has_api_server {
        openings
            .extend(SERVER_PORTS.map(|(via, port)| Opening::of_daemon(API_SERVER, via, Addresses::All, "TCP", port)));
    }
    openings.sort_by_key(|opening| !opening.via.is_forwarded());

    let scope_of_node = if publishing::is_public(&node) { Scope::Public } else { Scope::Private };
    let mut rows = BoundedRows::default();
    let mut taken = BTreeSet::new();
    for opening in &openings {
        let fixed = opening.addresses.fixed();
        let has_address = fixed.is_none_or(|address| address.is_loopback() || machine.addresses.contains(&address));
        if has_address && (opening.port == 0 || taken.insert((fixed, &opening.protocol, opening.port))) {
            let scope = fixed.map_or(scope_of_node, |address| scope_on(&node, address));
            let address = fixed.map(|address| address.to_string()).unwrap_or_default();
            rows.add(scope, || OpenPort { address, ..opening.row() });
        }
    }
    rows.into_sorted(services.is_closed_by_default)
}

/// The Node that the machine's agent would report.
fn expected_node(machine: &NewMachine, view: &dyn ClusterView) -> Node {
    let mut node = Node::default();
    node.meta_mut().name.clone_from(&machine.name);
    node.meta_mut().labels.clone_from(&machine.labels);

    let mut addresses = machine.addresses.clone();
    addresses.retain(IpAddr::is_ipv4);
    addresses.sort_by_key(|address| !publishing::is_public_address(*address));
    addresses.truncate(MAX_MACHINE_ADDRESSES);

    let has_wireguard = !matches!(machine.stage, EncryptionStage::Off | EncryptionStage::Unspecified);
    let status = node.status_mut();
    status.levels.get_or_insert_default();
    status.network = Some(Box::new(NodeNetwork {
        stage: machine.stage.into(),
        port: encryption::DEFAULT_PORT.into(),
        implementation: if has_wireguard { "kernel" } else { "" }.to_owned(),
        machine_addresses: addresses.iter().map(IpAddr::to_string).collect(),
        ..NodeNetwork::default()
    }));

    if has_routes(view) {
        let ports = vec![HTTP_PORT.into(), HTTPS_PORT.into()];
        status.gateway = Some(Box::new(NodeGateway { ports, ..NodeGateway::default() }));
    }

    let pool = exposure::pool(view);
    if !pool.addresses.is_empty() || !pool.classes.is_empty() || pool.gateway.or(pool.api).is_some() {
        status.moving_addresses = Some(Box::default());
    }
    node
}

/// Whether nodes run the gateway. The first node of a cluster has only the Ingresses to go by.
fn has_routes(view: &dyn ClusterView) -> bool {
    let nodes = view.list(Kind::Node, "");
    if nodes.is_empty() {
        return !view.list(Kind::Ingress, "").is_empty();
    }
    nodes.iter().filter_map(|node| node.as_node()).any(|node| node.status().gateway.is_some())
}

/// The ports of the DaemonSets that select the node.
fn daemon_set_openings(node: &Node, view: &dyn ClusterView) -> Vec<Opening> {
    let mut openings = Vec::new();
    for set in view.list(Kind::DaemonSet, "") {
        let Some(pod) = templates::pod_of(&set) else { continue };
        if node_matches(pod.spec(), &node.meta().labels, node.name()) {
            openings.extend(pods::openings(&pod, Kind::DaemonSet.name(), &set.key()));
        }
    }
    openings
}
