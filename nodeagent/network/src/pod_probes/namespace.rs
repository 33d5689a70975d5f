//! Creates the network namespace from which the agent probes, and attaches it to the bridge like a pod.
//!
//! Its address is the first one of the pod CIDR, such as 10.42.1.0. No release gives that to a pod. Only the agent's
//! file descriptors keep the namespace alive, so the kernel removes it and its veth when the agent exits.

use std::io;
use std::net::Ipv4Addr;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::route::{RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::errno::Errno;

use crate::cidr::group_of;
use crate::links::{self, Link, VethPair};
use crate::netlink::Netlink;
use crate::requests::{delete_link_named, find_link, ignore_errno, netlink_error};
use crate::{Cidr, NetConfig, NetError, Netns, mac_of, veth_names};

/// The alias of the veth. It lacks the prefix of pods' veths, so the agent does not remove it as a leftover.
const ALIAS: &str = "minipod-probes";
const IFNAME: &str = "eth0";
/// From linux/rtnetlink.h: the routing table with a namespace's own addresses.
const LOCAL_TABLE: u8 = 255;

/// The address of the namespace on the node with this pod CIDR.
pub(super) fn address(pod_cidr: Cidr) -> Ipv4Addr {
    pod_cidr.base
}

/// The name of the node's end of the veth. It looks like a pod's, so it does not count as one of the machine's links.
pub(crate) fn veth_name(bridge: &str) -> String {
    veth_names(&format!("{ALIAS}/{bridge}")).next().unwrap_or_default()
}

/// Whether the veth exists and is a port of the bridge. True if that cannot be read.
pub(super) fn is_attached(bridge: &str) -> bool {
    let Ok(mut netlink) = Netlink::open() else { return true };
    match (find_link(&mut netlink, &veth_name(bridge)), find_link(&mut netlink, bridge)) {
        (Ok(veth), Ok(Some(bridge))) => veth.is_some_and(|veth| veth.master == Some(bridge.index)),
        _ => true,
    }
}

/// Creates a namespace on the bridge. It replaces an earlier one.
pub(super) fn create(config: &NetConfig) -> Result<Netns, NetError> {
    let name = veth_name(&config.bridge);
    let failed = |operation: &'static str, error: io::Error| netlink_error(operation, &name, error);
    let ip = address(config.pod_cidr);

    let netns = Netns::create().map_err(|error| failed("create the namespace of", error))?;
    let mut host = Netlink::open().map_err(|error| failed("open a netlink socket for", error))?;
    let bridge = existing_link(&mut host, &config.bridge)?;
    let pair = VethPair {
        host_name: &name,
        host_group: group_of(ip),
        bridge_index: bridge.index,
        pod_name: IFNAME,
        pod_mac: mac_of(ip),
        mtu: config.mtu,
    };
    delete_link_named(&mut host, &name)?;
    host.call(links::create_pair(&pair, &netns), NLM_F_CREATE | NLM_F_EXCL)
        .and_then(|()| host.call(links::set_alias(&name, ALIAS), 0))
        .and_then(|()| ignore_errno(host.call(links::set_no_link_local(&name), 0), Errno::EAFNOSUPPORT))
        .and_then(|()| ignore_errno(host.call(delete_broadcast_route(ip, bridge.index), 0), Errno::ESRCH))
        .map_err(|error| failed("create veth", error))?;

    let mut inside = Netlink::open_in(&netns).map_err(|error| failed("enter the namespace of", error))?;
    let index = existing_link(&mut inside, IFNAME)?.index;
    configure(&mut inside, index, config.pod_cidr).map_err(|error| failed("configure the namespace of", error))?;
    Ok(netns)
}

fn existing_link(netlink: &mut Netlink, name: &str) -> Result<Link, NetError> {
    find_link(netlink, name)?.ok_or_else(|| netlink_error("find link", name, Errno::ENODEV.into()))
}

/// Linux before 5.14 treats the first address of the bridge's subnet as a broadcast address.
fn delete_broadcast_route(ip: Ipv4Addr, bridge_index: u32) -> RouteNetlinkMessage {
    let mut route = links::route_to_neighbour(ip, bridge_index);
    route.header.table = LOCAL_TABLE;
    route.header.kind = RouteType::Broadcast;
    route.header.protocol = RouteProtocol::Unspec;
    route.header.scope = RouteScope::NoWhere;
    RouteNetlinkMessage::DelRoute(route)
}

/// Adds the address and the routes of a pod. The local routing table applies only to incoming packets, so a packet to
/// the namespace's own address goes to the node and back, like one between two pods.
fn configure(inside: &mut Netlink, index: u32, pod_cidr: Cidr) -> io::Result<()> {
    let gateway = pod_cidr.gateway();
    let own_address = links::address_without_route(index, address(pod_cidr), 32);
    let mut only_incoming = local_lookup(1);
    only_incoming.attributes.push(RuleAttribute::Iifname(IFNAME.to_owned()));

    ignore_errno(inside.call(links::set_no_link_local(IFNAME), 0), Errno::EAFNOSUPPORT)?;
    let requests = vec![
        (links::set_up(index), 0),
        (RouteNetlinkMessage::NewAddress(own_address), NLM_F_CREATE),
        (RouteNetlinkMessage::NewRoute(links::route_to_neighbour(gateway, index)), NLM_F_CREATE),
        (RouteNetlinkMessage::NewRoute(links::route(None, gateway, RouteProtocol::Static)), NLM_F_CREATE),
        (RouteNetlinkMessage::NewRule(only_incoming), NLM_F_CREATE),
        (RouteNetlinkMessage::DelRule(local_lookup(0)), 0),
    ];
    inside.batch(requests)?.into_iter().collect()
}

fn local_lookup(priority: u32) -> RuleMessage {
    let mut rule = RuleMessage::default();
    rule.header.family = AddressFamily::Inet;
    rule.header.action = RuleAction::ToTable;
    rule.header.table = LOCAL_TABLE;
    rule.attributes.push(RuleAttribute::Priority(priority));
    rule
}
