//! Maintains the IPv6 routes, routing rules and neighbour entries of the node and its pods.
//!
//! The routes to pods are in a table of their own, which only the node's packets and marked packets reach. Unmarked
//! packets from the bridge are discarded. Nothing therefore passes after a firewall reload has deleted the rules that
//! set the mark. All neighbour entries are permanent, so pods need no neighbour discovery, and cannot misuse it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::thread;
use std::time::{Duration, Instant};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::errno::Errno;
use sha2::{Digest as _, Sha256};

use super::addresses::embedded_ipv4;
use super::rules::ROUTING_MARK;
use crate::links::{Link, ROUTE_PROTOCOL};
use crate::netlink::Netlink;
use crate::requests::{ignore_errno, netlink_error};
use crate::{NetError, mac_of};

/// The pods' default router. No interface has this address: it only selects the bridge's MAC address.
const ROUTER: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
/// The priority of the first rule, unless other software has an earlier rule. It is the same as for IPv4.
const DEFAULT_PRIORITY: u32 = 1090;
/// The rules move by this many priorities at a time, so that old and new rules never interleave.
const PRIORITY_STEP: u32 = 10;
/// The kernel's table with the machine's own addresses.
const LOCAL_TABLE: u32 = 255;
const CREATE_OR_REPLACE: u16 = NLM_F_CREATE | NLM_F_REPLACE;
/// How long a new pod waits at most for a kernel thread to make its address usable.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that the routing rules reflect.
#[derive(Debug, Clone, Copy)]
pub(super) struct RoutingMode {
    /// Whether the firewall rules are outdated, so that their marks must not let pods out.
    pub(super) is_firewall_stale: bool,
    /// Whether forwarding is on only for pods. A rule without effect records this: like the sysctl, it belongs to the
    /// network namespace and lasts until the next boot, whatever happens to the bridge and the firewall.
    pub(super) owns_forwarding: bool,
}

/// A routing rule (ip-rule(8)). Rules without a lookup name the agent's table too, which marks them as its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Rule {
    priority: u32,
    /// The link on which the packet has arrived. `lo` represents the machine's own packets.
    link: Option<String>,
    mark: u32,
    mark_mask: u32,
    action: RuleAction,
    table: u32,
}

impl Rule {
    fn parse(response: RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewRule(message) = response else { return None };
        let mut rule = Self { action: message.header.action, ..Self::default() };
        for attribute in message.attributes {
            match attribute {
                RuleAttribute::Priority(priority) => rule.priority = priority,
                RuleAttribute::Iifname(name) => rule.link = Some(name),
                RuleAttribute::FwMark(mark) => rule.mark = mark,
                RuleAttribute::FwMask(mask) => rule.mark_mask = mask,
                RuleAttribute::Table(table) => rule.table = table,
                _ => {}
            }
        }
        Some(rule)
    }

    fn message(&self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = AddressFamily::Inet6;
        message.header.action = self.action;
        message.attributes = vec![
            RuleAttribute::Priority(self.priority),
            RuleAttribute::Table(self.table),
            // systemd-networkd deletes the rules of other processes, unless they have this protocol.
            RuleAttribute::Protocol(RouteProtocol::Kernel),
            RuleAttribute::FwMark(self.mark),
            RuleAttribute::FwMask(self.mark_mask),
        ];
        message.attributes.extend(self.link.clone().map(RuleAttribute::Iifname));
        message
    }

    /// Whether this is a rule of a VPN or other software, which could divert the pods' packets.
    fn is_competing(&self) -> bool {
        let is_of_agent = self.table.to_be_bytes().starts_with(b"mp");
        let is_of_kernel = self.action == RuleAction::ToTable && [0, LOCAL_TABLE].contains(&self.table);
        !is_of_agent && !is_of_kernel
    }
}

/// The id of the agent's routing table. Two agents on one machine have different bridges.
fn table_of(bridge: &str) -> u32 {
    let hash = Sha256::digest(bridge);
    u32::from_be_bytes([b'm', b'p', hash[0], hash[1]])
}

