//! Describes the network paths between nodes that are indirect or broken. One node often causes the same anomaly with
//! many peers, so those paths share one message.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use minipod_diagnosis::network::{device_fix, filters_device};
use minipod_proto::Resource;
use minipod_proto::encryption::{RELAY_LABEL, is_relay};
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::{EncryptionStage, Node, NodePath};

use super::{MAX_NAMES, NetworkFinding, NetworkReports, Severity, is_behind_nat, key_of, listed};

/// How a path deviates from normal, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathAnomaly<'a> {
    Broken,
    Undecided,
    /// Traffic is forwarded by this third node, the relay.
    Relayed(&'a str),
    /// A reduced path MTU, in bytes.
    Narrow(i32),
}

impl PathAnomaly<'_> {
    fn of(path: &NodePath) -> Option<PathAnomaly<'_>> {
        match path.state() {
            State::Broken => Some(PathAnomaly::Broken),
            State::Undecided => Some(PathAnomaly::Undecided),
            State::Works if !path.relay.is_empty() => Some(PathAnomaly::Relayed(&path.relay)),
            State::Works => (path.mtu > 0).then_some(PathAnomaly::Narrow(path.mtu)),
        }
    }
}

/// The likely reason why two nodes have no direct path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// At least one end should be reachable, so a firewall must be blocking the port.
    ClosedPort,
    BothBehindNat,
    NoCommonIpVersion,
    /// The node is behind NAT, and the other end is not known.
    OwnNat,
    /// One end shares its public key with another node, so WireGuard cannot tell them apart.
    SharedKey,
}

