//! Generates the nftables table that enforces NetworkPolicies, and the commands that change it. The table sees the
//! first packet of each connection that the node forwards from or to one of its pods, after a Service has chosen the
//! backend. Connections between a pod and its own node pass, except from a Compose pod without external connectivity,
//! and to a pod in the trial of an update.
//!
//! Each direction has a base chain, so `accept` ends the evaluation of that direction only. The base chain jumps to the
//! list of policies, and from there to the chains of the pod's policies. These test the peers of each rule, and jump to
//! a chain with the rule's ports. So the table has each peer and each port once.
//!
//! No rule contains the address of a pod. Addresses are in named sets, so a pod changes only their elements.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::slice;
use std::sync::Arc;

use minipod_proto::policies::{Member, Members, NamedPort, PolicySet};
use minipod_proto::v1::SelectingPolicy;
use minipod_proto::v1::selecting_policy::Rule;
use sha2::{Digest as _, Sha256};

use super::Isolation;
use super::matches::{self, PORT_FIELDS};
use super::transaction::{Contents, SetKind, Transaction};
use crate::sleep::{PROBE_MARK, PROBE_MASK};
use crate::{DNS_PORT, firewall};

/// The chains that are attached to hooks.
pub(super) const BASE_CHAINS: [&str; 4] = [Direction::Egress.chain(), Direction::Ingress.chain(), TO_NODE, FROM_NODE];
/// The base chain with the one rule for the pods in the set [`CONFINED`], which may not connect to their own node.
const TO_NODE: &str = "to_node";
const CONFINED: &str = "confined";
/// The base chain with the one rule for the pods in the set [`CLOSED`], which only the node's probes may reach.
const FROM_NODE: &str = "from_node";
const CLOSED: &str = "closed";
const RULES_PER_BASE_CHAIN: usize = 4;
/// The rules of [`TO_NODE`] and [`FROM_NODE`].
const NODE_RULES: usize = 2;
/// The set that matches the packets of an isolated pod to itself.
const TO_ITSELF: &str = "to_itself";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Egress,
    Ingress,
}

impl Direction {
    const BOTH: [Self; 2] = [Self::Egress, Self::Ingress];

    const fn chain(self) -> &'static str {
        match self {
            Self::Egress => "from_pods",
            Self::Ingress => "to_pods",
        }
    }

    /// The chain with one jump for each policy.
    fn policy_list(self) -> String {
        format!("{}_policies", self.chain())
    }

    /// The set of the pods that are isolated in this direction.
    fn isolated_set(self) -> String {
        format!("{}_isolated", self.chain())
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

/// A named set.
#[derive(Debug)]
struct Set {
    kind: SetKind,
    members: Members,
    /// Whether the members are peers of a policy that selects a pod of this node.
    has_peers: bool,
}

/// The contents of the table.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// The rules of all chains except the base chains, by name.
    chains: BTreeMap<String, Vec<String>>,
    sets: BTreeMap<String, Set>,
}

impl Table {
    /// Whether there is neither an isolated pod nor a policy. The kernel has no table then.
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    pub fn isolated(&self, direction: Direction) -> Members {
        self.sets.get(&direction.isolated_set()).map(|set| Arc::clone(&set.members)).unwrap_or_default()
    }

