//! Creates the unencrypted routes to the pods of other nodes.
//!
//! A node on the same link (network segment) is the gateway of its own pods: packets go there unchanged. Packets to any
//! other node go through the *tunnel*, a VXLAN device (RFC 7348) that wraps them in UDP.
//!
//! The routes are the tunnel's only state. The tunnel needs no forwarding table, because each route specifies the
//! receiving node (the device's `external` mode). It needs no ARP entries, because it carries IPv4 packets without
//! Ethernet headers (VXLAN's generic protocol extension).
//!
//! Two nodes do not tell each other which path they use. So each node must expect the other node's packets through the
//! tunnel, even if it sends its own packets directly. For that it needs the tunnel device, and a firewall rule that
//! accepts these packets.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};

use minipod_component_base::report::chain;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::address::AddressScope;
use nix::errno::Errno;

use super::links::{self, Hop, Link};
use super::netlink::Netlink;
use super::requests::{
    all_links, creation_error, delete_link, delete_link_named, find_link, netlink_error, set_single_addresses,
};
use super::route_table::{self, AgentRoute, AgentRoutes, NextHop, RouteKey};
use super::unencrypted_mtu::UnencryptedMtus;
use super::{Cidr, NetConfig, NetError, sysctls};

/// Bytes that the tunnel adds to a packet: 20 of IPv4, 8 of UDP, 8 of VXLAN.
const OVERHEAD_BYTES: u32 = 36;
/// The maximum number of unreachable nodes listed in an error.
pub(super) const MAX_NAMED_NODES: usize = 5;

/// A route to the pods of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeRoute {
    /// The node's pod CIDR.
    pub pod_cidr: Cidr,
    /// The node's address.
    pub via: Ipv4Addr,
}

/// When packets to pods of other nodes go through the tunnel. All nodes of a cluster need the same value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Tunnel {
    /// Only for nodes on another link, and for nodes that pods cannot reach directly.
    #[default]
    Needed,
    /// For all nodes. Use it where the network drops packets with pod addresses, as in most clouds.
    Always,
    /// Never use the tunnel.
    Never,
}

/// The path of unencrypted packets to the pods of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodePath {
    /// Directly to the node at this address, which is on the same link and is the gateway of its pods.
    Direct(Ipv4Addr),
    /// Through the tunnel.
    Tunnel {
        /// The other node's address.
        to: Ipv4Addr,
        /// This node's address, as the source; `None`: the kernel chooses it.
        from: Option<Ipv4Addr>,
    },
}

impl NodePath {
    fn node_address(self) -> Ipv4Addr {
        let (Self::Direct(address) | Self::Tunnel { to: address, .. }) = self;
        address
    }
}

/// The routes that the node should have.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RoutePlan {
    paths: BTreeMap<Cidr, NodePath>,
    /// The MTU of the link on which each path begins, in bytes.
    link_mtus: BTreeMap<Cidr, u32>,
    /// Nodes whose pods cannot be reached, and the reason.
    unreachable: Vec<(NodeRoute, String)>,
    /// The smallest MTU of all links to other nodes, in bytes; `None`: there is no tunnel. The tunnel device exists
    /// even if this node sends all packets directly: another node may need a router to reach this one, and then that
    /// node sends through the tunnel.
    link_mtu: Option<u32>,
}

impl RoutePlan {
    /// The nodes that may send through the tunnel, in the order of their pod CIDRs.
    pub(super) fn peers(&self) -> Vec<Ipv4Addr> {
        self.paths.values().filter(|_| self.link_mtu.is_some()).map(|path| path.node_address()).collect()
    }
}

/// The nodes that may send through the tunnel, according to the existing routes.
pub(super) fn peers(existing: &AgentRoutes, config: &NetConfig) -> Vec<Ipv4Addr> {
    let peers = existing.values().filter_map(|route| match route.next_hop {
        NextHop::Neighbour(node) | NextHop::Tunnel { to: node, .. } => Some(node),
        NextHop::Device { .. } | NextHop::Unreachable => None,
    });
    peers.filter(|_| config.tunnel != Tunnel::Never).collect()
}

/// The nodes that this node reaches through the tunnel, according to the existing routes.
pub(super) fn tunnelled(existing: &AgentRoutes) -> impl Iterator<Item = Ipv4Addr> {
    existing.values().filter_map(|route| if let NextHop::Tunnel { to, .. } = route.next_hop { Some(to) } else { None })
}

