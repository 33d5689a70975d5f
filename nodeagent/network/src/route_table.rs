//! Reads the node agent's routes from the kernel, and reconciles them with the desired routes.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteIpTunnel, RouteLwEnCapType, RouteLwTunnelEncap, RouteMessage,
    RouteMetric, RouteScope, RouteType,
};
use nix::errno::Errno;

use crate::netlink::Netlink;
use crate::requests::{ignore_errno, netlink_error};
use crate::{Cidr, NetError, links};

/// The id of the main routing table.
pub(crate) const MAIN_TABLE: u32 = RouteHeader::RT_TABLE_MAIN as u32;
/// The VXLAN network identifier of the agent's packets (the ASCII codes of "mp").
const TUNNEL_ID: u64 = 0x6d70;

/// The fields by which the kernel tells routes apart. A new route replaces one with the same key atomically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RouteKey {
    pub(crate) table: u32,
    pub(crate) destination: Cidr,
    /// Of two routes to one destination, the kernel uses the one with the lower metric.
    pub(crate) metric: u32,
}

impl RouteKey {
    /// The key of the route to the pods of another node. It is the same for all kinds of paths.
    pub(crate) fn of_pods(destination: Cidr) -> Self {
        Self { table: MAIN_TABLE, destination, metric: 0 }
    }

    pub(crate) fn is_of_pods(&self) -> bool {
        *self == Self::of_pods(self.destination)
    }
}

/// Where a route sends packets. `link` is the index of a link. `source` is this node's address in the pod network: the
/// node's own packets get it as their source address, so that the replies come back the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextHop {
    /// The node at this address, which is on the same link.
    Neighbour(Ipv4Addr),
    /// The VXLAN tunnel. `to` and `from` are the nodes' addresses in the outer packet.
    Tunnel { link: u32, source: Ipv4Addr, to: Ipv4Addr, from: Option<Ipv4Addr> },
    /// The WireGuard device, or the bridge.
    Device { link: u32, source: Ipv4Addr },
    /// The kernel drops the packets, and notifies their sender. Such a route is not tied to a link, so it does not
    /// vanish with one.
    Unreachable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AgentRoute {
    pub(crate) next_hop: NextHop,
    /// In bytes. `None`: the link's MTU applies.
    pub(crate) mtu: Option<u32>,
}

pub(crate) type AgentRoutes = BTreeMap<RouteKey, AgentRoute>;

/// Reads the existing routes that an agent has created, filtered by key.
pub(crate) fn read(netlink: &mut Netlink, is_selected: impl Fn(&RouteKey) -> bool) -> Result<AgentRoutes, NetError> {
    let messages = netlink.dump(links::all_routes()).map_err(|e| netlink_error("list", "routes", e))?;
    Ok(messages.iter().filter_map(parse).filter(|(key, _)| is_selected(key)).collect())
}

/// Changes the routes `existing` into `wanted`. The removals come last, so that no packet finds a gap and takes the
/// default route. Returns the destinations whose routes the kernel has refused.
///
/// # Errors
/// When a route cannot be removed.
pub(crate) fn change(
    netlink: &mut Netlink,
    existing: &AgentRoutes,
    wanted: &AgentRoutes,
) -> Result<Vec<(Cidr, io::Error)>, NetError> {
    let mut refused = Vec::new();
    for (key, route) in wanted.iter().filter(|(key, route)| existing.get(key) != Some(route)) {
        let added = netlink.call(RouteNetlinkMessage::NewRoute(message(key, route)), NLM_F_CREATE | NLM_F_REPLACE);
        refused.extend(added.err().map(|error| (key.destination, error)));
    }
    for key in existing.keys().filter(|key| !wanted.contains_key(key)) {
        let removed = ignore_errno(netlink.call(RouteNetlinkMessage::DelRoute(key_message(key)), 0), Errno::ESRCH);
        removed.map_err(|e| netlink_error("remove the route to", &key.destination.to_string(), e))?;
    }

    Ok(refused)
}

/// Removes the routes that an agent has created, filtered by key.
pub(crate) fn remove(netlink: &mut Netlink, is_selected: impl Fn(&RouteKey) -> bool) -> Result<(), NetError> {
    let existing = read(netlink, is_selected)?;
    change(netlink, &existing, &AgentRoutes::new()).map(drop)
}

