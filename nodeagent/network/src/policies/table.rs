//! Generates the nftables table that enforces NetworkPolicies, and the commands that change it. The table sees the
//! first packet of each connection that the node forwards from or to one of its pods, after a Service has chosen the
//! backend. Connections between a pod and its own node always pass.
//!
//! Each direction has a base chain, so `accept` ends the evaluation of that direction only. The base chain jumps to the
//! chains of the pod's policies. These test the peers of each rule, and jump to a chain with the rule's ports. So the
//! table has each peer and each port once. A group of peers is a named set, whose elements change one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::slice;
use std::sync::Arc;

use minipod_proto::policies::{Member, Members, NamedPort, PolicySet};
use minipod_proto::v1::pod_policy::Permit;
use minipod_proto::v1::selecting_policy::{Port, Rule};
use minipod_proto::v1::{PodPolicy, SelectingPolicy};
use sha2::{Digest as _, Sha256};

use super::Isolation;
use super::matches::{self, PORT_FIELDS};
use crate::Cidr;
use crate::firewall::{self, set_of};

/// The prefix of the sets that have ports. The other sets have addresses.
const PORT_SET: &str = "ports_";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Egress,
    Ingress,
}

impl Direction {
    const BOTH: [Self; 2] = [Self::Egress, Self::Ingress];

    fn chain(self) -> &'static str {
        if self == Self::Ingress { "to_pods" } else { "from_pods" }
    }

    /// The packet field that holds the selected pod's address.
    fn own(self) -> &'static str {
        if self == Self::Ingress { "daddr" } else { "saddr" }
    }

    fn peer(self) -> &'static str {
        if self == Self::Ingress { "saddr" } else { "daddr" }
    }
}

/// A pod that a policy selects.
pub(super) struct Selected<'a> {
    pub address: Ipv4Addr,
    pub ports: &'a [NamedPort],
}

/// The contents of a base chain.
#[derive(Debug, Default, PartialEq, Eq)]
struct Base {
    isolated: BTreeSet<Ipv4Addr>,
    jumps: Vec<String>,
}

/// The contents of the table.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// By direction.
    bases: [Base; 2],
    /// The rules of the other chains, by name.
    chains: BTreeMap<String, Vec<String>>,
    sets: BTreeMap<String, Members>,
}

impl Table {
    /// Whether no pod is isolated. The kernel has no table then.
    pub fn is_empty(&self) -> bool {
        self.bases.iter().all(|base| base.isolated.is_empty())
    }

    pub fn isolated(&self, direction: Direction) -> &BTreeSet<Ipv4Addr> {
        &self.bases[direction as usize].isolated
    }

    pub fn has_peer(&self, address: Ipv4Addr) -> bool {
        self.sets.values().any(|members| members.range(Member::between(address, address)).next().is_some())
    }

    /// Drops the connections of a pod that no rule allows.
    pub fn isolate(&mut self, address: Ipv4Addr, isolation: Isolation) {
        self.bases[Direction::Ingress as usize].isolated.extend(isolation.ingress.then_some(address));
        self.bases[Direction::Egress as usize].isolated.extend(isolation.egress.then_some(address));
    }

    /// Adds a policy's rules of one direction for these pods.
    pub fn allow(&mut self, direction: Direction, policy: &SelectingPolicy, pods: &[Selected], set: &PolicySet) {
        let rules = match direction {
            Direction::Ingress if policy.isolates_ingress && !pods.is_empty() => &policy.ingress,
            Direction::Egress if policy.isolates_egress && !pods.is_empty() => &policy.egress,
            _ => return,
        };

        let name = chain_name(direction, &policy.key);
        let mut lines = Vec::new();
        for (index, rule) in rules.iter().enumerate() {
            let verdict = if rule.ports.is_empty() {
                "accept".to_owned()
            } else {
                let mut ports = matches::ports(&rule.ports);
                ports.extend(match direction {
                    Direction::Ingress => own_ports(rule, pods),
                    Direction::Egress => {
                        self.group(PORT_SET, rule.port_group, set).map(|it| format!("{PORT_FIELDS} {it}"))
                    }
                });
                self.chains.insert(format!("{name}_{index}"), ports.into_iter().map(|it| it + " accept").collect());
                format!("jump {name}_{index}")
            };

            let blocks = rule.blocks.iter().flat_map(|it| matches::without(slice::from_ref(&it.cidr), &it.except));
            let blocks = matches::addresses(direction.peer(), blocks.collect());
            let group = self.group("peers_", rule.peer_group, set).map(|it| format!("ip {} {it}", direction.peer()));
            lines.extend(blocks.into_iter().chain(group).map(|peers| format!("{peers} {verdict}")));
        }

        self.add_policy(direction, name, pods.iter().map(|pod| pod.address).collect(), lines);
    }

    /// Adds a policy from an API server of version 0.1.1, for those of its pods that are in `range`.
    pub fn add_resolved(&mut self, policy: &PodPolicy, range: Cidr) {
        let pods = policy.pods.iter().filter_map(|text| text.parse().ok());
        let pods: BTreeSet<Ipv4Addr> = pods.filter(|address| range.contains(*address)).collect();
        for direction in Direction::BOTH {
            let permits = match direction {
                Direction::Ingress if policy.isolates_ingress && !pods.is_empty() => &policy.ingress,
                Direction::Egress if policy.isolates_egress && !pods.is_empty() => &policy.egress,
                _ => continue,
            };
            self.bases[direction as usize].isolated.extend(&pods);
            let lines = permits.iter().filter_map(|permit| permit_rule(permit, direction)).collect();
            self.add_policy(direction, chain_name(direction, &policy.key), pods.clone(), lines);
        }
    }