/// The properties of this node that determine its routes.
pub(super) struct LocalNode {
    tunnel: Tunnel,
    /// This node's pod CIDR.
    pods: Cidr,
    pub(super) links: HashMap<u32, Link>,
    /// The machine's addresses, each with the subnet of its link.
    pub(super) addresses: HashMap<Ipv4Addr, Cidr>,
    /// The address that other nodes use for this node. `None` if that address is not known yet, is an IPv6 or loopback
    /// address, or is not on this machine because a router translates it (NAT).
    ip: Option<Ipv4Addr>,
    /// Nodes that share a link with this one but need the tunnel, because the network drops pod traffic.
    tunnelled: BTreeSet<Ipv4Addr>,
}

impl LocalNode {
    /// A node without links and addresses.
    pub(super) fn new(config: &NetConfig, tunnelled: BTreeSet<Ipv4Addr>) -> Self {
        let (links, addresses) = Default::default();
        Self { tunnel: config.tunnel, pods: config.pod_cidr, links, addresses, ip: None, tunnelled }
    }

    /// Reads the links and addresses. `node_ip` is the address that other nodes use for this node.
    pub(super) fn read(&mut self, netlink: &mut Netlink, node_ip: Option<IpAddr>) -> Result<(), NetError> {
        self.links = all_links(netlink)?.into_iter().map(|link| (link.index, link)).collect();
        let addresses = netlink.dump(links::all_addresses()).map_err(|e| netlink_error("list", "addresses", e))?;
        self.addresses = addresses.iter().filter_map(links::own_address).collect();
        self.ip = match node_ip {
            Some(IpAddr::V4(ip)) if self.addresses.contains_key(&ip) && !ip.is_loopback() => Some(ip),
            _ => None,
        };
        Ok(())
    }

    /// Whether packets between this node and another need no router, in both directions. `hop` describes the outbound
    /// route. For the return route, `self.ip` must be in the subnet of the same link, because the other node sends to
    /// that address.
    fn is_on_same_link(&self, hop: &Hop, link: &Link) -> bool {
        let subnet = hop.source.and_then(|source| self.addresses.get(&source));
        let is_direct_back = self.ip.is_none_or(|ip| subnet.is_some_and(|range| range.contains(ip)));
        !hop.via_router && link.has_neighbours && is_direct_back
    }
}

/// Finds out how the kernel reaches each node, and decides on the route to the node's pods.
pub(super) fn plan(netlink: &mut Netlink, local: &LocalNode, nodes: &[NodeRoute]) -> RoutePlan {
    let hops = nodes.iter().map(|node| {
        let response = netlink.get(links::look_up_route(node.via)).map_err(|error| error.to_string());
        (*node, response.and_then(|response| Hop::of(&response).ok_or_else(|| "the kernel names no link".to_owned())))
    });
    decide(local, hops)
}

fn decide(local: &LocalNode, hops: impl Iterator<Item = (NodeRoute, Result<Hop, String>)>) -> RoutePlan {
    let mut plan = RoutePlan::default();
    for (node, hop) in hops {
        let has_its_bridge_here = || local.addresses.keys().any(|ip| node.pod_cidr.contains(*ip));
        if hop.as_ref().is_ok_and(|hop| hop.is_local) && has_its_bridge_here() {
            // The other node is another agent on this machine. Its bridge is here, so it needs no route.
            continue;
        }

        let path = hop.and_then(|hop| {
            let link = local.links.get(&hop.link).ok_or("its link is gone")?;
            let path = match local.tunnel {
                _ if hop.is_local || node.via.is_loopback() => Err(format!(
                    "{} is an address of this machine: start that node's agent with a --node-ip that others can use, \
                     or run `minictl node remove` if it is gone",
                    node.via
                )),
                // The route would replace the route to this node's own bridge. This happens if another node gets a pod
                // CIDR that this node had before, while pods here still have addresses in it.
                _ if node.pod_cidr.overlaps(local.pods) => {
                    Err(format!("pods of this node have addresses in {}", local.pods))
                }
                Tunnel::Needed if local.tunnelled.contains(&node.via) => {
                    Ok(NodePath::Tunnel { to: node.via, from: local.ip })
                }
                Tunnel::Needed | Tunnel::Never if local.is_on_same_link(&hop, link) => Ok(NodePath::Direct(node.via)),
                Tunnel::Never => Err("packets between it and this node need a router, and --tunnel=never".to_owned()),
                Tunnel::Needed | Tunnel::Always => Ok(NodePath::Tunnel { to: node.via, from: local.ip }),
            }?;

            plan.link_mtus.insert(node.pod_cidr, link.mtu);
            if local.tunnel != Tunnel::Never {
                plan.link_mtu = Some(plan.link_mtu.map_or(link.mtu, |mtu| mtu.min(link.mtu)));
            }
            Ok(path)
        });
        match path {
            Ok(path) => drop(plan.paths.insert(node.pod_cidr, path)),
            Err(why) => plan.unreachable.push((node, why)),
        }
    }

    plan
}

