//! Makes the routes to the pods of other nodes.
//!
//! A node on the same link (network segment) is the gateway of its own pods: packets go there unchanged. Packets to any
//! other node go through the *tunnel*, a VXLAN device (RFC 7348) that wraps them in UDP.
//!
//! The routes are the tunnel's only state. The tunnel needs no forwarding table, because each route names the receiving
//! node (the device's mode `external`). It needs no ARP entries, because it carries IPv4 packets without Ethernet
//! headers (VXLAN's generic protocol extension).
//!
//! Two nodes do not tell each other which path they use. So each node must expect the other node's packets through the
//! tunnel, even if it sends its own packets directly. For that it needs the tunnel device, and a packet rule that
//! accepts these packets.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use nix::errno::Errno;

use super::links::{self, Hop, Link, NodePath};
use super::netlink::Netlink;
use super::requests::{
    all_links, creation_error, delete_link, delete_link_named, find_link, ignore_errno, netlink_error,
};
use super::{Cidr, NetConfig, NetError};

/// Bytes that the tunnel adds to a packet: 20 of IPv4, 8 of UDP, 8 of VXLAN.
const OVERHEAD_BYTES: u32 = 36;
/// Maximum number of nodes that an error names, if the pods of several nodes cannot be reached.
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
    /// To nodes that share no link with this one, and to those that the network does not let pods reach directly.
    #[default]
    Needed,
    /// To all nodes: for networks that drop packets with addresses of pods, as those of most clouds do.
    Always,
    /// To none.
    Never,
}

/// The routes that the node should have.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    paths: BTreeMap<Cidr, NodePath>,
    /// Nodes whose pods cannot be reached, and the reason.
    unreachable: Vec<(NodeRoute, String)>,
    /// The smallest MTU of all links to other nodes, in bytes; `None`: there is no tunnel. The tunnel device exists
    /// even if this node sends all packets directly: another node may need a router to reach this one, and then that
    /// node sends through the tunnel.
    link_mtu: Option<u32>,
}

impl Plan {
    /// The nodes that may send through the tunnel, in the order of their pod CIDRs.
    pub(super) fn peers(&self) -> Vec<Ipv4Addr> {
        if self.link_mtu.is_some() { nodes_in(&self.paths) } else { Vec::new() }
    }
}

/// The nodes that may send through the tunnel, according to the existing routes.
///
/// # Errors
/// When the routes cannot be read.
pub(super) fn peers(netlink: &mut Netlink, config: &NetConfig) -> Result<Vec<Ipv4Addr>, NetError> {
    if config.tunnel == Tunnel::Never { Ok(Vec::new()) } else { Ok(nodes_in(&agent_routes(netlink)?)) }
}

/// The nodes that this node reaches through the tunnel, according to the existing routes.
///
/// # Errors
/// When the routes cannot be read.
pub(super) fn tunnelled(netlink: &mut Netlink) -> Result<BTreeSet<Ipv4Addr>, NetError> {
    let tunnelled = |path| if let NodePath::Tunnel { to, .. } = path { Some(to) } else { None };
    Ok(agent_routes(netlink)?.into_values().filter_map(tunnelled).collect())
}

fn nodes_in(paths: &BTreeMap<Cidr, NodePath>) -> Vec<Ipv4Addr> {
    paths.values().map(|(NodePath::Direct(node) | NodePath::Tunnel { to: node, .. })| *node).collect()
}

/// The properties of this node that determine its routes.
struct LocalNode {
    tunnel: Tunnel,
    /// This node's pod CIDR.
    pods: Cidr,
    links: HashMap<u32, Link>,
    /// The machine's addresses, each with the subnet of its link.
    addresses: HashMap<Ipv4Addr, Cidr>,
    /// The address that other nodes use for this node. `None` if that address is not known yet, is an IPv6 or loopback
    /// address, or is not on this machine because a router translates it (NAT).
    ip: Option<Ipv4Addr>,
    /// Nodes that share a link with this one but need the tunnel, because the network drops packets of pods.
    tunnelled: BTreeSet<Ipv4Addr>,
}

impl LocalNode {
    fn read(netlink: &mut Netlink, config: &NetConfig, node_ip: Option<IpAddr>) -> Result<Self, NetError> {
        let links = all_links(netlink)?.into_iter().map(|link| (link.index, link)).collect();
        let addresses = netlink.dump(links::all_addresses()).map_err(|e| netlink_error("list", "addresses", e))?;
        let addresses: HashMap<Ipv4Addr, Cidr> = addresses.iter().filter_map(links::own_address).collect();
        let ip = match node_ip {
            Some(IpAddr::V4(ip)) if addresses.contains_key(&ip) && !ip.is_loopback() => Some(ip),
            _ => None,
        };
        Ok(Self { tunnel: config.tunnel, pods: config.pod_cidr, links, addresses, ip, tunnelled: BTreeSet::new() })
    }

