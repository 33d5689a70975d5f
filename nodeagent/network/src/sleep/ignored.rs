//! Generates the nftables rules for *ignored traffic*: packets that neither wake a sleeping (paused while idle) pod nor
//! keep it awake. A node has these rules only if one of its pods ignores traffic.
//!
//! Each pod has two chains with the same matches. One excludes the packets from activity tracking. The other rejects
//! them while the pod is frozen, because the kernel would accept a connection that no process serves.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;

use super::probes::{PROBE_MARK, PROBE_MASK};
use crate::firewall::set_of;

/// The traffic that does not count as activity of one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IgnoreRules {
    /// Ports of the pod.
    pub ports: BTreeSet<u16>,
    /// Client addresses. They never match a gateway (a node's built-in ingress proxy), because it connects on behalf of
    /// all its clients.
    pub clients: Vec<RangeInclusive<Ipv4Addr>>,
    /// The source ports that gateways use for requests that do not count as activity.
    pub gateway_ports: RangeInclusive<u16>,
}

/// The ignored traffic of all pods on the node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IgnoredTraffic {
    /// By the pod's address.
    pub pods: BTreeMap<Ipv4Addr, IgnoreRules>,
    /// The addresses of the cluster's gateways.
    pub gateways: BTreeSet<Ipv4Addr>,
}

impl IgnoredTraffic {
    /// Whether the rules ignore a TCP connection.
    #[must_use]
    pub fn has(&self, from: SocketAddrV4, to: SocketAddrV4) -> bool {
        match self.pods.get(to.ip()) {
            None => false,
            Some(pod) if pod.ports.contains(&to.port()) => true,
            Some(pod) if self.gateways.contains(from.ip()) => pod.gateway_ports.contains(&from.port()),
            Some(pod) => pod.clients.iter().any(|range| range.contains(from.ip())),
        }
    }

    /// The commands that replace the rules of `old`. The base chains stay, because the kernel drops all queued packets
    /// when one is deleted. They come after those of the NetworkPolicies.
    ///
    /// Chain `refuse`: acknowledgements pass, so that an in-flight response can finish before the freeze.
    pub(super) fn commands(&self, old: &IgnoredTraffic, table: &str) -> String {
        let mut text = format!(
            "table ip {table} {{
    set gateways {{ type ipv4_addr; }}
    chain refuse {{
    }}
    chain refuse_forward {{ type filter hook forward priority 10; policy accept; }}
    chain refuse_output {{ type filter hook output priority 10; policy accept; }}
}}
"
        );
        let mut command = |verb: &str, rest: &str| {
            let _ = writeln!(text, "{verb} ip {table} {rest}");
        };
        command("flush set", "gateways");
        for chain in ["skip", "refuse", "refuse_forward", "refuse_output"] {
            command("flush chain", chain);
        }

        // The chains of removed pods stay empty, and are reused for later pods.
        for number in 0..old.pods.len() {
            command("flush chain", &format!("skip_{number}"));
            command("flush chain", &format!("refuse_{number}"));
        }
        if self.pods.is_empty() {
            return text;
        }
        if let Some(gateways) = set_of(&self.gateways) {
            command("add element", &format!("gateways {gateways}"));
        }

        command("add rule", "refuse meta l4proto != tcp reject");
        command("add rule", "refuse tcp flags & (syn | psh) != 0 reject with tcp reset");
        for (number, pod) in self.pods.values().enumerate() {
            for (chain, verdict) in [("skip", "accept"), ("refuse", "goto refuse")] {
                command("add chain", &format!("{chain}_{number}"));
                for condition in pod.conditions() {
                    command("add rule", &format!("{chain}_{number} {condition} {verdict}"));
                }
            }
        }

        let choose = |chain: &str| {
            let jumps = self.pods.keys().enumerate().map(|(number, pod)| format!("{pod} : jump {chain}_{number}"));
            format!("ct direction original ip daddr vmap {}", set_of(jumps).unwrap_or_default())
        };
        command("add rule", &format!("skip {}", choose("skip")));

        let refuse = format!("ip daddr @frozen {}", choose("refuse"));
        command("add rule", &format!("refuse_forward {refuse}"));
        command("add rule", &format!("refuse_output meta mark & {PROBE_MASK} != {PROBE_MARK} {refuse}"));
        text
    }
}

impl IgnoreRules {
    fn conditions(&self) -> Vec<String> {
        let first = self.gateway_ports.start();
        let last = self.gateway_ports.end();
        let mut conditions = vec![format!("ip saddr @gateways tcp sport {first}-{last}")];
        conditions.extend(set_of(&self.ports).map(|it| format!("meta l4proto {{ tcp, udp, sctp }} th dport {it}")));
        let clients = self.clients.iter().map(|range| match (range.start(), range.end()) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        });
        conditions.extend(set_of(clients).map(|it| format!("ip saddr != @gateways ip saddr {it}")));
        conditions
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::sleep_ignore::Client;

    use super::*;

    #[test]
    fn a_range_of_clients_has_the_addresses_with_its_prefix() {
        for seed in 0..500 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let address = rng.u32(..);
            let bits = rng.u32(0..=32);
            let flipped = rng.u32(0..32);
            let client = Client::parse(&format!("{}/{bits}", Ipv4Addr::from_bits(address))).expect("a range");
            let other = Ipv4Addr::from_bits(address ^ (1 << (31 - flipped)));
            assert_eq!(client.addresses().expect("IPv4").contains(&other), flipped >= bits, "seed {seed}");
        }
    }
}
