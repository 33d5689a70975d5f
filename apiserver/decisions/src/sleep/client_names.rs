//! Finds display names for the client addresses whose traffic keeps a pod from sleeping (being paused or scaled to
//! zero). Users who can read a workload must not learn the pod names of other namespaces.

use std::net::Ipv4Addr;

use minipod_proto::{
    Kind, Resource, cidr,
    v1::{Node, PodClient},
};

use crate::{ClusterView, pods, policies};

/// Fills in the name of a client of a pod in `namespace`. A client without a known name gets its address.
pub fn name_client(client: &mut PodClient, namespace: &str, view: &dyn ClusterView) {
    let named = client.address.parse().ok().and_then(|address| find(address, namespace, view));
    (client.name, client.is_gateway) = named.unwrap_or_else(|| (client.address.clone(), false));
}

/// The pod, the gateway (built-in ingress proxy) or the node with this address.
pub fn name_of(address: Ipv4Addr, namespace: &str, view: &dyn ClusterView) -> Option<String> {
    find(address, namespace, view).map(|(name, _)| name)
}

/// The name, and whether it is that of a gateway.
fn find(address: Ipv4Addr, namespace: &str, view: &dyn ClusterView) -> Option<(String, bool)> {
    let neighbours = view.list(Kind::Pod, namespace);
    if let Some((_, pod)) = pods::pods(&neighbours).find(|(_, pod)| policies::address_of(pod) == Some(address)) {
        return Some((format!("the pod {}", pod.name()), false));
    }

    view.list(Kind::Node, "").iter().filter_map(|it| it.as_node()).find_map(|node| {
        if policies::address_of_gateway(node) == Some(address) {
            return Some((format!("the gateway of {}", node.name()), true));
        }
        let is_own = node.status().addresses.iter().any(|it| it.address.parse() == Ok(address));
        (is_own || bridge_of(node) == Some(address)).then(|| (format!("the node {}", node.name()), false))
    })
}

/// Pods see this address for the node's processes, and for clients of its node ports.
fn bridge_of(node: &Node) -> Option<Ipv4Addr> {
    Some(Ipv4Addr::from_bits(cidr::parse_v4(&node.spec().pod_cidr)?.addr().to_bits() | 1))
}
