//! Turns the nodes' reports about the node-to-node network into messages with the likely cause and fix. The *stage* is
//! how far WireGuard encryption is enabled: Off, Prepared, Sending or On.
//!
//! ```text
//! allowed_sources  who may connect to cluster IPs
//! ipv6             the pods' outgoing IPv6 connections
//! paths            relayed and broken paths between nodes
//! ports            the ports that are open on the machines
//! pod_traffic      firewalls that block pods
//! shared_addresses nodes that have the same address
//! status           the output of `network status`, and the line in `describe node`
//! ```

pub mod access_points;
pub(crate) mod address_json;
pub(crate) mod allowed_sources;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod ipv6;
mod paths;
mod pod_traffic;
pub mod ports;
pub mod publication;
mod shared_addresses;
pub(crate) mod status;
pub(crate) mod status_json;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use minipod_proto::Resource;
use minipod_proto::encryption::{NETWORK_UNAVAILABLE, is_absent};
use minipod_proto::v1::{EncryptionStage, Node};

/// Maximum number of node names listed in one message.
const MAX_NAMES: usize = 4;
/// Maximum number of messages in one output.
const MAX_LINES: usize = 10;

/// The severity of a [`NetworkFinding`], worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub(crate) enum Severity {
    /// Some pods cannot reach each other.
    Fault,
    /// The user should change something.
    Risk,
    /// The network works as well as it can.
    Note,
}

/// A message about the network. It includes text from nodes, which may contain control characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NetworkFinding {
    pub severity: Severity,
    /// Stable for as long as the cause lasts, even if the message comes to list different nodes.
    pub id: String,
    pub text: String,
}

impl NetworkFinding {
    fn new(severity: Severity, text: String) -> NetworkFinding {
        NetworkFinding { severity, id: text.clone(), text }
    }
}

/// The reports of a cluster's nodes. The default is empty, as for a user who may not list the nodes.
#[derive(Debug, Default)]
pub(crate) struct NetworkReports<'a> {
    /// The reachable nodes. Reports from other nodes, and paths to them, are ignored.
    present: BTreeMap<&'a str, &'a Node>,
    /// The total number of nodes.
    count: usize,
    /// The WireGuard public keys that more than one node uses.
    shared_keys: BTreeSet<&'a str>,
}

impl<'a> NetworkReports<'a> {
    /// `nodes` are all nodes of the cluster.
    pub fn new(nodes: impl IntoIterator<Item = &'a Node>) -> NetworkReports<'a> {
        let mut reports = NetworkReports::default();
        let mut keys = BTreeSet::new();
        for node in nodes {
            reports.count += 1;
            reports.shared_keys.extend(key_of(node).filter(|key| !keys.insert(*key)));
            if !is_absent(node) {
                reports.present.insert(node.name(), node);
            }
        }

        reports
    }

    /// The names of the reachable nodes that match a predicate.
    pub fn names(&self, test: impl Fn(&Node) -> bool) -> Vec<&'a str> {
        self.present.iter().filter(|(_, node)| test(node)).map(|(name, _)| *name).collect()
    }

    /// Everything that is unusual in the cluster, the worst first.
    pub fn findings(&self) -> Vec<NetworkFinding> {
        let mut findings = self.problems();
        findings.extend(self.stage());
        findings.extend(self.needs_of_encryption(&self.names(needs_encryption)));
        findings.extend(self.pod_traffic(None));
        findings.extend(self.unusual_paths());
        findings.extend(self.shared_addresses(None));
        findings.sort_by_key(|finding| finding.severity);
        findings
    }

    /// Everything that is unusual for one node, the worst first.
    pub fn findings_for(&self, node: &Node) -> Vec<NetworkFinding> {
        if is_absent(node) {
            return Vec::new();
        }

        let mut findings = NetworkReports::new([node]).problems();
        if needs_encryption(node) {
            findings.extend(self.needs_of_encryption(&[node.name()]));
        }

        findings.extend(self.pod_traffic(Some(node)));
        findings.extend(self.paths_of(node));
        findings.extend(self.shared_addresses(Some(node)));
        findings.sort_by_key(|finding| finding.severity);
        findings
    }

