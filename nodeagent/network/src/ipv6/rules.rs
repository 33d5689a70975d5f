//! Generates the two nftables tables for the pods' IPv6 packets. The bridge table checks the sender, and the IPv6 table
//! filters and masquerades. Each sets a packet mark that the next step requires, and the last step is routing
//! (`routing.rs`). So nothing passes while either table is missing.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::addresses::{PodRange, embedded_ipv4};
use crate::Cidr;
use crate::cidr::group_of;
use crate::encryption::Stage;
use crate::encryption::saved::ClusterView;
use crate::firewall::{self, nft_address, set_of};
use crate::policies::Ipv6Policies;
use crate::policies::bridge_filter::SENDER_MARK;

/// A packet mark bit: the packet may be routed from or to a pod.
pub(super) const ROUTING_MARK: u32 = 0x1000_0000;

/// The machines that pods must not reach over IPv6, because WireGuard carries only IPv4.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BlockedNodes {
    /// Includes IPv4 addresses, which a NAT64 gateway would make reachable.
    addresses: BTreeSet<IpAddr>,
    /// Whether the list of nodes is unknown, so that any address may belong to one.
    is_unknown: bool,
}

impl BlockedNodes {
    /// Empty unless the node has to encrypt.
    pub(crate) fn of(view: &ClusterView) -> Self {
        if view.stage < Stage::Sending {
            return Self::default();
        }

        let mut addresses: BTreeSet<IpAddr> = view.nodes().iter().filter_map(|node| node.address).collect();
        addresses.extend(view.peers.iter().flat_map(|peer| &peer.endpoints).map(|endpoint| endpoint.ip()));
        addresses.extend(view.peers.iter().flat_map(|peer| &peer.ipv6_addresses).copied().map(IpAddr::V6));
        addresses.extend(view.vip_owners.keys().copied().map(IpAddr::V4));
        Self { addresses, is_unknown: view.nodes.is_none() }
    }

    /// The rules that also end open connections. A NAT64 prefix of 96 bits is followed by the IPv4 address (RFC 6052).
    fn rules(&self) -> String {
        let mut whole = Vec::new();
        let mut embedded = Vec::new();
        for address in &self.addresses {
            match address {
                IpAddr::V6(address) => whole.push(nft_address(*address)),
                IpAddr::V4(address) => embedded.push(nft_address(address.to_ipv6_compatible())),
            }
        }

        let mut rules = String::new();
        for (field, addresses) in [("ip6 daddr", whole), ("ip6 daddr & ::ffff:ffff ==", embedded)] {
            if let Some(set) = set_of(addresses) {
                let _ = writeln!(rules, "{field} {set} goto refuse");
            }
        }
        rules
    }
}

/// The inputs of both tables.
pub(super) struct RuleInputs<'a> {
    pub(super) bridge: &'a str,
    pub(super) pod_cidr: Cidr,
    /// The addresses that pods have been given.
    pub(super) pods: &'a BTreeSet<Ipv6Addr>,
    pub(super) nodes: &'a BlockedNodes,
    /// `None` while the agent does not know the NetworkPolicies.
    pub(super) policies: Option<&'a Ipv6Policies>,
    /// Whether the machine forwards IPv6 only for pods.
    pub(super) owns_forwarding: bool,
    /// The interface indexes of the machine's bridges.
    pub(super) bridges: &'a [u32],
}

/// The name of both tables.
pub(super) fn table_name(bridge: &str) -> String {
    firewall::table_name(bridge) + "_ipv6"
}

/// The nft commands that remove both tables, if they exist.
pub(super) fn removal(bridge: &str) -> String {
    let name = table_name(bridge);
    ["ip6", "bridge"].map(|family| format!("table {family} {name}\ndelete table {family} {name}\n")).concat()
}

/// The nft commands that replace all rules in one transaction. The chains stay, as in [`firewall::apply`].
pub(super) fn commands(inputs: &RuleInputs<'_>) -> String {
    let name = table_name(inputs.bridge);
    [("ip6", ipv6_chains(inputs)), ("bridge", bridge_chains(inputs))]
        .map(|(family, chains)| {
            format!("table {family} {name}\nflush table {family} {name}\ntable {family} {name} {{\n{chains}}}\n")
        })
        .concat()
}

