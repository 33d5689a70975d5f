//! Finds the *shadowed* nodes: those whose address leads from this node to a different machine. Two homes may both have
//! a node at 192.168.1.10, for example. A Service must not send connections to a `hostNetwork` endpoint on such a node,
//! because a process on the wrong machine would get them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::encryption::Stage;
use crate::encryption::saved::ClusterView;

/// The address of each shadowed node, by the node's name.
pub(crate) type ShadowedNodes = BTreeMap<String, Ipv4Addr>;

/// `is_local` says whether this machine has an address.
pub(crate) fn find(view: &ClusterView, is_local: impl Fn(Ipv4Addr) -> bool) -> ShadowedNodes {
    // Without encryption, the machine's own routes decide which of two nodes gets the packets, and one may be long gone.
    let mut relays: BTreeMap<IpAddr, Vec<&str>> = BTreeMap::new();
    for peer in view.peers.iter().filter(|peer| peer.is_relay && view.stage >= Stage::Sending) {
        if let Some(address) = peer.address {
            relays.entry(address).or_default().push(&peer.name);
        }
    }

    let mut shadowed = ShadowedNodes::new();
    for node in view.nodes() {
        let Some(IpAddr::V4(ip)) = node.address else { continue };
        // Another agent on this machine does have the machine's address.
        if is_local(node.pod_cidr.gateway()) {
            continue;
        }

        let is_own = is_local(ip) || view.address == node.address;
        let is_of_relay = relays.get(&ip.into()).is_some_and(|names| !names.contains(&node.name.as_str()));
        if is_own || is_of_relay {
            shadowed.insert(node.name.clone(), ip);
        }
    }
    shadowed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::{Peer, PublicKey};
    use crate::{Cidr, OtherNode};

    #[test]
    fn a_node_is_shadowed_by_this_machine_or_by_a_relay() {
        let nodes = [
            ("twin", "192.168.1.10"),
            ("second-link", "172.17.0.1"),
            ("neighbour", "192.168.1.11"),
            ("relay", "192.168.1.20"),
            ("twin-of-relay", "192.168.1.20"),
            ("same-machine", "192.168.1.10"),
        ];
        let local = ["192.168.1.10", "172.17.0.1", "10.42.6.1"];

        let mut view = ClusterView { address: local[0].parse().ok(), ..ClusterView::default() };
        for (number, (name, address)) in (1..).zip(nodes) {
            let pod_cidr = Cidr::around(Ipv4Addr::new(10, 42, number, 0), 24);
            let address = address.parse().ok();
            view.nodes.get_or_insert_default().push(OtherNode { name: name.into(), pod_cidr, address });
            view.peers.push(Peer {
                name: name.into(),
                pod_cidr,
                address,
                key: PublicKey([number; 32]),
                endpoints: Vec::new(),
                is_relay: name == "relay",
                is_behind_nat: true,
                virtual_ips: Vec::new(),
                ipv6_addresses: Vec::new(),
            });
        }

        for (stage, want) in [(Stage::On, "second-link twin twin-of-relay"), (Stage::Prepared, "second-link twin")] {
            view.stage = stage;
            let found = find(&view, |ip| local.contains(&ip.to_string().as_str()));
            assert_eq!(Vec::from_iter(found.into_keys()).join(" "), want, "{stage:?}");
        }
    }
}