/// The agent's rules, ahead of the competing ones among `existing`.
fn wanted_rules(bridge: &str, existing: &[Rule], mode: RoutingMode) -> Vec<Rule> {
    let competing = existing.iter().filter(|rule| rule.is_competing());
    let earliest = competing.map(|rule| rule.priority).min().unwrap_or(u32::MAX);
    let first = (earliest - earliest % PRIORITY_STEP).saturating_sub(PRIORITY_STEP).clamp(1, DEFAULT_PRIORITY);

    let lookup = Rule { action: RuleAction::ToTable, table: table_of(bridge), ..Rule::default() };
    let discard = Rule { action: RuleAction::Blackhole, link: Some(bridge.to_owned()), ..lookup.clone() };
    let mut rules = vec![
        Rule { priority: first, link: Some("lo".to_owned()), ..lookup.clone() },
        Rule { priority: first + 1, mark: ROUTING_MARK, mark_mask: ROUTING_MARK, ..lookup },
        Rule { priority: first + 2, mark: 0, mark_mask: ROUTING_MARK, ..discard.clone() },
    ];
    if mode.is_firewall_stale {
        rules.push(Rule { priority: first + 3, ..discard });
    }
    if mode.owns_forwarding {
        rules.push(Rule { priority: first + 4, action: RuleAction::Nop, table: table_of(bridge), ..Rule::default() });
    }
    rules
}

/// All IPv6 routing rules. A kernel without IPv6 responds with those of other families.
fn read_rules(netlink: &mut Netlink) -> io::Result<Vec<Rule>> {
    let mut request = RuleMessage::default();
    request.header.family = AddressFamily::Inet6;

    let mut responses = netlink.dump(RouteNetlinkMessage::GetRule(request))?;
    responses.retain(
        |response| matches!(response, RouteNetlinkMessage::NewRule(rule) if rule.header.family == AddressFamily::Inet6),
    );
    Ok(responses.into_iter().filter_map(Rule::parse).collect())
}

/// Whether the kernel has routing rules of this agent.
pub(super) fn has_rules(netlink: &mut Netlink, bridge: &str) -> bool {
    read_rules(netlink).is_ok_and(|rules| rules.iter().any(|rule| rule.table == table_of(bridge)))
}

/// Whether the rules record that the agent has turned on forwarding.
pub(super) fn claims_forwarding(netlink: &mut Netlink, bridge: &str) -> bool {
    let is_claim = |rule: &Rule| rule.table == table_of(bridge) && rule.action == RuleAction::Nop;
    read_rules(netlink).is_ok_and(|rules| rules.iter().any(is_claim))
}

/// Gives the node the routing rules, and routes to exactly these pods.
pub(super) fn apply(
    netlink: &mut Netlink,
    bridge: &Link,
    pods: &BTreeSet<Ipv6Addr>,
    mode: RoutingMode,
) -> Result<(), NetError> {
    let rules = set_rules(netlink, &bridge.name, |existing| wanted_rules(&bridge.name, existing, mode));
    rules.map_err(|error| netlink_error("set the IPv6 routing rules for", &bridge.name, error))?;
    set_routes(netlink, bridge, pods).map_err(|error| netlink_error("set the IPv6 routes of", &bridge.name, error))
}

/// Removes what [`apply`] has added. `link` is the bridge, if it still exists.
pub(super) fn remove(netlink: &mut Netlink, bridge: &str, link: Option<&Link>) -> Result<(), NetError> {
    let routes = link.map_or(Ok(()), |link| set_routes(netlink, link, &BTreeSet::new()));
    let rules = set_rules(netlink, bridge, |_| Vec::new());
    routes.and(rules).map_err(|error| netlink_error("remove the IPv6 routes of", bridge, error))
}

fn set_rules(netlink: &mut Netlink, bridge: &str, plan: impl FnOnce(&[Rule]) -> Vec<Rule>) -> io::Result<()> {
    let existing = read_rules(netlink)?;
    let wanted = plan(&existing);

    for rule in wanted.iter().filter(|rule| !existing.contains(rule)) {
        netlink.call(RouteNetlinkMessage::NewRule(rule.message()), NLM_F_CREATE | NLM_F_EXCL)?;
    }
    for rule in existing.iter().filter(|rule| rule.table == table_of(bridge) && !wanted.contains(rule)) {
        ignore_errno(netlink.call(RouteNetlinkMessage::DelRule(rule.message()), 0), Errno::ENOENT)?;
    }
    Ok(())
}