    /// Whether packets between this node and another need no router, in both directions. `hop` describes the way there.
    /// For the way back, `self.ip` must be in the subnet of the same link, because the other node sends to that
    /// address.
    fn is_on_same_link(&self, hop: &Hop, link: &Link) -> bool {
        let subnet = hop.source.and_then(|source| self.addresses.get(&source));
        let is_direct_back = self.ip.is_none_or(|ip| subnet.is_some_and(|range| range.contains(ip)));
        !hop.via_router && link.has_neighbours && is_direct_back
    }
}

/// Finds out how the kernel reaches each node, and decides on the route to the node's pods. `node_ip` is the address
/// that other nodes use for this node. `tunnelled` has the nodes that need the tunnel although they share a link with
/// this one.
///
/// # Errors
/// When the links or the machine's addresses cannot be read.
pub(super) fn plan(
    netlink: &mut Netlink,
    config: &NetConfig,
    (node_ip, tunnelled): (Option<IpAddr>, BTreeSet<Ipv4Addr>),
    nodes: &[NodeRoute],
) -> Result<Plan, NetError> {
    if nodes.is_empty() {
        return Ok(Plan::default());
    }
    let local = LocalNode { tunnelled, ..LocalNode::read(netlink, config, node_ip)? };
    let hops = nodes.iter().map(|node| {
        let answer = netlink.get(links::look_up_route(node.via)).map_err(|error| error.to_string());
        (*node, answer.and_then(|answer| Hop::of(&answer).ok_or_else(|| "the kernel names no link".to_owned())))
    });
    Ok(decide(&local, hops))
}