    pub fn contents(&self) -> Contents<'_> {
        let base_rules = if self.is_empty() { 0 } else { Direction::BOTH.len() * RULES_PER_BASE_CHAIN + NODE_RULES };
        Contents {
            rule_count: base_rules + self.chains.values().map(Vec::len).sum::<usize>(),
            sets: self.sets.iter().map(|(name, set)| (name.as_str(), set.kind, &*set.members)).collect(),
        }
    }

    /// Whether a rule may have allowed a connection between this address and a pod of this node. Policies without pods
    /// do not count: the next pod that they select starts without connections.
    pub fn has_peer(&self, address: Ipv4Addr) -> bool {
        let mut groups = self.sets.values().filter(|set| set.has_peers);
        groups.any(|set| set.members.range(Member::between(address, address)).next().is_some())
    }

    /// Drops the connections of a pod that no rule allows.
    pub fn isolate(&mut self, address: Ipv4Addr, isolation: Isolation) {
        for (direction, is_isolated) in [(Direction::Egress, isolation.egress), (Direction::Ingress, isolation.ingress)]
        {
            if is_isolated {
                self.add_base();
                self.extend_set(&direction.isolated_set(), SetKind::Address, [Member::at(address)]);
                self.extend_set(TO_ITSELF, SetKind::AddressPair, [Member::at(address)]);
            }
        }
    }

    /// Drops a pod's connections to its own node, except those to the DNS server.
    pub fn confine(&mut self, address: Ipv4Addr) {
        self.add_base();
        self.extend_set(CONFINED, SetKind::Address, [Member::at(address)]);
    }

    /// Adds the chains and sets that the base chains refer to.
    fn add_base(&mut self) {
        if !self.is_empty() {
            return;
        }

        self.extend_set(TO_ITSELF, SetKind::AddressPair, []);
        self.extend_set(CONFINED, SetKind::Address, []);
        self.extend_set(CLOSED, SetKind::Address, []);
        for direction in Direction::BOTH {
            self.extend_set(&direction.isolated_set(), SetKind::Address, []);
            self.chains.insert(direction.policy_list(), Vec::new());
        }
    }

    /// Adds pods of this node to a set, and creates the set if it is missing.
    fn extend_set(&mut self, name: &str, kind: SetKind, members: impl IntoIterator<Item = Member>) {
        let empty = || Set { kind, members: Members::default(), has_peers: false };
        let set = self.sets.entry(name.to_owned()).or_insert_with(empty);
        Arc::make_mut(&mut set.members).extend(members.into_iter().map(Member::pack));
    }

    /// Adds a policy's rules of one direction for these pods. The rules are the same for any pods, and for none.
    pub fn allow(&mut self, direction: Direction, policy: &SelectingPolicy, pods: &[Selected], set: &PolicySet) {
        let rules = match direction {
            Direction::Ingress if policy.isolates_ingress => &policy.ingress,
            Direction::Egress if policy.isolates_egress => &policy.egress,
            _ => return,
        };

        self.add_base();
        let name = chain_name(direction, &policy.key);
        let mut lines = Vec::new();
        for (index, rule) in rules.iter().enumerate() {
            let verdict = if rule.ports.is_empty() {
                "accept".to_owned()
            } else {
                let mut ports = matches::ports(&rule.ports);
                let named_ports = match direction {
                    Direction::Ingress => self.own_ports(&format!("{name}_{index}_ports"), rule, pods),
                    Direction::Egress => self.group(SetKind::Port, rule.port_group, pods, set),
                };
                ports.extend(named_ports.map(|set| format!("{PORT_FIELDS} {set}")));
                self.chains.insert(format!("{name}_{index}"), ports.into_iter().map(|it| it + " accept").collect());
                format!("jump {name}_{index}")
            };

            let blocks = rule.blocks.iter().flat_map(|it| matches::without(slice::from_ref(&it.cidr), &it.except));
            let blocks = matches::addresses(direction.peer(), blocks.collect());
            let group = self
                .group(SetKind::Address, rule.peer_group, pods, set)
                .map(|set| format!("ip {} {set}", direction.peer()));
            lines.extend(blocks.into_iter().chain(group).map(|peers| format!("{peers} {verdict}")));
        }

        self.add_policy(direction, name, pods.iter().map(|pod| pod.address), lines);
    }

    /// Adds the policy of an update's trial, which drops the connections from all but its peers. It comes before the
    /// other policies, and leaves the peers' connections to them.
    pub fn close(&mut self, policy: &SelectingPolicy, pods: &[Selected], set: &PolicySet) {
        self.add_base();
        self.extend_set(CLOSED, SetKind::Address, pods.iter().map(|pod| Member::at(pod.address)));

        let mut lines = Vec::new();
        for rule in &policy.ingress {
            let peers = self.group(SetKind::Address, rule.peer_group, pods, set);
            lines.extend(peers.map(|peers| format!("ip saddr {peers} return")));
        }
        lines.push("drop".to_owned());

        let direction = Direction::Ingress;
        self.add_policy(direction, chain_name(direction, &policy.key), pods.iter().map(|pod| pod.address), lines);
        self.chains.entry(direction.policy_list()).or_default().rotate_right(1);
    }

    fn add_policy(
        &mut self,
        direction: Direction,
        chain: String,
        pods: impl Iterator<Item = Ipv4Addr>,
        lines: Vec<String>,
    ) {
        if lines.is_empty() {
            return;
        }

        let set = format!("{chain}_pods");
        self.extend_set(&set, SetKind::Address, pods.map(Member::at));

        let jump = format!("ip {} @{set} jump {chain}", direction.own());
        self.chains.entry(direction.policy_list()).or_default().push(jump);
        self.chains.insert(chain, lines);
    }

    /// Adds the set for a peer group, and returns the reference to use in a rule. The id 0 means no group.
    fn group(&mut self, kind: SetKind, id: u64, pods: &[Selected], set: &PolicySet) -> Option<String> {
        if id == 0 {
            return None;
        }

        let name = if kind == SetKind::Port { format!("ports_{id}") } else { format!("peers_{id}") };
        let reference = format!("@{name}");
        let group = self.sets.entry(name).or_insert_with(|| Set { kind, members: set.members(id), has_peers: false });
        group.has_peers |= !pods.is_empty();
        Some(reference)
    }

    /// Adds the set for a rule's named ports, as these pods define them, and returns the reference to use in a rule.
    fn own_ports(&mut self, name: &str, rule: &Rule, pods: &[Selected]) -> Option<String> {
        if rule.ports.iter().all(|port| port.name.is_empty()) {
            return None;
        }

        let mut members = Vec::new();
        for pod in pods {
            members.extend(pod.ports.iter().filter_map(|port| port.wanted_by(&rule.ports, pod.address)));
        }
        self.extend_set(name, SetKind::Port, members);
        Some(format!("@{name}"))
    }

    /// Adds the changes that turn the table `old` into this one. If `old` is empty, they replace any table that the
    /// kernel has.
    pub fn add_changes(&self, old: &Table, name: &str, bridge: &str, out: &mut Transaction) {
        if self.is_empty() {
            if !old.is_empty() {
                out.commands += &firewall::delete_table(name);
            }
            return;
        }

        if old.is_empty() {
            out.commands += &firewall::delete_table(name);
            let _ = writeln!(out.commands, "add table ip {name}");
        }
        self.change_sets(old, name, out);
        self.change_chains(old, name, &mut out.commands);
        if old.is_empty() {
            for direction in Direction::BOTH {
                add_base_chain(direction, name, bridge, &mut out.commands);
            }
            add_node_chains(name, bridge, &mut out.commands);
        }

        // The kernel deletes only a set that no rule refers to.
        for set in old.sets.keys().filter(|set| !self.sets.contains_key(*set)) {
            let _ = writeln!(out.commands, "delete set ip {name} {set}");
        }
    }

    fn change_sets(&self, old: &Table, name: &str, out: &mut Transaction) {
        for (set_name, set) in &self.sets {
            match old.sets.get(set_name) {
                Some(before) if Arc::ptr_eq(&before.members, &set.members) => {}
                Some(before) => out.change_set(set_name, set.kind, &before.members, &set.members),
                None => {
                    let _ = writeln!(out.commands, "add set ip {name} {set_name} {{ type {}; }}", set.kind.type_name());
                    out.change_set(set_name, set.kind, &BTreeSet::new(), &set.members);
                }
            }
        }
    }

    fn change_chains(&self, old: &Table, name: &str, out: &mut String) {
        for chain in self.chains.keys().filter(|chain| !old.chains.contains_key(*chain)) {
            let _ = writeln!(out, "add chain ip {name} {chain}");
        }

        for (chain, lines) in &self.chains {
            // Appending is faster than refilling: after deleting a rule, nft waits for an RCU grace period.
            let appended = lines.strip_prefix(old.chains.get(chain).map_or(&[][..], Vec::as_slice));
            if appended.is_none() {
                let _ = writeln!(out, "flush chain ip {name} {chain}");
            }
            for line in appended.unwrap_or(lines) {
                let _ = writeln!(out, "add rule ip {name} {chain} {line}");
            }
        }

        // The kernel deletes only a chain that no rule refers to.
        for verb in ["flush", "delete"] {
            for chain in old.chains.keys().filter(|chain| !self.chains.contains_key(*chain)) {
                let _ = writeln!(out, "{verb} chain ip {name} {chain}");
            }
        }
    }
}