/// A pod sends IPv6 only from its own address, and only to the node. That rules out router advertisements, whose source
/// must be link-local. Other frame types are dropped, because a VLAN header would hide the address.
fn bridge_chains(inputs: &RuleInputs<'_>) -> String {
    let veths = format!("iifgroup {}-{}", group_of(inputs.pod_cidr.base), group_of(inputs.pod_cidr.last()));
    let senders = inputs.pods.iter().map(|address| format!("{} . {address}", group_of(embedded_ipv4(*address))));
    let verified = set_of(senders)
        .map(|set| format!("ether type ip6 iifgroup . ip6 saddr {set} meta mark set meta mark | {SENDER_MARK} accept"))
        .unwrap_or_default();

    format!(
        r"    chain from_pod {{
        ether type {{ ip, arp }} accept
        {verified}
        drop
    }}
    chain from_links {{
        type filter hook prerouting priority -310; policy accept;
        {veths} goto from_pod
    }}
    chain between_pods {{
        type filter hook forward priority -210; policy accept;
        ether type ip6 {veths} drop
    }}
"
    )
}

/// Chain `from_pod`: conntrack ignores neighbour discovery, and NAT would skip invalid packets.
///
/// Chain `refuse`: rejects instead of dropping, so that a program tries IPv4 without delay.
///
/// Chain `passing`: with `br_netfilter`, the frames within any bridge pass this hook too, although they are not routed.
///
/// Chain `adjust`: clamps the MSS as for IPv4, and removes the marks before a tunnel can copy them to an IPv4 packet.
fn ipv6_chains(inputs: &RuleInputs<'_>) -> String {
    let bridge = inputs.bridge;
    let ranges = PodRange::nft_set();
    let nodes = inputs.nodes.rules();
    let new_connections = new_connection_rules(inputs);
    let other_marks = !(SENDER_MARK | ROUTING_MARK);

    let mut not_of_pods = String::new();
    if inputs.owns_forwarding {
        let bridged = set_of(inputs.bridges.iter().map(|index| format!("{index} . {index}")));
        not_of_pods = bridged.map(|set| format!("iif . oif {set} accept\n")).unwrap_or_default() + "drop";
    }

    format!(
        r#"    chain from_pod {{
        meta mark & {SENDER_MARK} == 0 drop
        ct state {{ invalid, untracked }} drop
        ip6 daddr {{ fe80::/10, ff00::/8 }} drop
        meta mark set meta mark | {ROUTING_MARK}
    }}
    chain arriving {{
        type filter hook prerouting priority -90; policy accept;
        iifname "{bridge}" goto from_pod
        ip6 daddr {ranges} ct direction reply ct status snat meta mark set meta mark | {ROUTING_MARK}
    }}
    chain adjust {{
        type filter hook forward priority mangle; policy accept;
        iifname != "{bridge}" oifname != "{bridge}" accept
        tcp flags syn tcp option maxseg size set rt mtu
        meta mark set meta mark & {other_marks}
    }}
    chain refuse {{
        meta l4proto tcp reject with tcp reset
        reject with icmpv6 type admin-prohibited
    }}
    chain egress {{
        ip6 daddr {ranges} goto refuse
        {nodes}
        ct state established,related accept
        {new_connections}
        goto refuse
    }}
    chain passing {{
        type filter hook forward priority filter; policy accept;
        iifname "{bridge}" goto egress
        oifname "{bridge}" ct direction reply accept
        oifname "{bridge}" drop
        {not_of_pods}
    }}
    chain translate {{
        type nat hook postrouting priority srcnat; policy accept;
        ip6 saddr {ranges} oifname != "{bridge}" masquerade
    }}
    chain leaving {{
        type filter hook postrouting priority 110; policy accept;
        ip6 saddr {ranges} oifname != "{bridge}" drop
    }}
"#
    )
}

/// The rules that accept the first packet of a connection.
fn new_connection_rules(inputs: &RuleInputs<'_>) -> String {
    let Some(policies) = inputs.policies else { return String::new() };
    if inputs.nodes.is_unknown {
        return String::new();
    }

    let mut rules = String::new();
    if let Some(free) = senders(inputs, |pod| !policies.isolated.contains(&pod)) {
        let _ = writeln!(rules, "ip6 saddr {free} accept");
    }

    for allowance in &policies.allowances {
        let Some(selected) = senders(inputs, |pod| allowance.pods.contains(&pod)) else { continue };
        for destination in &allowance.destinations {
            let _ = writeln!(rules, "ip6 saddr {selected} {destination} accept");
        }
    }
    rules
}

/// The set of the IPv6 addresses of some pods. `None` if it is empty.
fn senders(inputs: &RuleInputs<'_>, is_included: impl Fn(Ipv4Addr) -> bool) -> Option<String> {
    set_of(inputs.pods.iter().filter(|address| is_included(embedded_ipv4(**address))))
}
