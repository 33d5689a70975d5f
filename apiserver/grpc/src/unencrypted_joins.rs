//! Refuses a new node whose pod traffic would cross a public network unencrypted, unless that choice is on record.

use std::net::{IpAddr, SocketAddr};

use minipod_api_types::ClusterView as _;
use minipod_apiserver_cache::Cache;
use minipod_proto::{
    Kind, Resource,
    publishing::{is_public, is_public_address},
    v1::{JoinRequest, Node},
};
use tonic::Status;

/// The error for a machine that asks from `seen` to become a node; `None` if it may.
pub(crate) fn refusal(cache: &Cache, request: &JoinRequest, seen: Option<SocketAddr>) -> Option<Status> {
    if !cache.is_closed_by_default() || !cache.is_unencrypted_without_consent() {
        return None;
    }

    let entries = cache.all(Kind::Node);
    let nodes = Vec::from_iter(entries.iter().filter_map(|entry| entry.object.as_node()));
    let public_end = public_end(request, seen?.ip().to_canonical(), &nodes)?;

    Some(Status::failed_precondition(format!(
        "the network between this cluster's nodes is not encrypted, and {public_end}. Run `minictl network encrypt` \
         first, or accept readable traffic with `minictl network decrypt`"
    )))
}

/// Describes the public machine among the new one and `nodes`. A first node has no traffic with others, and one that
/// joins again adds none. An unencrypted network uses only IPv4.
fn public_end(request: &JoinRequest, seen: IpAddr, nodes: &[&Node]) -> Option<String> {
    let joining = request.joining.clone().unwrap_or_default();
    let is_known = nodes.iter().any(|node| node.name() == request.name || node.name() == joining.node_name);
    if nodes.is_empty() || is_known || seen.is_loopback() {
        return None;
    }

    let mut addresses = joining.hosts.iter().filter_map(|host| host.parse().ok()).chain([seen]);
    match addresses.find(|address| address.is_ipv4() && is_public_address(*address)) {
        Some(address) => Some(format!("this machine has the public address {address}")),
        None => nodes.iter().find(|node| is_public(node)).map(|node| format!("node {} is public", node.name())),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{JoiningMachine, NodeAddress};

    use super::*;

    fn node(address: &str) -> Node {
        let mut node = Node::default();
        node.meta_mut().name = "old".into();
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: address.into() }];
        node
    }

    #[test]
    fn only_a_new_node_with_a_public_path_needs_encryption() {
        for (name, host, seen, present, want) in [
            ("new", "192.168.1.6", "192.168.1.6", "192.168.1.5", ""),
            ("new", "2001:db8::6", "192.168.1.6", "192.168.1.5", ""),
            ("new", "203.0.113.6", "100.64.0.6", "192.168.1.5", "address 203.0.113.6"),
            ("new", "10.0.0.6", "198.51.100.7", "192.168.1.5", "address 198.51.100.7"),
            ("new", "10.0.0.6", "10.0.0.6", "203.0.113.5", "node old is public"),
            ("new", "203.0.113.6", "203.0.113.6", "", ""),
            ("old", "203.0.113.5", "203.0.113.5", "203.0.113.5", ""),
        ] {
            let joining = JoiningMachine { hosts: vec![host.into()], ..JoiningMachine::default() };
            let request = JoinRequest { name: name.into(), joining: Some(joining), ..JoinRequest::default() };
            let nodes = Vec::from_iter(present.split_whitespace().map(node));

            let found = public_end(&request, seen.parse().expect("an address"), &Vec::from_iter(&nodes));
            let found = found.unwrap_or_default();
            assert!(found.ends_with(want) && found.is_empty() == want.is_empty(), "{name} {host} {seen}: {found}");
        }
    }
}
