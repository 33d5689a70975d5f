//! Maintains the policy routing rules (ip-rule(8)) that select the node agent's own routing tables, ahead of other
//! software's rules.

use std::cmp::Reverse;
use std::net::IpAddr;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::route::RouteProtocol;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::errno::Errno;
use sha2::{Digest as _, Sha256};

use crate::netlink::Netlink;
use crate::requests::{ignore_errno, is_errno, netlink_error};
use crate::route_table::RouteKey;
use crate::{Cidr, NetError};

/// The priority of the agent's first rule, unless another process has an earlier rule.
pub(super) const DEFAULT_PRIORITY: u32 = 1090;
/// Only the kernel's rule for the machine's own addresses comes before this priority.
pub(super) const EARLIEST_PRIORITY: u32 = 1;
/// The number of consecutive priorities that the agent's rules occupy.
pub(super) const PRIORITIES: u32 = 10;
/// The id of the kernel's table with the machine's own addresses.
const LOCAL_TABLE: u32 = 255;

/// The ids of an agent's own tables. They are derived from the name of its bridge, so two agents on one machine share
/// nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RoutingTables {
    /// The table with the addresses of the other nodes.
    pub(super) nodes: u32,
    /// The table with the addresses that exist only inside the cluster: pods, cluster IPs and the addresses used for
    /// WireGuard path monitoring.
    pub(super) internal: u32,
}

impl RoutingTables {
    pub(super) fn of(bridge: &str) -> Self {
        let hash = Sha256::digest(bridge);
        let nodes = u32::from_be_bytes([b'm', b'p', hash[0], hash[1] & !1]);
        Self { nodes, internal: nodes + 1 }
    }

    /// The metric of a route through the WireGuard device, and the higher metric of the fallback route that remains
    /// when the device is gone. They equal the table ids, so they also identify this agent's routes in the main table.
    pub(super) fn metrics(self) -> [u32; 2] {
        [self.nodes, self.internal]
    }

    pub(super) fn owns(self, key: &RouteKey) -> bool {
        self.metrics().contains(&key.metric)
    }
}

/// A routing rule. Rules without a lookup specify a table too, which marks them as this agent's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct IpRule {
    pub(super) priority: u32,
    pub(super) from: Option<Cidr>,
    pub(super) to: Option<Cidr>,
    /// The link on which the packet has arrived. `lo` represents the machine's own packets.
    pub(super) link: Option<String>,
    /// A bit that must be set in the packet mark.
    pub(super) mark: Option<u32>,
    /// Whether the rule is for the packets that do not meet the conditions.
    pub(super) is_inverted: bool,
    pub(super) action: RuleAction,
    pub(super) table: u32,
    /// The priority at which the action `Goto` continues.
    pub(super) target: Option<u32>,
}

impl IpRule {
    /// Whether this is another process's rule that could divert the cluster's packets. The rules of other agents
    /// cannot, and nor can the lookups in the local table and in that of a VRF, which specifies no table.
    fn is_competing(&self) -> bool {
        let is_of_agent = self.table.to_be_bytes().starts_with(b"mp");
        let is_of_kernel = self.action == RuleAction::ToTable && [0, LOCAL_TABLE].contains(&self.table);
        !is_of_agent && !is_of_kernel
    }

    fn message(&self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = AddressFamily::Inet;
        message.header.action = self.action;
        message.header.flags.set(RuleFlags::Invert, self.is_inverted);
        message.header.src_len = self.from.map_or(0, |range| range.prefix);
        message.header.dst_len = self.to.map_or(0, |range| range.prefix);

        let attributes = [
            Some(RuleAttribute::Priority(self.priority)),
            Some(RuleAttribute::Table(self.table)),
            // systemd-networkd deletes the rules of other processes, unless they have this protocol.
            Some(RuleAttribute::Protocol(RouteProtocol::Kernel)),
            self.from.map(|range| RuleAttribute::Source(range.base.into())),
            self.to.map(|range| RuleAttribute::Destination(range.base.into())),
            self.link.clone().map(RuleAttribute::Iifname),
            self.mark.map(RuleAttribute::FwMark),
            self.mark.map(RuleAttribute::FwMask),
            self.target.map(RuleAttribute::Goto),
        ];
        message.attributes = attributes.into_iter().flatten().collect();
        message
    }

