//! The boundary of an encrypted cluster: packets for pods and cluster IPs enter and leave a node only through minipod's
//! own interfaces.
//!
//! This file decides which addresses are *protected* in that way, and writes the firewall rules. They match only on
//! interfaces, so they apply whatever other processes do to routes. `plan.rs` routes the same addresses.

use std::collections::BTreeSet;

use minipod_proto::cidr::Ipv4Net;

use super::firewall_rules::ARRIVED_MARK;
use crate::Cidr;
use crate::firewall::set_of;

/// A packet mark bit: the sender may not use cluster IPs. The nftables table for Services acts on it, because only that
/// table knows the cluster IPs outside the protected ranges, such as those of additional ServiceCIDRs.
pub(crate) const OUTSIDER_MARK: u32 = 0x0400_0000;
/// The only priority in the `prerouting` hook at which packets have [`OUTSIDER_MARK`]. It comes after connection
/// tracking, and before NAT changes the destination.
pub(crate) const OUTSIDER_PRIORITY: i32 = -189;

/// The inputs of the boundary's rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Boundary {
    /// The result of [`protected_ranges`].
    pub(super) protected: Vec<Cidr>,
    /// The bridges of all agents on this machine.
    pub(super) bridges: BTreeSet<String>,
    pub(super) service_cidr: Option<Cidr>,
    /// The machines outside the cluster that may use cluster IPs.
    pub(super) allowed_sources: Vec<Cidr>,
}

impl Boundary {
    /// The chains for incoming packets. Packets for published ports pass, because their destination is not translated
    /// yet.
    pub(super) fn ingress_chains(&self) -> String {
        let Some(protected) = set_of(&self.protected) else { return String::new() };
        let outside = self.outside("iifname");

        let mut accept_allowed = String::new();
        if let Some(allowed) = set_of(&self.allowed_sources) {
            accept_allowed = format!("ip saddr {allowed} ip daddr != {protected} accept");
            if let Some(services) = self.service_cidr {
                accept_allowed += &format!("; ip saddr {allowed} ip daddr {services} accept");
            }
        }

        let before = OUTSIDER_PRIORITY - 1;
        let after = OUTSIDER_PRIORITY + 1;
        let other_bits = !OUTSIDER_MARK;
        format!(
            "chain wg_outside {{
        ip saddr {protected} drop
        ct direction reply accept
        {accept_allowed}
        ip daddr {protected} drop
        meta mark set meta mark | {OUTSIDER_MARK}
    }}
    chain wg_boundary {{
        type filter hook prerouting priority {before}; policy accept;
        {outside} goto wg_outside
    }}
    chain wg_unmark {{
        type filter hook prerouting priority {after}; policy accept;
        meta mark set meta mark & {other_bits}
    }}"
        )
    }

    /// The rules for outgoing packets, after NAT, so a Service may have endpoints outside the cluster. The second rule
    /// covers a pod's replies to the address of another node.
    pub(super) fn egress_rules(&self) -> String {
        let Some(protected) = set_of(&self.protected) else { return String::new() };
        let outside = self.outside("oifname");

        format!(
            "{outside} ip daddr {protected} drop
        {outside} ip saddr {protected} ct direction reply ct mark & {ARRIVED_MARK} != 0 drop"
        )
    }

    /// Matches the interfaces that are not minipod's. `selector` is `iifname` or `oifname`.
    fn outside(&self, selector: &str) -> String {
        let own = self.bridges.iter().map(String::as_str).chain(["mpw*", "lo"]);
        let tests: Vec<String> = own.map(|name| format!(r#"{selector} != "{name}""#)).collect();
        tests.join(" ")
    }
}

/// The protected addresses, as sorted ranges that do not overlap.
///
/// The cluster's `ranges` may contain `networks` of machines, such as the node's LAN. These stay usable, or the node
/// would be cut off. But ranges that are `in_use`, such as a node's pod CIDR, always stay protected.
pub(super) fn protected_ranges(ranges: &[Cidr], networks: &[Cidr], in_use: &[Cidr]) -> Vec<Cidr> {
    let mut protected = in_use.to_vec();
    for range in ranges {
        let inside: Vec<Cidr> = networks.iter().copied().filter(|network| covers(*range, *network)).collect();
        protected.extend(subtract(*range, &inside));
    }

    let protected = protected.iter().map(|range| Ipv4Net::new_assert(range.base, range.prefix)).collect();
    Ipv4Net::aggregate(&protected).iter().map(|range| Cidr::around(range.addr(), range.prefix_len())).collect()
}

fn covers(outer: Cidr, inner: Cidr) -> bool {
    outer.prefix <= inner.prefix && outer.contains(inner.base)
}

/// The parts of `range` that are in none of the `holes`.
fn subtract(range: Cidr, holes: &[Cidr]) -> Vec<Cidr> {
    let holes: Vec<Cidr> = holes.iter().copied().filter(|hole| hole.overlaps(range)).collect();
    if holes.is_empty() {
        return vec![range];
    }
    if holes.iter().any(|hole| covers(*hole, range)) {
        return Vec::new();
    }

    let halves = [range.base, range.last()].map(|ip| Cidr::around(ip, range.prefix + 1));
    halves.into_iter().flat_map(|half| subtract(half, &holes)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(text: &str) -> Vec<Cidr> {
        text.split_whitespace().map(|word| word.parse().expect("a range")).collect()
    }

    #[test]
    fn a_network_inside_the_ranges_stays_open_except_for_the_pods_of_nodes() {
        for (networks, in_use, want) in [
            ("192.168.1.0/24", "10.42.1.0/24", "10.42.0.0/15"),
            ("10.0.0.0/8 0.0.0.0/0", "10.42.1.0/24", "10.42.0.0/15"),
            ("10.43.64.0/18", "", "10.42.0.0/16 10.43.0.0/18 10.43.128.0/17"),
            ("10.42.0.0/16", "10.42.1.0/24", "10.42.1.0/24 10.43.0.0/16"),
            ("10.42.1.7/32", "10.42.1.0/24", "10.42.0.0/15"),
            ("", "10.7.0.0/24", "10.7.0.0/24 10.42.0.0/15"),
        ] {
            let found = protected_ranges(&ranges("10.42.0.0/16 10.43.0.0/16"), &ranges(networks), &ranges(in_use));
            assert_eq!(found, ranges(want), "{networks} with {in_use}");
        }
    }
}