fn add_node_chains(name: &str, bridge: &str, out: &mut String) {
    let _ = writeln!(out, "add chain ip {name} {TO_NODE} {{ type filter hook input priority 0; policy accept; }}");
    let _ = writeln!(
        out,
        "add rule ip {name} {TO_NODE} iifname \"{bridge}\" ip saddr @{CONFINED} ct state new th dport != {DNS_PORT} drop"
    );

    let _ = writeln!(out, "add chain ip {name} {FROM_NODE} {{ type filter hook output priority 0; policy accept; }}");
    let _ = writeln!(
        out,
        "add rule ip {name} {FROM_NODE} ip daddr @{CLOSED} ct state new meta mark & {PROBE_MASK} != {PROBE_MARK} drop"
    );
}

/// A base chain never changes. As in Kubernetes, a pod always reaches itself, also through a Service.
fn add_base_chain(direction: Direction, name: &str, bridge: &str, out: &mut String) {
    let chain = direction.chain();
    let hook = format!("type filter hook forward priority {}; policy accept;", direction as u8);
    let _ = writeln!(out, "add chain ip {name} {chain} {{ {hook} }}");

    let rules: [String; RULES_PER_BASE_CHAIN] = [
        "ct state established,related accept".to_owned(),
        format!("iifname \"{bridge}\" ip saddr . ip daddr @{TO_ITSELF} accept"),
        format!("jump {}", direction.policy_list()),
        format!("ip {} @{} drop", direction.own(), direction.isolated_set()),
    ];
    for rule in rules {
        let _ = writeln!(out, "add rule ip {name} {chain} {rule}");
    }
}

/// The name is stable when other policies change, and contains no user-supplied string.
fn chain_name(direction: Direction, key: &str) -> String {
    let digest = Sha256::digest(key).first_chunk().copied().map_or(0, u128::from_be_bytes);
    format!("{}_{digest:032x}", direction.chain())
}