fn set_routes(netlink: &mut Netlink, bridge: &Link, pods: &BTreeSet<Ipv6Addr>) -> io::Result<()> {
    let table = table_of(&bridge.name);
    let responses = netlink.dump(RouteNetlinkMessage::GetRoute(route(Vec::new())))?;
    let existing: BTreeSet<Ipv6Addr> = responses.iter().filter_map(|route| destination_in(table, route)).collect();

    for pod in pods {
        let entry = neighbour(bridge.index, *pod, &mac_of(embedded_ipv4(*pod)));
        netlink.call(RouteNetlinkMessage::NewNeighbour(entry), CREATE_OR_REPLACE)?;
        if !existing.contains(pod) {
            netlink.call(RouteNetlinkMessage::NewRoute(route_to_pod(table, bridge.index, *pod)), CREATE_OR_REPLACE)?;
        }
    }

    for pod in existing.difference(pods) {
        let removal = RouteNetlinkMessage::DelRoute(route_to_pod(table, bridge.index, *pod));
        ignore_errno(netlink.call(removal, 0), Errno::ESRCH)?;

        let entry = neighbour(bridge.index, *pod, &mac_of(embedded_ipv4(*pod)));
        ignore_errno(netlink.call(RouteNetlinkMessage::DelNeighbour(entry), 0), Errno::ENOENT)?;
    }
    Ok(())
}

/// The destination of a route, if it is in this table.
fn destination_in(table: u32, response: &RouteNetlinkMessage) -> Option<Ipv6Addr> {
    let RouteNetlinkMessage::NewRoute(route) = response else { return None };
    if !route.attributes.contains(&RouteAttribute::Table(table)) {
        return None;
    }

    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet6(address)) => Some(*address),
        _ => None,
    })
}

/// Gives the interface of a pod its address and a default route through the bridge.
pub(super) fn configure_pod(inside: &mut Netlink, index: u32, address: Ipv6Addr, bridge: &Link) -> io::Result<()> {
    let mut own = AddressMessage::default();
    own.header.family = AddressFamily::Inet6;
    own.header.prefix_len = 128;
    own.header.flags = AddressHeaderFlags::Nodad;
    own.header.index = index;
    own.attributes = vec![AddressAttribute::Address(IpAddr::V6(address))];
    inside.call(RouteNetlinkMessage::NewAddress(own), CREATE_OR_REPLACE)?;

    inside.call(RouteNetlinkMessage::NewNeighbour(neighbour(index, ROUTER, &bridge.mac)), CREATE_OR_REPLACE)?;
    let default_route = route(vec![RouteAttribute::Gateway(RouteAddress::Inet6(ROUTER)), RouteAttribute::Oif(index)]);
    inside.call(RouteNetlinkMessage::NewRoute(default_route), CREATE_OR_REPLACE)?;

    // A kernel thread adds the address's local route a moment later. Until then the pod can send, but loses the replies.
    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    while !is_local(inside, address)? && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn is_local(netlink: &mut Netlink, address: Ipv6Addr) -> io::Result<bool> {
    let mut request = RouteMessage::default();
    request.header.address_family = AddressFamily::Inet6;
    request.header.destination_prefix_length = 128;
    request.attributes = vec![RouteAttribute::Destination(RouteAddress::Inet6(address))];

    let response = netlink.get(RouteNetlinkMessage::GetRoute(request))?;
    Ok(matches!(response, RouteNetlinkMessage::NewRoute(found) if found.header.kind == RouteType::Local))
}

fn route_to_pod(table: u32, bridge_index: u32, pod: Ipv6Addr) -> RouteMessage {
    let mut message = route(vec![
        RouteAttribute::Destination(RouteAddress::Inet6(pod)),
        RouteAttribute::Oif(bridge_index),
        RouteAttribute::Table(table),
    ]);
    message.header.destination_prefix_length = 128;
    message
}

fn route(attributes: Vec<RouteAttribute>) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = AddressFamily::Inet6;
    message.header.protocol = ROUTE_PROTOCOL;
    message.header.kind = RouteType::Unicast;
    message.attributes = attributes;
    message
}

fn neighbour(index: u32, address: Ipv6Addr, mac: &[u8]) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = AddressFamily::Inet6;
    message.header.ifindex = index;
    message.header.state = NeighbourState::Permanent;
    message.attributes = vec![
        NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)),
        NeighbourAttribute::LinkLayerAddress(mac.to_vec()),
    ];
    message
}