    fn parse(response: RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewRule(RuleMessage { header, attributes, .. }) = response else { return None };
        let is_inverted = header.flags.contains(RuleFlags::Invert);
        let mut rule = Self { is_inverted, action: header.action, ..Self::default() };
        for attribute in attributes {
            match attribute {
                RuleAttribute::Priority(priority) => rule.priority = priority,
                RuleAttribute::Table(table) => rule.table = table,
                RuleAttribute::Source(IpAddr::V4(ip)) => rule.from = Some(Cidr::around(ip, header.src_len)),
                RuleAttribute::Destination(IpAddr::V4(ip)) => rule.to = Some(Cidr::around(ip, header.dst_len)),
                RuleAttribute::Iifname(name) => rule.link = Some(name),
                RuleAttribute::FwMark(mark) => rule.mark = Some(mark),
                RuleAttribute::Goto(target) => rule.target = Some(target),
                _ => {}
            }
        }

        Some(rule)
    }
}

/// Whether a notification is about a new rule that the agent's rules must precede.
pub(crate) fn is_competing_rule(message: &RouteNetlinkMessage) -> bool {
    IpRule::parse(message.clone()).is_some_and(|rule| rule.is_competing())
}

/// The priority at which the agent's rules must begin to precede the competing ones among `all`.
///
/// No fixed priority would do: the kernel puts a rule without a priority, as wg-quick adds it, before all others. The
/// result is rounded, so that the old and the new rules do not interleave while the agent moves them.
pub(super) fn first_priority(all: &[IpRule]) -> u32 {
    let earliest = all.iter().filter(|rule| rule.is_competing()).map(|rule| rule.priority).min().unwrap_or(u32::MAX);
    let rounded = earliest - earliest % PRIORITIES;
    rounded.saturating_sub(PRIORITIES).clamp(EARLIEST_PRIORITY, DEFAULT_PRIORITY)
}

/// All rules, whoever added them. Empty if the kernel lacks CONFIG_IP_MULTIPLE_TABLES, which an unencrypted network
/// does not need.
pub(super) fn read_all(netlink: &mut Netlink) -> Result<Vec<IpRule>, NetError> {
    let mut request = RuleMessage::default();
    request.header.family = AddressFamily::Inet;

    let all = match netlink.dump(RouteNetlinkMessage::GetRule(request)) {
        Err(error) if is_errno(&error, Errno::EOPNOTSUPP) => Vec::new(),
        response => response.map_err(|e| netlink_error("list", "routing rules", e))?,
    };
    Ok(all.into_iter().filter_map(IpRule::parse).collect())
}

/// The existing rules of the agent with these tables.
pub(super) fn read(netlink: &mut Netlink, tables: RoutingTables) -> Result<Vec<IpRule>, NetError> {
    let mut rules = read_all(netlink)?;
    rules.retain(|rule| [tables.nodes, tables.internal].contains(&rule.table));
    Ok(rules)
}

/// Adds the missing rules in order, and then removes the agent's other rules.
pub(super) fn set(netlink: &mut Netlink, tables: RoutingTables, wanted: &[IpRule]) -> Result<(), NetError> {
    let mut existing = read(netlink, tables)?;
    for rule in wanted.iter().filter(|rule| !existing.contains(rule)) {
        let added = netlink.call(RouteNetlinkMessage::NewRule(rule.message()), NLM_F_CREATE | NLM_F_EXCL);
        added.map_err(|e| netlink_error("add the routing rule", &rule.priority.to_string(), e))?;
    }

    // Delete a rule before the earlier rules that make exceptions to it, and delete the jump target last.
    existing.sort_by_key(|rule| (rule.action == RuleAction::Nop, Reverse(rule.priority)));
    for rule in existing.iter().filter(|rule| !wanted.contains(rule)) {
        let removed = ignore_errno(netlink.call(RouteNetlinkMessage::DelRule(rule.message()), 0), Errno::ENOENT);
        removed.map_err(|e| netlink_error("remove the routing rule", &rule.priority.to_string(), e))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_precede_those_of_other_programs_but_not_those_of_other_agents() {
        for (priority, table, want) in [
            (5270, 52, 1090),
            (1100, 52, 1090),
            (1099, 52, 1080),
            (1088, 254, 1070),
            (12, 52, 1),
            (0, 52, 1),
            (0, LOCAL_TABLE, 1090),
            (1000, 0, 1090),
            (1070, RoutingTables::of("other").internal, 1090),
        ] {
            let rule = IpRule { priority, table, action: RuleAction::ToTable, ..IpRule::default() };
            assert_eq!(first_priority(&[rule]), want, "table {table} at {priority}");
        }
    }
}