    /// The nodes that cannot reach the cluster's stage. Nodes with the same problem share a message.
    pub fn problems(&self) -> Vec<NetworkFinding> {
        let mut groups: BTreeMap<(Severity, &str), Vec<&str>> = BTreeMap::new();
        for (name, node) in &self.present {
            if let Some(problem) = node.network_problem() {
                // A node stays ready as long as the cluster sends unencrypted packets.
                let severity = if node.is_ready() { Severity::Risk } else { Severity::Fault };
                groups.entry((severity, problem)).or_default().push(name);
            }
        }

        let mut findings = Vec::new();
        for ((severity, problem), names) in groups {
            let text = format!("{} cannot encrypt: {problem}", listed(&names));
            findings.push(NetworkFinding { severity, id: problem.to_owned(), text });
        }
        findings
    }

    /// Infers the cluster's stage from the nodes' reports, so that permission to read nodes is enough.
    fn stage(&self) -> Option<NetworkFinding> {
        let in_stage = |stage| self.names(|node| node.network_problem().is_none() && node.encryption_stage() == stage);
        let between = [in_stage(EncryptionStage::Prepared), in_stage(EncryptionStage::Sending)].concat();
        if !between.is_empty() {
            let text = format!(
                "the change of the encryption is not finished on {}: if no command works on it, run `minictl network \
                 encrypt` or `minictl network decrypt`",
                listed(&between)
            );
            return Some(NetworkFinding::new(Severity::Risk, text));
        }

        let plain = in_stage(EncryptionStage::Off);
        if in_stage(EncryptionStage::On).is_empty() {
            let text = "packets between the nodes are not encrypted: run `minictl network encrypt`".to_owned();
            return (self.count > 1 && !plain.is_empty()).then(|| NetworkFinding::new(Severity::Note, text));
        }

        let without_agent = self.names(|node| !node.has_agent());
        (!without_agent.is_empty()).then(|| NetworkFinding::new(Severity::Fault, missing_agents(&without_agent)))
    }

    /// `names` are nodes for which [`needs_encryption`] holds.
    fn needs_of_encryption(&self, names: &[&str]) -> Option<NetworkFinding> {
        let text = format!(
            "an unencrypted network probably cannot reach {}, because of NAT or an IPv6 address: run `minictl network \
             encrypt`",
            listed(names)
        );
        let is_alone = self.count > 0 && self.present.len() < 2;
        (!names.is_empty() && !is_alone).then(|| NetworkFinding::new(Severity::Risk, text))
    }
}

fn key_of(node: &Node) -> Option<&str> {
    node.network().map(|network| network.public_key.as_str()).filter(|key| !key.is_empty())
}

/// Whether other nodes reach this node only while it keeps sending to them.
pub(crate) fn is_behind_nat(node: &Node) -> bool {
    node.network().is_some_and(|network| network.is_behind_nat)
}

/// Whether the node's address is IPv6, which the unencrypted network cannot route to.
pub(crate) fn has_ipv6_address(node: &Node) -> bool {
    node.address("InternalIP").is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

/// Whether an unencrypted node's address suggests that it is unreachable, and nothing shows otherwise. Nodes behind the
/// same NAT do reach each other.
pub(crate) fn needs_encryption(node: &Node) -> bool {
    let reaches_all = node.condition(NETWORK_UNAVAILABLE).is_some_and(|condition| condition.status == "False");
    let is_plain = !node.encryption_stage().sends_encrypted() && node.network_problem().is_none();
    is_plain && !reaches_all && (is_behind_nat(node) || has_ipv6_address(node))
}

/// The message for nodes that cannot encrypt, because they have no agent.
pub(crate) fn missing_agents(names: &[&str]) -> String {
    format!("no agent has registered {}: start one there, or remove the node", listed(names))
}

/// `node a`, `nodes a and b`, or `nodes a, b, c, d and 7 more`.
pub(crate) fn listed(names: &[&str]) -> String {
    match names {
        [] => "no node".to_owned(),
        [name] => format!("node {name}"),
        [first @ .., last] if names.len() <= MAX_NAMES => format!("nodes {} and {last}", first.join(", ")),
        _ => format!("nodes {} and {} more", names[..MAX_NAMES].join(", "), names.len() - MAX_NAMES),
    }
}

/// The first findings, followed by a count of the rest.
pub(crate) fn shortened(mut findings: Vec<NetworkFinding>) -> Vec<NetworkFinding> {
    if let Some(first_hidden) = findings.get(MAX_LINES) {
        let text = format!("and {} more; `minictl check -o json` shows all", findings.len() - MAX_LINES);
        let rest = NetworkFinding::new(first_hidden.severity, text);
        findings.truncate(MAX_LINES);
        findings.push(rest);
    }
    findings
}
