//! Describes another node as a WireGuard peer, and determines which addresses belong to it.
//!
//! Each node has two *monitoring addresses* on its device. Its *link address* is always an allowed IP of its own key,
//! so a packet from that address has come directly. Its *probe address* is part of its *range set*, together with its
//! pod CIDR and its node address. The range set is assigned to the allowed IPs of either the node or a relay.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::key::PublicKey;
use crate::Cidr;

/// The range of all monitoring addresses. It is reserved (RFC 1112, section 4), so no user network overlaps it.
pub(crate) const MONITORING_RANGE: Cidr = Cidr { base: Ipv4Addr::new(240, 0, 0, 0), prefix: 4 };

/// Another node, as the API server describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// The name of the node.
    pub name: String,
    /// The addresses of the node's pods.
    pub pod_cidr: Cidr,
    /// The node's InternalIP.
    pub address: Option<IpAddr>,
    /// The node's public key.
    pub key: PublicKey,
    /// The addresses at which the node's WireGuard may be reached, the most likely first.
    pub endpoints: Vec<SocketAddr>,
    /// All IPv6 addresses of the node's machine.
    #[serde(default)]
    pub ipv6_addresses: Vec<Ipv6Addr>,
    /// Whether an administrator lets the node forward the packets of other nodes.
    pub is_relay: bool,
    /// Whether other nodes reach the node only while it keeps sending to them.
    pub is_behind_nat: bool,
    /// The virtual IPs that the node owns. `plan.rs` fills this in.
    #[serde(skip)]
    pub virtual_ips: Vec<Ipv4Addr>,
}

/// The properties of this node that decide which addresses its peers may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnNode {
    pub(crate) key: PublicKey,
    pub(crate) pod_cidr: Cidr,
    pub(crate) cluster_cidr: Option<Cidr>,
    /// The node's InternalIP.
    pub(crate) address: Option<IpAddr>,
}

/// The address on which the agents exchange path negotiation messages.
pub(crate) fn link_address(pod_cidr: Cidr) -> Ipv4Addr {
    pod_cidr.base | MONITORING_RANGE.base
}

/// The address for ICMP probes, which take the same path as pod traffic.
pub(crate) fn probe_address(pod_cidr: Cidr) -> Ipv4Addr {
    link_address(pod_cidr) | Ipv4Addr::new(0, 0, 0, 1)
}

/// Whether this address can belong to another machine. `pod_cidr` is that of this node.
pub(super) fn can_be_node_address(ip: Ipv4Addr, pod_cidr: Cidr, cluster_cidr: Option<Cidr>) -> bool {
    let is_taken = [pod_cidr, MONITORING_RANGE].into_iter().chain(cluster_cidr).any(|range| range.contains(ip));
    !is_taken && minipod_component_base::ip::is_routable(ip.into())
}

/// The InternalIP of each peer, in the order of `peers`, if it is in the peer's range set. A node reports that address
/// itself, so it must not be able to capture the traffic of another node or a pod with it. Two home networks may also
/// use the same address. A relay is trusted with other nodes' traffic, so it wins a conflict with nodes that are not
/// relays.
pub(crate) fn routable_node_addresses(own: &OwnNode, peers: &[Peer]) -> Vec<Option<Ipv4Addr>> {
    // For each address, the number of peers that have it, and the number of relays among them.
    let mut holders: BTreeMap<Option<IpAddr>, (u32, u32)> = BTreeMap::new();
    for peer in peers {
        let (all, relays) = holders.entry(peer.address).or_default();
        (*all, *relays) = (*all + 1, *relays + u32::from(peer.is_relay));
    }

    // The cluster's range may be unknown, and a node may still have a range of a previous cluster.
    let pod_cidrs: BTreeSet<Cidr> = peers.iter().map(|peer| peer.pod_cidr).collect();
    let prefixes: BTreeSet<u8> = pod_cidrs.iter().map(|range| range.prefix).collect();
    let carried = peers.iter().map(|peer| {
        let (all, relays) = holders[&peer.address];
        let is_holder = peer.address != own.address && (all == 1 || (peer.is_relay && relays == 1));
        let Some(IpAddr::V4(ip)) = peer.address.filter(|_| is_holder) else { return None };
        let is_of_pod = prefixes.iter().any(|prefix| pod_cidrs.contains(&Cidr::around(ip, *prefix)));
        (!is_of_pod && can_be_node_address(ip, own.pod_cidr, own.cluster_cidr)).then_some(ip)
    });
    carried.collect()
}

/// The range set of each peer, in the order of `peers`.
pub(crate) fn range_sets(own: &OwnNode, peers: &[Peer]) -> Vec<BTreeSet<Cidr>> {
    let sets = peers.iter().zip(routable_node_addresses(own, peers)).map(|(peer, address)| {
        let single_addresses =
            address.into_iter().chain([probe_address(peer.pod_cidr)]).chain(peer.virtual_ips.iter().copied());
        single_addresses.map(|ip| Cidr::around(ip, 32)).chain([peer.pod_cidr]).collect()
    });
    sets.collect()
}