fn key_message(key: &RouteKey) -> RouteMessage {
    let mut message = links::agent_route(key.destination);
    message.attributes.extend([RouteAttribute::Table(key.table), RouteAttribute::Priority(key.metric)]);
    message
}

fn message(key: &RouteKey, route: &AgentRoute) -> RouteMessage {
    let mut message = key_message(key);
    let attributes = &mut message.attributes;
    attributes.extend(route.mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)])));
    if let NextHop::Tunnel { to, from, .. } = route.next_hop {
        let options = [RouteIpTunnel::Id(TUNNEL_ID), RouteIpTunnel::Destination(to)];
        let options = options.into_iter().chain(from.map(RouteIpTunnel::Source)).map(RouteLwTunnelEncap::Ip);
        attributes.extend([RouteAttribute::EncapType(RouteLwEnCapType::Ip), RouteAttribute::Encap(options.collect())]);
    }

    (message.header.kind, message.header.scope) = match route.next_hop {
        NextHop::Neighbour(via) => {
            attributes.push(RouteAttribute::Gateway(RouteAddress::Inet(via)));
            (RouteType::Unicast, RouteScope::Universe)
        }
        NextHop::Tunnel { link, source, .. } | NextHop::Device { link, source } => {
            attributes.extend([RouteAttribute::Oif(link), RouteAttribute::PrefSource(RouteAddress::Inet(source))]);
            (RouteType::Unicast, RouteScope::Link)
        }
        NextHop::Unreachable => (RouteType::Unreachable, RouteScope::Universe),
    };
    message
}

/// `None` for a route that no agent has created.
fn parse(response: &RouteNetlinkMessage) -> Option<(RouteKey, AgentRoute)> {
    let RouteNetlinkMessage::NewRoute(RouteMessage { header, attributes, .. }) = response else { return None };
    if header.protocol != links::ROUTE_PROTOCOL {
        return None;
    }

    let destination = Cidr { base: Ipv4Addr::UNSPECIFIED, prefix: header.destination_prefix_length };
    let mut key = RouteKey { table: header.table.into(), destination, metric: 0 };
    let mut via = None;
    let mut link = None;
    let mut source = None;
    let mut ends = None;
    let mut mtu = None;

    for attribute in attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(ip)) => key.destination.base = *ip,
            RouteAttribute::Table(table) => key.table = *table,
            RouteAttribute::Priority(metric) => key.metric = *metric,
            RouteAttribute::Gateway(RouteAddress::Inet(ip)) => via = Some(*ip),
            RouteAttribute::Oif(index) => link = Some(*index),
            RouteAttribute::PrefSource(RouteAddress::Inet(ip)) => source = Some(*ip),
            RouteAttribute::Encap(options) => ends = tunnel_ends(options),
            RouteAttribute::Metrics(metrics) => mtu = metrics.iter().find_map(mtu_of),
            _ => {}
        }
    }

    let next_hop = match (via, ends) {
        _ if header.kind == RouteType::Unreachable => NextHop::Unreachable,
        (Some(via), _) => NextHop::Neighbour(via),
        (None, Some((to, from))) => NextHop::Tunnel { link: link?, source: source?, to, from },
        (None, None) => NextHop::Device { link: link?, source: source? },
    };
    Some((key, AgentRoute { next_hop, mtu }))
}

fn mtu_of(metric: &RouteMetric) -> Option<u32> {
    if let RouteMetric::Mtu(mtu) = metric { Some(*mtu) } else { None }
}

/// The destination and source of the outer packets.
fn tunnel_ends(options: &[RouteLwTunnelEncap]) -> Option<(Ipv4Addr, Option<Ipv4Addr>)> {
    let mut to = None;
    let mut from = None;
    for attribute in options {
        match attribute {
            RouteLwTunnelEncap::Ip(RouteIpTunnel::Destination(ip)) => to = Some(*ip),
            // The kernel reports 0.0.0.0 if no address is set.
            RouteLwTunnelEncap::Ip(RouteIpTunnel::Source(ip)) => from = Some(*ip).filter(|ip| !ip.is_unspecified()),
            _ => {}
        }
    }

    Some((to?, from))
}