    fn add_policy(&mut self, direction: Direction, chain: String, pods: BTreeSet<Ipv4Addr>, lines: Vec<String>) {
        if let Some(pods) = set_of(pods).filter(|_| !lines.is_empty()) {
            self.bases[direction as usize].jumps.push(format!("ip {} {pods} jump {chain}", direction.own()));
            self.chains.insert(chain, lines);
        }
    }

    /// Adds the set for a peer group, and returns the reference to use in a rule. The id 0 means no group.
    fn group(&mut self, prefix: &str, id: u64, set: &PolicySet) -> Option<String> {
        if id == 0 {
            return None;
        }
        self.sets.insert(format!("{prefix}{id}"), set.members(id));
        Some(format!("@{prefix}{id}"))
    }

    /// The nft commands that turn the table `old` into this one.
    pub fn changes_since(&self, old: &Table, name: &str, bridge: &str) -> String {
        if self.is_empty() {
            return if old.is_empty() { String::new() } else { firewall::delete_table(name) };
        }

        let mut out = String::new();
        if old.is_empty() {
            let _ = writeln!(out, "add table ip {name}");
            for direction in Direction::BOTH {
                let hook = format!("type filter hook forward priority {}; policy accept;", direction as u8);
                let _ = writeln!(out, "add chain ip {name} {} {{ {hook} }}", direction.chain());
            }
        }

        self.change_sets(old, name, &mut out);
        for chain in self.chains.keys().filter(|chain| !old.chains.contains_key(*chain)) {
            let _ = writeln!(out, "add chain ip {name} {chain}");
        }

        let mut fill = |chain: &str, lines: &[String]| {
            let _ = writeln!(out, "flush chain ip {name} {chain}");
            for line in lines {
                let _ = writeln!(out, "add rule ip {name} {chain} {line}");
            }
        };
        for (chain, lines) in self.chains.iter().filter(|(chain, lines)| old.chains.get(*chain) != Some(lines)) {
            fill(chain, lines);
        }

        for direction in Direction::BOTH {
            let base = &self.bases[direction as usize];
            if *base != old.bases[direction as usize] {
                fill(direction.chain(), &base.rules(direction, bridge));
            }
        }

        // The kernel deletes only a chain or a set that no rule refers to.
        let removed: Vec<&String> = old.chains.keys().filter(|chain| !self.chains.contains_key(*chain)).collect();
        for chain in &removed {
            fill(chain, &[]);
        }
        for chain in removed {
            let _ = writeln!(out, "delete chain ip {name} {chain}");
        }
        for set in old.sets.keys().filter(|set| !self.sets.contains_key(*set)) {
            let _ = writeln!(out, "delete set ip {name} {set}");
        }

        out
    }

    fn change_sets(&self, old: &Table, name: &str, out: &mut String) {
        for (set, members) in &self.sets {
            let before = old.sets.get(set).cloned().unwrap_or_else(|| {
                let fields = if set.starts_with(PORT_SET) { " . inet_proto . inet_service" } else { "" };
                let _ = writeln!(out, "add set ip {name} {set} {{ type ipv4_addr{fields}; }}");
                Members::default()
            });
            if Arc::ptr_eq(&before, members) {
                continue;
            }

            for (verb, changed) in [("delete", before.difference(members)), ("add", members.difference(&before))] {
                if let Some(elements) = set_of(changed.copied().map(matches::element)) {
                    let _ = writeln!(out, "{verb} element ip {name} {set} {elements}");
                }
            }
        }
    }
}

impl Base {
    fn rules(&self, direction: Direction, bridge: &str) -> Vec<String> {
        let Some(isolated) = set_of(&self.isolated) else { return Vec::new() };
        let mut rules = vec!["ct state established,related accept".to_owned()];
        // As in Kubernetes, a pod always reaches itself, also through a Service.
        let pairs = set_of(self.isolated.iter().map(|address| format!("{address} . {address}")));
        rules.extend(pairs.map(|pairs| format!("iifname \"{bridge}\" ip saddr . ip daddr {pairs} accept")));
        rules.extend(self.jumps.iter().cloned());
        rules.push(format!("ip {} {isolated} drop", direction.own()));
        rules
    }
}

/// The name is stable when other policies change, and contains no user-supplied string.
fn chain_name(direction: Direction, key: &str) -> String {
    let digest = Sha256::digest(key).first_chunk().copied().map_or(0, u128::from_be_bytes);
    format!("{}_{digest:032x}", direction.chain())
}

/// The match for the rule's named ports, as these pods define them.
fn own_ports(rule: &Rule, pods: &[Selected]) -> Option<String> {
    let mut members = BTreeSet::new();
    for pod in pods {
        members.extend(pod.ports.iter().filter_map(|port| port.wanted_by(&rule.ports, pod.address)).map(Member::pack));
    }
    Some(format!("{PORT_FIELDS} {}", set_of(members.into_iter().map(matches::element))?))
}

/// `None` if the permit (a rule already resolved to addresses and ports) matches no IPv4 connection.
fn permit_rule(permit: &Permit, direction: Direction) -> Option<String> {
    let mut words = vec![matches::addresses(direction.peer(), matches::without(&permit.peers, &permit.except))?];
    if !permit.receivers.is_empty() {
        words.push(matches::addresses("daddr", matches::without(&permit.receivers, &[]))?);
    }

    if !permit.protocol.is_empty() {
        let protocol = permit.protocol.clone();
        let port = Port { protocol, first: permit.first_port, last: permit.last_port, name: String::new() };
        words.push(matches::ports(&[port]).pop()?);
    }
    Some(words.join(" ") + " accept")
}