impl NetworkReports<'_> {
    /// All paths that are indirect, broken, or have a reduced MTU.
    pub(super) fn unusual_paths(&self) -> Vec<NetworkFinding> {
        self.paths_with(|_| true)
    }

    /// The paths that are not known to work.
    pub fn failing_paths(&self) -> Vec<NetworkFinding> {
        self.paths_with(|shape| shape <= PathAnomaly::Undecided)
    }

    /// The paths through a relay.
    pub fn relayed_paths(&self) -> Vec<NetworkFinding> {
        self.paths_with(|shape| matches!(shape, PathAnomaly::Relayed(_)))
    }

    /// The unusual paths that one node reports.
    pub(super) fn paths_of(&self, node: &Node) -> Vec<NetworkFinding> {
        let mut findings = self.sentences(node, self.shapes(node));
        if let Some(network) = node.network().filter(|network| network.more_paths > 0) {
            let text = format!("node {} has {} more unusual paths", node.name(), network.more_paths);
            findings.push(NetworkFinding::new(Severity::Note, text));
        }
        findings
    }

    /// The peer and the anomaly of each meaningful path in a node's report. Skips nodes without a working WireGuard
    /// device, and broken paths in an unencrypted network, which the NetworkUnavailable condition explains.
    pub(super) fn shapes<'n>(&self, node: &'n Node) -> Vec<(&'n str, PathAnomaly<'n>)> {
        let mut shapes = Vec::new();
        for path in node.network().into_iter().flat_map(|network| &network.paths) {
            let other = self.present.get(path.node.as_str());
            let Some(shape) = PathAnomaly::of(path).filter(|_| other.is_some() || self.count == 0) else { continue };
            if matches!(shape, PathAnomaly::Narrow(_))
                || (has_device(node) && other.is_none_or(|other| has_device(other)))
            {
                shapes.push((path.node.as_str(), shape));
            }
        }
        shapes
    }

    /// Reports each pair of nodes once, using the worse of their two reports, under the node that has more such paths.
    fn paths_with(&self, is_wanted: impl Fn(PathAnomaly<'_>) -> bool) -> Vec<NetworkFinding> {
        let mut pairs: BTreeMap<[&str; 2], PathAnomaly<'_>> = BTreeMap::new();
        for (&name, &node) in &self.present {
            for (other, shape) in self.shapes(node) {
                let worst = pairs.entry([name.min(other), name.max(other)]).or_insert(shape);
                *worst = shape.min(*worst);
            }
        }

        pairs.retain(|_, shape| is_wanted(*shape));
        let mut counts: BTreeMap<(&str, PathAnomaly<'_>), usize> = BTreeMap::new();
        for (&ends, &shape) in &pairs {
            for end in ends {
                *counts.entry((end, shape)).or_default() += 1;
            }
        }

        let mut by_node: BTreeMap<&str, Vec<(&str, PathAnomaly<'_>)>> = BTreeMap::new();
        for ([first, second], shape) in pairs {
            let ranks = [first, second].map(|end| (counts[&(end, shape)], is_behind_nat(self.present[end])));
            let (name, other) = if ranks[0] >= ranks[1] { (first, second) } else { (second, first) };
            by_node.entry(name).or_default().push((other, shape));
        }

        by_node.into_iter().flat_map(|(name, paths)| self.sentences(self.present[name], paths)).collect()
    }

    /// One message for each group of a node's paths that have the same anomaly and the same cause.
    fn sentences(&self, node: &Node, paths: Vec<(&str, PathAnomaly<'_>)>) -> Vec<NetworkFinding> {
        let mut groups: BTreeMap<(PathAnomaly<'_>, Option<Cause>), Vec<&str>> = BTreeMap::new();
        for (other, shape) in paths {
            let is_indirect = !matches!(shape, PathAnomaly::Narrow(_));
            let cause = is_indirect.then(|| self.cause(node, self.present.get(other).copied()));
            groups.entry((shape, cause)).or_default().push(other);
        }

        let mut findings = Vec::new();
        for ((shape, cause), others) in groups {
            let name = node.name();
            let ends = listed(&others);
            let why = cause.map(|cause| self.advice(node, &others, shape, cause)).unwrap_or_default();
            let text = match shape {
                PathAnomaly::Broken => format!("node {name} has no working path to {ends}: {why}"),
                PathAnomaly::Undecided => format!("node {name} has no response yet from {ends}; if none comes: {why}"),
                PathAnomaly::Relayed(relay) => {
                    format!("node {name} reaches {ends} only through the relay {relay}: {why}")
                }
                PathAnomaly::Narrow(bytes) => format!(
                    "node {name} sends packets of at most {bytes} bytes to {ends}: a link on the way has a small MTU"
                ),
            };

            let severity = match (shape, cause) {
                (PathAnomaly::Broken, _) if node.encryption_stage().sends_encrypted() => Severity::Fault,
                (PathAnomaly::Broken, _) | (PathAnomaly::Relayed(_), Some(Cause::ClosedPort)) => Severity::Risk,
                _ => Severity::Note,
            };
            findings.push(NetworkFinding { severity, id: format!("{name} {shape:?} {cause:?}"), text });
        }

        findings
    }

    /// The cause in words, with its remedy if there is one.
    fn advice(&self, node: &Node, others: &[&str], shape: PathAnomaly<'_>, cause: Cause) -> String {
        let is_broken = shape <= PathAnomaly::Undecided;
        let off = if is_broken && self.count == 0 { "unless the other end is off, " } else { "" };
        let reason = match cause {
            Cause::ClosedPort => {
                // A node that cannot reach several peers is more likely to be at fault than all of them.
                let suspects = if others.len() == 1 || is_behind_nat(node) { others } else { &[] };
                let ends = suspects.iter().filter_map(|other| self.present.get(*other).copied());
                let ports = ports(ends.chain([node]).filter(|end| !is_behind_nat(end)));
                let router = if is_behind_nat(node) { ", and let UDP out through the NAT router" } else { "" };
                let mut all_ends = others.iter().filter_map(|other| self.present.get(*other).copied()).chain([node]);
                let device = match all_ends.find(|end| is_broken && filters_device(end)) {
                    Some(end) => format!("; if that is done, {}", device_fix(end)),
                    None => String::new(),
                };
                return format!("{off}a firewall probably drops the packets; open {ports}{router}{device}");
            }
            Cause::SharedKey => {
                return "one end has the key of another node; remove one of these two, and join it anew".to_owned();
            }
            Cause::OwnNat if is_broken => {
                return format!("{off}it or a relay needs an open UDP port; `minictl network status` says which");
            }
            Cause::OwnNat => "it is behind NAT",
            Cause::BothBehindNat => "both ends are behind NAT",
            Cause::NoCommonIpVersion => "one end has only IPv4, and the other only IPv6",
        };
        if !is_broken {
            return reason.to_owned();
        }

        let relays = self.present.values().copied().filter(|relay| is_relay(relay) && !is_behind_nat(relay));
        let relays = relays.filter(|relay| relay.name() != node.name() && !others.contains(&relay.name()));
        if let Some(relay) = relays.clone().find(|relay| self.all_reach(relay, node, others)) {
            let fix = if filters_device(relay) {
                device_fix(relay)
            } else {
                "let its firewall forward all packets from the interface mpw+".to_owned()
            };
            return format!("{reason}, and the relay {} does not pass on their probes; {fix}", relay.name());
        }

        let ports = ports(relays);
        let open = if ports.is_empty() { ports } else { format!("open {ports}, or ") };
        format!(
            "{reason}, and there is no relay that both reach; {open}allow a node that both reach: minictl label node \
             NAME {RELAY_LABEL}=true"
        )
    }

    /// Whether `node` and `others` all have a working path to the relay. Its UDP port is open then.
    fn all_reach(&self, relay: &Node, node: &Node, others: &[&str]) -> bool {
        let fails = |from: &Node, to: &str| {
            self.shapes(from).iter().any(|(peer, shape)| *peer == to && *shape <= PathAnomaly::Undecided)
        };
        let mut ends = others.iter().filter_map(|other| self.present.get(*other).copied()).chain([node]);
        has_device(relay) && ends.all(|end| !fails(end, relay.name()) && !fails(relay, end.name()))
    }

    fn cause(&self, node: &Node, other: Option<&Node>) -> Cause {
        let shares_key = |end: &Node| key_of(end).is_some_and(|key| self.shared_keys.contains(key));
        match other {
            Some(other) if shares_key(node) || shares_key(other) => Cause::SharedKey,
            None if is_behind_nat(node) => Cause::OwnNat,
            Some(other) if ip_versions(node).is_disjoint(&ip_versions(other)) => Cause::NoCommonIpVersion,
            Some(other) if is_behind_nat(node) && is_behind_nat(other) => Cause::BothBehindNat,
            _ => Cause::ClosedPort,
        }
    }
}

fn has_device(node: &Node) -> bool {
    node.encryption_stage() >= EncryptionStage::Prepared && node.network_problem().is_none()
}

/// The IP versions for which a node has an address: 4, 6 or both.
fn ip_versions(node: &Node) -> BTreeSet<u8> {
    let reported = node.network().into_iter().flat_map(|network| &network.addresses).map(String::as_str);
    let addresses = reported.chain(node.address("InternalIP")).filter_map(|address| address.parse::<IpAddr>().ok());
    addresses.map(|address| if address.is_ipv4() { 4 } else { 6 }).collect()
}

/// The WireGuard ports of some nodes: `UDP port 7657 on nodes a and b`. Empty without nodes.
fn ports<'n>(nodes: impl Iterator<Item = &'n Node>) -> String {
    let mut by_port: BTreeMap<i32, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        by_port.entry(node.network().map_or(0, |network| network.port)).or_default().push(node.name());
    }

    let mut parts = Vec::new();
    for (port, mut names) in by_port.into_iter().take(MAX_NAMES) {
        names.sort_unstable();
        parts.push(format!("UDP port {port} on {}", listed(&names)));
    }
    parts.join(", and ")
}
