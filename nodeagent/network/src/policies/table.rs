//! Writes the table of NetworkPolicies. It judges the first packet of each connection that the node forwards from or to
//! one of its pods, after a Service has chosen the backend. Connections between a pod and its own node always pass.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use minipod_proto::v1::{PodPolicy, pod_policy::Permit};

use crate::{Cidr, Protocol, firewall};

/// The commands for nft that replace the table. Without policies for this node's pods they only delete it.
pub(super) fn table<'a>(bridge: &str, range: Cidr, policies: impl Iterator<Item = &'a PodPolicy>) -> String {
    let is_here = |ip: &&String| ip.parse().is_ok_and(|ip| range.contains(ip));
    let with_pods = |policy: &'a PodPolicy| (policy, policy.pods.iter().filter(is_here).cloned().collect::<Vec<_>>());
    let policies: Vec<_> = policies.map(with_pods).filter(|(_, pods)| !pods.is_empty()).collect();
    let (mut jumps, mut chains) = (String::new(), String::new());
    for (chain, own, other) in [("to_pods", "daddr", "saddr"), ("from_pods", "saddr", "daddr")] {
        let (mut isolated, mut rules) = (Vec::new(), String::new());
        for (policy, pods) in &policies {
            let (isolates, permits) = match chain {
                "to_pods" => (policy.isolates_ingress, &policy.ingress),
                _ => (policy.isolates_egress, &policy.egress),
            };
            let Some(selected) = set(pods).filter(|_| isolates) else { continue };
            isolated.extend(pods.iter().cloned());
            for conditions in permits.iter().filter_map(|permit| conditions(permit, other)) {
                let _ = writeln!(rules, "        ip {own} {selected} {conditions} return");
            }
        }
        if let Some(isolated) = set(&isolated) {
            let _ = writeln!(jumps, "        ip {own} {isolated} jump {chain}");
            let _ = writeln!(chains, "    chain {chain} {{\n{rules}        drop\n    }}");
        }
    }
    let name = firewall::table_name(bridge) + firewall::POLICIES;
    let mut commands = firewall::delete_table(&name);
    if !jumps.is_empty() {
        let _ = write!(
            commands,
            "table ip {name} {{\n{chains}    chain forward {{\n        type filter hook forward priority filter; policy accept;\n        \
             ct state established,related accept\n{jumps}    }}\n}}\n"
        );
    }
    commands
}

/// The matches of a rule for a permit; `None` if no IPv4 connection meets it. `peer` is the field with the other side.
fn conditions(permit: &Permit, peer: &str) -> Option<String> {
    let mut words = vec![format!("ip {peer} {}", set(&permit.peers)?)];
    words.extend(set(&permit.except).map(|except| format!("ip {peer} != {except}")));
    words.extend(set(&permit.receivers).map(|receivers| format!("ip daddr {receivers}")));
    if !permit.protocol.is_empty() {
        let [first, last] = [permit.first_port, permit.last_port].map(u16::try_from);
        words.push(format!("{} dport {}-{}", Protocol::parse(&permit.protocol)?.name(), first.ok()?, last.ok()?));
    }
    Some(words.join(" "))
}

/// The IPv4 addresses and ranges among these texts as a set for nft; `None` if there is none. All are parsed and printed
/// again, so that no text of a user reaches nft.
fn set(texts: &[String]) -> Option<String> {
    let range = |text: &String| {
        let (address, bits) = text.split_once('/').unwrap_or((text, "32"));
        Some(Cidr::around(address.parse::<Ipv4Addr>().ok()?, bits.parse().ok().filter(|bits| *bits <= 32)?))
    };
    let mut ranges: Vec<Cidr> = texts.iter().filter_map(range).collect::<BTreeSet<_>>().into_iter().collect();
    // nft refuses a range within another one.
    ranges.dedup_by(|next, kept| kept.contains(next.base));
    let shown: Vec<String> =
        ranges.iter().map(|it| if it.prefix == 32 { it.base.to_string() } else { it.to_string() }).collect();
    (!shown.is_empty()).then(|| format!("{{ {} }}", shown.join(", ")))
}