/// The tunnel's link, or the reason why there is none.
pub(super) type TunnelLink = Result<Link, String>;

/// Creates or removes the tunnel device. The kernel removes the routes of the tunnel with it.
///
/// # Errors
/// When the device cannot be removed. Neighbours need no tunnel, so a missing one fails only the routes that use it.
pub(super) fn make_tunnel(netlink: &mut Netlink, config: &NetConfig, plan: &RoutePlan) -> Result<TunnelLink, NetError> {
    let Some(link_mtu) = plan.link_mtu else {
        delete_link_named(netlink, &tunnel_name(&config.bridge))?;
        return Ok(Err("there is no tunnel".to_owned()));
    };
    let mtu = config.limit_mtu(link_mtu).saturating_sub(OVERHEAD_BYTES);
    Ok(ensure_tunnel(netlink, config, mtu).map_err(|error| chain(&error)))
}

/// Creates the planned routes and removes the other routes to pods. If one route cannot be created, the others are
/// still created. Returns a message for each node whose pods cannot be reached.
///
/// # Errors
/// An error from netlink.
pub(super) fn apply(
    netlink: &mut Netlink,
    config: &NetConfig,
    mut plan: RoutePlan,
    tunnel: &TunnelLink,
    mtus: &mut UnencryptedMtus,
) -> Result<Vec<String>, NetError> {
    let source = config.pod_cidr.gateway();
    let mut hops = Vec::new();
    for (&pod_cidr, &path) in &plan.paths {
        match (path, tunnel) {
            (NodePath::Direct(via), _) => hops.push((pod_cidr, NextHop::Neighbour(via), plan.link_mtus[&pod_cidr])),
            (NodePath::Tunnel { to, from }, Ok(link)) => {
                hops.push((pod_cidr, NextHop::Tunnel { link: link.index, source, to, from }, link.mtu));
            }
            (NodePath::Tunnel { to, .. }, Err(why)) => {
                plan.unreachable.push((NodeRoute { pod_cidr, via: to }, why.clone()));
            }
        }
    }

    let existing = route_table::read(netlink, RouteKey::is_of_pods)?;
    let sizes = hops.iter().map(|&(pods, hop, mtu)| (pods, hop, config.limit_mtu(mtu).min(config.pod_mtu())));
    mtus.set_paths(sizes, &existing);
    let wanted = hops.into_iter().map(|(pods, next_hop, link_mtu)| {
        let mtu = mtus.mtu(pods).or(config.path_mtu.filter(|mtu| *mtu < link_mtu));
        (RouteKey::of_pods(pods), AgentRoute { next_hop, mtu })
    });
    for (pod_cidr, error) in route_table::change(netlink, &existing, &wanted.collect())? {
        plan.unreachable.push((NodeRoute { pod_cidr, via: plan.paths[&pod_cidr].node_address() }, error.to_string()));
    }

    Ok(plan.unreachable.iter().map(|(node, why)| format!("{} at {}: {why}", node.pod_cidr, node.via)).collect())
}

/// Creates an error from the messages for the nodes whose pods cannot be reached, if there are any.
pub(super) fn outcome(mut unreachable: Vec<String>) -> Result<(), NetError> {
    let nodes = unreachable.len();
    unreachable.truncate(MAX_NAMED_NODES);
    if nodes == 0 { Ok(()) } else { Err(NetError::Unreachable { nodes, which: unreachable.join("; ") }) }
}

pub(super) fn tunnel_name(bridge: &str) -> String {
    // A link's name has at most 15 bytes.
    format!("{}-t", bridge.get(..13).unwrap_or(bridge))
}

fn ensure_tunnel(netlink: &mut Netlink, config: &NetConfig, mtu: u32) -> Result<Link, NetError> {
    let name = tunnel_name(&config.bridge);
    let link = match find_tunnel(netlink, config)? {
        Some(link) => link,
        None => {
            let result = netlink.call(links::create_tunnel(&name, config.tunnel_port), NLM_F_CREATE | NLM_F_EXCL);
            result.map_err(|e| creation_error("create the VXLAN device", "vxlan", &name, e))?;
            find_link(netlink, &name)?.ok_or_else(|| netlink_error("find link", &name, Errno::ENODEV.into()))?
        }
    };

    // Packets may come through the tunnel although their replies go directly or through WireGuard. The reverse path
    // filter must be loose or off for that, and the loose mode works only on a link with an address. udev sets the
    // filter shortly after a link appears, so the agent checks it with each update of the routes.
    set_single_addresses(netlink, &name, link.index, vec![(config.pod_cidr.gateway(), AddressScope::Link)])?;
    if let Err(error) = sysctls::set_for_link(&name, "rp_filter", 0) {
        tracing::debug!(%error, name, "its reverse path filter stays as it is");
    }
    if link.mtu != mtu {
        netlink.call(links::set_mtu(link.index, mtu), 0).map_err(|e| netlink_error("set the MTU of", &name, e))?;
    }

    Ok(Link { mtu, ..link })
}

