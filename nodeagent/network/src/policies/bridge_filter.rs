//! Generates the bridge-family nftables table for NetworkPolicies. The connection rules in `table.rs` see only routed
//! IPv4 packets and trust their source address. This table stops pods from spoofing or bypassing them.
//!
//! The *group* of a veth is a number that the kernel stores for each link. The agent derives it from the pod's address.
//! So the rules know the real sender of a frame, and need no update for a new pod that no policy selects.

use std::net::Ipv4Addr;

use minipod_proto::policies::Members;

use super::table_name;
use super::transaction::{Contents, SetKind, Transaction};
use crate::cidr::group_of;
use crate::{Cidr, firewall, mac_of};

/// A packet mark bit: a pod has sent the packet with its own address. Encryption uses this bit and the next one too,
/// but only for IPv4.
pub(crate) const SENDER_MARK: u32 = 0x0400_0000;
/// The maximum number of pod addresses that are checked for spoofing. Each is a set element.
const MAX_SENDERS: u32 = 1 << 16;

/// The chains that are attached to hooks.
pub(super) const BASE_CHAINS: [&str; 2] = ["from_links", "between_pods"];
/// The number of rules that [`rules`] generates.
const RULE_COUNT: usize = 13;

/// The contents of the table.
#[derive(Debug)]
pub(super) struct BridgeFilter {
    /// The node's pod CIDR.
    pub range: Cidr,
    pub no_ingress: Members,
    pub no_egress: Members,
}

impl BridgeFilter {
    pub fn contents(&self) -> Contents<'_> {
        let sets =
            vec![("no_ingress", SetKind::Group, &*self.no_ingress), ("no_egress", SetKind::Group, &*self.no_egress)];
        Contents { rule_count: RULE_COUNT, sets }
    }
}

/// Removes the table.
pub(crate) fn remove(bridge: &str) {
    if let Err(error) = firewall::nft(&delete_table(&table_name(bridge))) {
        tracing::debug!(%error, "the firewall rules of the bridge are not removed");
    }
}

fn delete_table(name: &str) -> String {
    format!("table bridge {name}\ndelete table bridge {name}\n")
}

/// Adds the changes that turn the table `old` into `new`. Without `old` they work whatever the kernel has.
pub(super) fn add_changes(name: &str, old: Option<&BridgeFilter>, new: Option<&BridgeFilter>, out: &mut Transaction) {
    let old = old.filter(|old| new.is_some_and(|new| new.range == old.range));
    if old.is_none() {
        out.commands += &delete_table(name);
        out.commands.extend(new.map(|new| rules(name, new.range)));
    }

    let Some(new) = new else { return };
    let empty = BridgeFilter { range: new.range, no_ingress: Members::default(), no_egress: Members::default() };
    let old = old.unwrap_or(&empty);
    out.change_set("no_ingress", SetKind::Group, &old.no_ingress, &new.no_ingress);
    out.change_set("no_egress", SetKind::Group, &old.no_egress, &new.no_egress);
}

/// Chain `from_pod`: a pod sends only with its own addresses. An IPv4 packet for a neighbour's MAC address goes to the
/// node instead, which routes it. An IPv6 packet with the [`SENDER_MARK`] passes, because the node's
/// IPv6 table applies the policies to it.
///
/// Chain `between_pods`: an isolated pod exchanges only ARP and unicast IPv4 with its neighbours. The bridge forwards
/// the latter only with `br_netfilter`, after a Service's DNAT, and the connection rules then see it.
fn rules(name: &str, range: Cidr) -> String {
    let count = range.pod_addresses().min(MAX_SENDERS);
    let elements = |value: fn(Ipv4Addr) -> String| {
        let addresses = (0..count).map(|number| range.pod_address(number));
        let all = firewall::set_of(addresses.map(|address| format!("{} . {}", group_of(address), value(address))));
        all.map(|all| format!("elements = {all};")).unwrap_or_default()
    };
    let senders = elements(|address| address.to_string());
    let macs = elements(mac);
    let first = group_of(range.pod_address(0));
    let last = first + count.saturating_sub(1);
    let gateway = mac(range.gateway());
    format!(
        r"table bridge {name} {{
    set senders {{ type devgroup . ipv4_addr; {senders} }}
    set macs {{ type devgroup . ether_addr; {macs} }}
    set no_ingress {{ type devgroup; }}
    set no_egress {{ type devgroup; }}
    chain from_pod {{
        iifgroup . ether saddr != @macs drop
        ether type ip iifgroup . ip saddr != @senders drop
        ether type ip meta pkttype other meta pkttype set host ether daddr set {gateway}
        ether type ip accept
        ether type arp iifgroup . arp saddr ip @senders accept
        ether type ip6 iifgroup != @no_egress accept
        ether type ip6 meta mark & {SENDER_MARK} != 0 accept
        drop
    }}
    chain from_links {{
        type filter hook prerouting priority -300; policy accept;
        iifgroup {first}-{last} goto from_pod
    }}
    chain between_pods {{
        type filter hook forward priority -200; policy accept;
        ether type arp accept
        ether type ip ether daddr & 01:00:00:00:00:00 == 00:00:00:00:00:00 accept
        iifgroup @no_egress drop
        oifgroup @no_ingress drop
    }}
}}
"
    )
}

fn mac(address: Ipv4Addr) -> String {
    mac_of(address).map(|byte| format!("{byte:02x}")).join(":")
}
