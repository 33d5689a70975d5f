//! Extracts what NetworkPolicies say about IPv6. Pods only open IPv6 connections, and only to the outside, so all that
//! matters are the IPv6 ranges of egress rules. `ipv6/rules.rs` puts the result into the node's IPv6 table.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use minipod_proto::cidr::{self, IpNet};
use minipod_proto::v1::SelectingPolicy;
use minipod_proto::v1::selecting_policy::Rule;

use super::matches;
use super::table::Selected;
use crate::firewall::{nft_address, set_of};

/// The restrictions on the IPv6 connections of a node's pods. A pod is identified by its IPv4 address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ipv6Policies {
    /// The pods that may open only the connections of `allowances`.
    pub(crate) isolated: BTreeSet<Ipv4Addr>,
    pub(crate) allowances: Vec<Allowance>,
}

/// What one policy allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Allowance {
    pub(crate) pods: BTreeSet<Ipv4Addr>,
    /// Alternative nftables matches for the address and the port.
    pub(crate) destinations: Vec<String>,
}

impl Ipv6Policies {
    /// Adds a policy's egress rules for these pods.
    pub(super) fn allow(&mut self, policy: &SelectingPolicy, pods: &[Selected]) {
        if !policy.isolates_egress || pods.is_empty() {
            return;
        }

        let destinations: Vec<String> = policy.egress.iter().flat_map(destinations).collect();
        if !destinations.is_empty() {
            self.allowances.push(Allowance { pods: pods.iter().map(|pod| pod.address).collect(), destinations });
        }
    }
}

/// A named port belongs to a pod, so it matches nothing here.
fn destinations(rule: &Rule) -> Vec<String> {
    let mut addresses = Vec::new();
    let mut without_exceptions = Vec::new();
    for block in &rule.blocks {
        let Some(range) = ranges([&block.cidr]) else { continue };
        match ranges(&block.except) {
            Some(except) => addresses.push(format!("ip6 daddr {range} ip6 daddr != {except}")),
            None => without_exceptions.push(&block.cidr),
        }
    }
    addresses.extend(ranges(without_exceptions).map(|all| format!("ip6 daddr {all}")));

    if addresses.is_empty() || rule.ports.is_empty() {
        return addresses;
    }
    let ports = matches::ports(&rule.ports);
    addresses.iter().flat_map(|address| ports.iter().map(move |port| format!("{address} {port}"))).collect()
}

/// The IPv6 ranges among `texts` as an nftables set, which must not have overlapping elements. Each is parsed and
/// printed again, so that no user-supplied string reaches nft.
fn ranges<'a>(texts: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let mut ranges = Vec::new();
    for text in texts {
        if let Some(IpNet::V6(range)) = cidr::parse_range_or_address(text) {
            ranges.push(range.trunc());
        }
    }

    // A range sorts before those that it contains.
    ranges.sort_unstable();
    ranges.dedup_by(|next, previous| previous.contains(&*next));
    set_of(ranges.iter().map(|range| format!("{}/{}", nft_address(range.addr()), range.prefix_len())))
}