fn decide(local: &LocalNode, hops: impl Iterator<Item = (NodeRoute, Result<Hop, String>)>) -> Plan {
    let mut plan = Plan::default();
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

/// Makes the planned routes and removes the agent's other routes. Also creates or removes the tunnel device. If one
/// route cannot be made, the others are still made.
///
/// # Errors
/// [`NetError::Unreachable`] when the pods of some nodes cannot be reached. Otherwise an error of netlink.
pub(super) fn apply(netlink: &mut Netlink, config: &NetConfig, plan: Plan) -> Result<(), NetError> {
    let Plan { paths, mut unreachable, link_mtu } = plan;
    let tunnel = match link_mtu {
        // The kernel removes the routes of the tunnel with it.
        None => delete_link_named(netlink, &tunnel_name(&config.bridge)).map(|()| None),
        Some(mtu) => ensure_tunnel(netlink, config, mtu.saturating_sub(OVERHEAD_BYTES)).map(Some),
    };
    if let Err(error) = &tunnel {
        tracing::debug!(error = minipod_component_base::report::chain(error), "no tunnel: neighbours need none");
    }
    let existing = agent_routes(netlink)?;
    for (cidr, path) in existing.iter().filter(|(cidr, _)| !paths.contains_key(cidr)) {
        remove_route(netlink, *cidr, path)?;
    }
    let gateway = config.pod_cidr.gateway();
    for (cidr, path) in paths.into_iter().filter(|(cidr, path)| existing.get(cidr) != Some(path)) {
        let (via, message) = match (path, &tunnel) {
            (NodePath::Direct(via), _) => (via, Ok(links::route(Some(cidr), via, links::ROUTE_PROTOCOL))),
            (NodePath::Tunnel { to, from }, Ok(Some(index))) => {
                (to, Ok(links::tunnel_route(cidr, (to, from), *index, gateway)))
            }
            (NodePath::Tunnel { to, .. }, Ok(None)) => (to, Err("there is no tunnel".to_owned())),
            (NodePath::Tunnel { to, .. }, Err(error)) => (to, Err(minipod_component_base::report::chain(error))),
        };
        let added = message.and_then(|message| {
            let added = netlink.call(RouteNetlinkMessage::NewRoute(message), NLM_F_CREATE | NLM_F_REPLACE);
            added.map_err(|error| error.to_string())
        });
        if let Err(why) = added {
            unreachable.push((NodeRoute { pod_cidr: cidr, via }, why));
        }
    }
    if unreachable.is_empty() {
        return Ok(());
    }
    let descriptions =
        unreachable.iter().take(MAX_NAMED_NODES).map(|(node, why)| format!("{} at {}: {why}", node.pod_cidr, node.via));
    Err(NetError::Unreachable { nodes: unreachable.len(), which: descriptions.collect::<Vec<_>>().join("; ") })
}

fn remove_route(netlink: &mut Netlink, cidr: Cidr, path: &NodePath) -> Result<(), NetError> {
    let removed = netlink.call(RouteNetlinkMessage::DelRoute(links::agent_route(cidr)), 0);
    ignore_errno(removed, Errno::ESRCH).map_err(|e| netlink_error("remove route", &format!("{cidr} by {path:?}"), e))
}

/// Removes all routes that the agent has made.
pub(super) fn remove_all(netlink: &mut Netlink) -> Result<(), NetError> {
    agent_routes(netlink)?.iter().try_for_each(|(cidr, path)| remove_route(netlink, *cidr, path))
}

/// The existing routes that the agent has made.
fn agent_routes(netlink: &mut Netlink) -> Result<BTreeMap<Cidr, NodePath>, NetError> {
    let messages = netlink.dump(links::all_routes()).map_err(|e| netlink_error("list", "routes", e))?;
    Ok(messages.iter().filter_map(links::parse_agent_route).collect())
}

pub(super) fn tunnel_name(bridge: &str) -> String {
    // A link's name has at most 15 bytes.
    format!("{}-t", bridge.get(..13).unwrap_or(bridge))
}

fn ensure_tunnel(netlink: &mut Netlink, config: &NetConfig, mtu: u32) -> Result<u32, NetError> {
    let name = tunnel_name(&config.bridge);
    let link = match find_tunnel(netlink, config)? {
        Some(link) => link,
        None => {
            let result = netlink.call(links::create_tunnel(&name, config.tunnel_port), NLM_F_CREATE | NLM_F_EXCL);
            result.map_err(|e| creation_error("create the VXLAN device", "vxlan", &name, e))?;
            find_link(netlink, &name)?.ok_or_else(|| netlink_error("find link", &name, Errno::ENODEV.into()))?
        }
    };
    if let Err(error) = disable_reverse_path_filter(&name) {
        tracing::debug!(%error, name, "its reverse path filter stays as it is");
    }
    if link.mtu != mtu {
        netlink.call(links::set_mtu(link.index, mtu), 0).map_err(|e| netlink_error("set the MTU of", &name, e))?;
    }
    Ok(link.index)
}

/// Turns off the reverse path filter of the tunnel device. Packets from a node on the same link may come through the
/// tunnel although the answers go directly. On a device without an address, the filter drops such packets even in loose
/// mode (`rp_filter=2`). udev sets that mode shortly after a link appears, so the agent checks it with each update of
/// the routes.
fn disable_reverse_path_filter(tunnel: &str) -> std::io::Result<()> {
    let file = format!("/proc/sys/net/ipv4/conf/{tunnel}/rp_filter");
    if std::fs::read_to_string(&file)?.trim() == "0" { Ok(()) } else { std::fs::write(file, "0") }
}

/// The tunnel device, if it has the configured port. The port of a device cannot change, so this function removes a
/// device that has a different port. The kernel removes the device's routes too, and the agent then recreates them like
/// all missing routes.
///
/// # Errors
/// An error of netlink.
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
    fn two_nodes_of_one_address_are_one_machine_or_lost_to_each_other() {
        let local = Hop { is_local: true, ..hop(2) };
        let nodes = ["10.1.0.0/24", "10.42.1.0/24"];
        let nodes = nodes.map(|text| (NodeRoute { pod_cidr: cidr(text), via: ip("10.0.0.1") }, Ok(local)));
        let plan = decide(&here(Tunnel::Needed, [Link { index: 2, ..Link::default() }]), nodes.into_iter());
        let unreachable: Vec<Cidr> = plan.unreachable.iter().map(|(node, _)| node.pod_cidr).collect();
        assert!(plan.paths.is_empty() && unreachable == [cidr("10.42.1.0/24")], "{plan:?}");
    }

    #[test]
    fn no_route_takes_the_place_of_the_bridges() {
        let wire = Link { index: 2, has_neighbours: true, ..Link::default() };
        let nodes = ["10.42.0.0/24", "10.42.0.0/25", "10.42.1.0/24"];
        let nodes = nodes.map(|text| (NodeRoute { pod_cidr: cidr(text), via: ip("10.0.0.7") }, Ok(hop(2))));
        let plan = decide(&here(Tunnel::Needed, [wire]), nodes.into_iter());
        assert_eq!(plan.paths.keys().collect::<Vec<_>>(), [&cidr("10.42.1.0/24")]);
        assert!(plan.unreachable.len() == 2 && plan.unreachable[0].1.contains("pods of this node"), "{plan:?}");
    }

    #[test]
    fn the_smallest_link_counts_for_all() {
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