/// The tunnel device, if it has the configured port. The port of a device cannot change, so this function removes a
/// device that has a different port. The kernel removes the device's routes too, and the agent then recreates them like
/// all missing routes.
///
/// # Errors
/// An error from netlink.
pub(super) fn find_tunnel(netlink: &mut Netlink, config: &NetConfig) -> Result<Option<Link>, NetError> {
    let mut existing = find_link(netlink, &tunnel_name(&config.bridge))?;
    if let Some(old) = existing.take_if(|link| link.tunnel_port.is_some_and(|port| port != config.tunnel_port)) {
        delete_link(netlink, &old)?;
    }
    Ok(existing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(text: &str) -> Cidr {
        text.parse().expect("a range")
    }

    fn ip(text: &str) -> Ipv4Addr {
        text.parse().expect("an address")
    }

    /// A node with these links and the addresses 10.0.0.1, 10.1.0.1 and 10.0.0.100. Other nodes know it by 10.0.0.1.
    fn here(tunnel: Tunnel, links: impl IntoIterator<Item = Link>) -> LocalNode {
        let addresses = ["10.0.0.1/24", "10.1.0.1/24", "10.0.0.100/32"].map(|text| {
            let (own, prefix) = text.split_once('/').expect("both");
            (ip(own), Cidr::around(ip(own), prefix.parse().expect("a number")))
        });
        LocalNode {
            tunnel,
            pods: cidr("10.42.0.0/24"),
            links: links.into_iter().map(|link| (link.index, link)).collect(),
            addresses: HashMap::from(addresses),
            ip: Some(ip("10.0.0.1")),
            tunnelled: BTreeSet::new(),
        }
    }

    fn hop(link: u32) -> Hop {
        Hop { link, via_router: false, is_local: false, source: Some(ip("10.0.0.1")) }
    }

    /// Each case has the node, how the kernel reaches it, the value of `--tunnel`, and the expected route.
    #[test]
    fn paths() {
        let wire = Link { index: 2, mtu: 1500, has_neighbours: true, ..Link::default() };
        let vpn = Link { index: 3, mtu: 1420, has_neighbours: false, ..Link::default() };
        let via = ip("10.0.0.7");
        let node = NodeRoute { pod_cidr: cidr("10.42.7.0/24"), via };
        let direct = |mtu| Ok((NodePath::Direct(via), mtu));
        let tunnel = |mtu| Ok((NodePath::Tunnel { to: via, from: Some(ip("10.0.0.1")) }, mtu));
        let routed = Hop { via_router: true, ..hop(2) };
        let on_our_other_link = Hop { source: Some(ip("10.1.0.1")), ..hop(2) };

        for (what, hop, when, want) in [
            ("a neighbour", Ok(hop(2)), Tunnel::Needed, direct(1500)),
            ("a neighbour", Ok(hop(2)), Tunnel::Never, direct(0)),
            ("a neighbour in a cloud", Ok(hop(2)), Tunnel::Always, tunnel(1500)),
            ("behind a router", Ok(routed), Tunnel::Needed, tunnel(1500)),
            ("behind a router", Ok(routed), Tunnel::Never, Err("need a router")),
            ("who reaches us by a router", Ok(on_our_other_link), Tunnel::Needed, tunnel(1500)),
            ("who reaches us by a router", Ok(on_our_other_link), Tunnel::Never, Err("need a router")),
            ("the other end of a VPN", Ok(hop(3)), Tunnel::Needed, tunnel(1420)),
            ("unknown", Err("Network is unreachable".to_owned()), Tunnel::Needed, Err("unreachable")),
            ("a link that went", Ok(hop(9)), Tunnel::Needed, Err("link is gone")),
            ("we", Ok(Hop { is_local: true, ..hop(2) }), Tunnel::Always, Err("of this machine")),
        ] {
            let plan = decide(&here(when, [wire.clone(), vpn.clone()]), std::iter::once((node, hop)));
            match want {
                Ok((path, mtu)) => {
                    assert_eq!(plan.paths.get(&node.pod_cidr), Some(&path), "{what}, {when:?}");
                    assert_eq!(plan.link_mtu.unwrap_or(0), mtu, "{what}, {when:?}");
                }
                Err(why) => assert!(plan.paths.is_empty() && plan.unreachable[0].1.contains(why), "{what}: {plan:?}"),
            }
        }
    }

    #[test]
    fn a_neighbour_that_the_network_cuts_off_is_reached_by_the_tunnel() {
        let wire = Link { index: 2, mtu: 1500, has_neighbours: true, ..Link::default() };
        let node = NodeRoute { pod_cidr: cidr("10.42.7.0/24"), via: ip("10.0.0.7") };
        for (when, is_direct) in [(Tunnel::Needed, false), (Tunnel::Never, true)] {
            let here = LocalNode { tunnelled: [node.via].into(), ..here(when, [wire.clone()]) };
            let plan = decide(&here, std::iter::once((node, Ok(hop(2)))));
            assert_eq!(plan.paths[&node.pod_cidr] == NodePath::Direct(node.via), is_direct, "{when:?}");
        }
    }

    /// Each case has the address that other nodes use for this node, the source address of packets to a node on the
    /// same link, and whether the two nodes count as neighbours.
    #[test]
    fn neighbours_find_each_other() {
        let wire = Link { index: 2, has_neighbours: true, ..Link::default() };
        for (known, source, want) in [
            (Some("10.0.0.1"), "10.0.0.1", true),
            (Some("10.0.0.1"), "10.1.0.1", false),
            (Some("10.1.0.1"), "10.0.0.1", false),
            // Another address in the same subnet: nodes in this subnet reach both addresses directly.
            (Some("10.0.0.100"), "10.0.0.1", true),
            (None, "10.1.0.1", true),
        ] {
            let here = LocalNode { ip: known.map(ip), ..here(Tunnel::Needed, []) };
            let hop = Hop { source: Some(ip(source)), ..hop(2) };
            assert_eq!(here.is_on_same_link(&hop, &wire), want, "known as {known:?}, sends from {source}");
        }
    }

    /// The bridge of the first node is on this machine. The second node is on another machine, whose network gives
    /// every machine this address.
    #[test]
    fn two_nodes_with_one_address_share_a_machine_or_are_mutually_unreachable() {
        let local = Hop { is_local: true, ..hop(2) };
        let nodes = ["10.1.0.0/24", "10.42.1.0/24"];
        let nodes = nodes.map(|text| (NodeRoute { pod_cidr: cidr(text), via: ip("10.0.0.1") }, Ok(local)));
        let plan = decide(&here(Tunnel::Needed, [Link { index: 2, ..Link::default() }]), nodes.into_iter());
        let unreachable: Vec<Cidr> = plan.unreachable.iter().map(|(node, _)| node.pod_cidr).collect();
        assert!(plan.paths.is_empty() && unreachable == [cidr("10.42.1.0/24")], "{plan:?}");
    }

    #[test]
    fn no_route_replaces_the_bridge_route() {
        let wire = Link { index: 2, has_neighbours: true, ..Link::default() };
        let nodes = ["10.42.0.0/24", "10.42.0.0/25", "10.42.1.0/24"];
        let nodes = nodes.map(|text| (NodeRoute { pod_cidr: cidr(text), via: ip("10.0.0.7") }, Ok(hop(2))));
        let plan = decide(&here(Tunnel::Needed, [wire]), nodes.into_iter());
        assert_eq!(plan.paths.keys().collect::<Vec<_>>(), [&cidr("10.42.1.0/24")]);
        assert!(plan.unreachable.len() == 2 && plan.unreachable[0].1.contains("pods of this node"), "{plan:?}");
    }

    #[test]
    fn the_smallest_link_mtu_applies_to_all() {
        let link = |index, mtu| Link { index, mtu, has_neighbours: true, ..Link::default() };
        let node = |n: u8, link| {
            let route = NodeRoute { pod_cidr: cidr(&format!("10.42.{n}.0/24")), via: Ipv4Addr::new(10, 0, n, 1) };
            (route, Ok(Hop { via_router: true, ..hop(link) }))
        };
        let plan = decide(&here(Tunnel::Needed, [link(2, 9000), link(3, 1450)]), [node(2, 2), node(1, 3)].into_iter());
        assert_eq!(plan.link_mtu, Some(1450));
        assert_eq!(plan.peers(), [Ipv4Addr::new(10, 0, 1, 1), Ipv4Addr::new(10, 0, 2, 1)]);
    }
}
