//! Decides from all nodes' reports which nodes are to blame for a broken pod network.
//!
//! A node cannot tell a broken path from a peer that is down or restarting. So a path counts as
//! broken only if both of its ends report it. A node is blamed only on evidence from its own machine, or if two nodes
//! that reach others confirm that it reaches nobody.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::{
    Resource,
    encryption::{NETWORK_UNAVAILABLE_TAINT, is_absent, is_relay},
    v1::{Node, PodPathFailure, Taint, Time, node_path},
};

/// The value that distinguishes minipod's [`NETWORK_UNAVAILABLE_TAINT`] from a user's.
pub const TAINT_VALUE: &str = "cut-off";
/// With one witness, either end of the path may be at fault.
const MIN_WITNESSES: usize = 2;
/// A message lists at most this many nodes.
const MAX_NAMED: usize = 3;

/// The state of the pod network, according to the nodes that are ready.
#[derive(Debug, Default)]
pub struct NetworkDiagnosis<'a> {
    nodes: BTreeMap<&'a str, &'a Node>,
    /// For each node, the other ends of its broken paths.
    broken: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The nodes that reach no other node, while others work.
    isolated: BTreeSet<&'a str>,
}

/// A failure of the pod network, in words. It contains text from nodes.
#[derive(Debug, Clone, PartialEq)]
pub struct NetworkFault<'a> {
    /// The affected nodes, the most affected first. Never empty.
    pub nodes: Vec<&'a Node>,
    /// What does not work.
    pub effect: String,
    /// The firewalls that may be the cause, or empty.
    pub suspects: String,
    /// What to change, or empty.
    pub remedy: String,
    /// Since when probes from pod networks have confirmed it. `None` if they have not.
    pub since: Option<Time>,
}

impl NetworkFault<'_> {
    /// The effect, followed by the suspects.
    #[must_use]
    pub fn cause(&self) -> String {
        if self.suspects.is_empty() { self.effect.clone() } else { format!("{}: {}", self.effect, self.suspects) }
    }
}

impl<'a> NetworkDiagnosis<'a> {
    /// Ignores the nodes that are not ready, and all reports about them.
    pub fn new(nodes: impl IntoIterator<Item = &'a Node>) -> Self {
        let present = nodes.into_iter().filter(|node| node.is_ready() && !is_absent(node));
        let nodes: BTreeMap<&str, &Node> = present.map(|node| (node.name(), node)).collect();
        let lacked = lacked_nodes(&nodes);

        let mut broken: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (&name, others) in &lacked {
            for &other in others.iter().filter(|other| lacked.get(*other).is_some_and(|back| back.contains(name))) {
                broken.entry(name).or_default().insert(other);
            }
        }

        let reaches_nobody = |name: &str| {
            failure_of(nodes[name])
                .is_some_and(|failure| failure.reached_nodes == 0 && !failure.lacked_nodes.is_empty())
        };
        let mut isolated = BTreeSet::new();
        for (&name, others) in &broken {
            let witnesses = others.iter().filter(|other| !reaches_nobody(other)).count();
            if reaches_nobody(name) && witnesses >= MIN_WITNESSES && confirms_probes(nodes[name], others, &nodes) {
                isolated.insert(name);
            }
        }

        Self { nodes, broken, isolated }
    }

    /// The nodes on which something blocks the traffic of pods, one fault for each.
    #[must_use]
    pub fn blocked_nodes(&self) -> Vec<NetworkFault<'a>> {
        self.nodes.values().filter_map(|node| self.fault_of(node)).collect()
    }

    fn fault_of(&self, node: &'a Node) -> Option<NetworkFault<'a>> {
        let failure = failure_of(node)?;
        let mut targets = local_targets(failure);
        if self.blocks_other_nodes(node) && self.broken.contains_key(node.name()) {
            targets.push("the pods of other nodes");
        }
        if targets.is_empty() {
            return None;
        }

        Some(NetworkFault {
            nodes: vec![node],
            effect: format!("pods on node {} cannot reach {}", node.name(), joined(&targets, "or")),
            suspects: suspect_on(node).unwrap_or_default(),
            remedy: fix_on(node).unwrap_or_default(),
            since: failure.since,
        })
    }

    /// Whether the node's own firewall explains its broken paths. If not even the machines reach each other, the cause
    /// may as well be a router.
    fn blocks_other_nodes(&self, node: &Node) -> bool {
        let Some(failure) = failure_of(node) else { return false };
        let has_suspect = !failure.cause.is_empty() && node.status().unreachable_peers.is_none();
        failure.lacks_own_pods || (has_suspect && self.isolated.contains(node.name()))
    }

    /// The broken paths that [`NetworkDiagnosis::blocked_nodes`] does not explain, as one fault.
    #[must_use]
    pub fn broken_paths(&self) -> Option<NetworkFault<'a>> {
        let is_unexplained = |name: &str| !self.blocks_other_nodes(self.nodes[name]);
        let mut ends: Vec<(&'a Node, Vec<&'a str>)> = Vec::new();
        for (&name, others) in self.broken.iter().filter(|(name, _)| is_unexplained(name)) {
            let others: Vec<&str> = others.iter().copied().filter(|other| is_unexplained(other)).collect();
            if !others.is_empty() {
                ends.push((self.nodes[name], others));
            }
        }
        ends.sort_by_key(|(node, others)| (!self.isolated.contains(node.name()), usize::MAX - others.len()));

        let (worst, others) = ends.first()?;
        let mut effect = format!("pods on node {} and on {} cannot reach each other", worst.name(), some_of(others));
        if ends.len() > others.len() + 1 {
            effect = format!("{effect}, and {} more nodes have broken paths", ends.len() - others.len() - 1);
        }

        // The firewalls of the nodes that only witness an isolated node are not at fault.
        let is_suspect = |node: &&Node| self.isolated.is_empty() || self.isolated.contains(node.name());
        let nodes: Vec<&Node> = ends.iter().map(|(node, _)| *node).collect();
        let suspected = nodes.iter().copied().filter(is_suspect);
        let mut suspects: Vec<String> = suspected.clone().filter_map(suspect_on).take(MAX_NAMED).collect();
        let mut remedies: Vec<String> = suspected.filter_map(fix_on).take(MAX_NAMED).collect();
        if let Some(relay) = self.filtering_relay(worst, self.nodes[others[0]]) {
            suspects.push(format!("{} on the relay {} may drop the packets", host_firewall(relay), relay.name()));
            remedies.push(device_fix(relay));
        }

        let confirmations = ends
            .iter()
            .flat_map(|(node, others)| others.iter().filter_map(|other| confirmed_since(node, self.nodes[other])));
        let since = confirmations.min_by_key(Time::unix_ms);
        Some(NetworkFault { nodes, effect, suspects: suspects.join("; "), remedy: remedies.join("; "), since })
    }

    /// A relay that two nodes need and reach, and that has a firewall which the agent does not open.
    fn filtering_relay(&self, first: &Node, second: &Node) -> Option<&'a Node> {
        let ends = [first, second];
        if !ends.iter().all(|end| end.network().is_some_and(|network| network.is_behind_nat)) {
            return None;
        }

        let is_reached = |relay: &Node, end: &Node| {
            relay.name() != end.name() && !self.broken.get(end.name()).is_some_and(|peers| peers.contains(relay.name()))
        };
        let mut relays = self.nodes.values().copied().filter(|node| is_relay(node) && filters_device(node));
        relays.find(|relay| ends.iter().all(|end| is_reached(relay, end)))
    }

    /// The nodes that should get no new pods. There are none unless some other node works.
    #[must_use]
    pub fn cut_off_nodes(&self) -> BTreeSet<&'a str> {
        if self.nodes.values().all(|node| self.is_cut_off(node)) {
            return BTreeSet::new();
        }

        self.nodes.iter().filter(|(_, node)| self.is_cut_off(node)).map(|(name, _)| *name).collect()
    }

    /// Whether a working node takes new pods now.
    #[must_use]
    pub fn has_open_node(&self) -> bool {
        self.nodes.values().any(|node| !self.is_cut_off(node) && takes_pods(node))
    }

    fn is_cut_off(&self, node: &Node) -> bool {
        self.isolated.contains(node.name()) || failure_of(node).is_some_and(is_unusable)
    }
}

/// What the probes from a node's pod network fail to reach.
#[must_use]
pub fn failure_of(node: &Node) -> Option<&PodPathFailure> {
    node.status().warnings.as_ref()?.pod_path.as_ref()
}

/// Whether hardly any pod can work on a node with this failure, whatever the other nodes report. Most pods do not need
/// the API.
#[must_use]
pub fn is_unusable(failure: &PodPathFailure) -> bool {
    failure.lacks_dns || failure.lacks_own_pods
}

/// The message of the `NetworkUnavailable` condition of a node with this failure. `None` unless it [`is_unusable`].
#[must_use]
pub fn condition_message(failure: &PodPathFailure) -> Option<String> {
    is_unusable(failure).then(|| format!("pods on this node cannot reach {}", joined(&local_targets(failure), "or")))
}

/// Whether a node reports any failure that a [`NetworkDiagnosis`] considers.
#[must_use]
pub fn reports_failure(node: &Node) -> bool {
    failure_of(node).is_some() || lacked_peers(node).next().is_some()
}

/// Whether minipod has added this taint because the node is cut off.
#[must_use]
pub fn is_cut_off_taint(taint: &Taint) -> bool {
    taint.key == NETWORK_UNAVAILABLE_TAINT && taint.value == TAINT_VALUE && taint.effect == "NoSchedule"
}

/// Whether a node has a firewall in which the agent does not accept the packets of the WireGuard device itself.
#[must_use]
pub fn filters_device(node: &Node) -> bool {
    matches!(host_firewall(node), "firewalld" | "nftables")
}

/// How to make such a firewall accept these packets.
#[must_use]
pub fn device_fix(node: &Node) -> String {
    let name = node.name();
    if host_firewall(node) == "firewalld" {
        let commands = "firewall-cmd --permanent --zone=trusted --add-interface=mpw+ && firewall-cmd --reload";
        format!("on node {name}, run `{commands}`")
    } else {
        format!("on node {name}, add the rule iifname \"mpw*\" accept to the input and forward chains of nftables")
    }
}

/// The name of the firewall that a node has found on its machine, or an empty string.
#[must_use]
pub fn host_firewall(node: &Node) -> &str {
    node.network().map_or("", |network| &network.host_firewall)
}

/// The name or the address of each node that `node` reports as unreachable.
fn lacked_peers(node: &Node) -> impl Iterator<Item = &String> {
    let probed = failure_of(node).into_iter().flat_map(|failure| &failure.lacked_nodes);
    let unreachable = node.status().unreachable_peers.iter().flat_map(|peers| &peers.nodes);
    let network = if node.encryption_stage().sends_encrypted() { node.network() } else { None };
    let paths = network.map(|network| &network.paths);
    let broken = paths.into_iter().flatten().filter(|path| path.state() == node_path::State::Broken);
    probed.chain(unreachable).chain(broken.map(|path| &path.node))
}

/// For each of `nodes`, the others among them that it reports as unreachable.
fn lacked_nodes<'a>(nodes: &BTreeMap<&'a str, &'a Node>) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let addresses = nodes.iter().filter_map(|(name, node)| Some((node.address("InternalIP")?, *name)));
    let names: BTreeMap<&str, &str> = addresses.chain(nodes.keys().map(|name| (*name, *name))).collect();

    let mut lacked = BTreeMap::new();
    for (&name, node) in nodes {
        let others = lacked_peers(node).filter_map(|peer| names.get(peer.as_str()).copied());
        lacked.insert(name, others.filter(|other| *other != name).collect());
    }
    lacked
}

/// Whether a node's failed probes show broken paths, rather than peers that are down. `broken`
/// has the other ends of its broken paths, and `ready` has all ready nodes.
fn confirms_probes(node: &Node, broken: &BTreeSet<&str>, ready: &BTreeMap<&str, &Node>) -> bool {
    let Some(failure) = failure_of(node) else { return true };
    let probed: Vec<&str> =
        failure.lacked_nodes.iter().map(String::as_str).filter(|name| ready.contains_key(name)).collect();
    !probed.is_empty() && probed.iter().all(|name| broken.contains(name))
}

/// The time from which the probes of both nodes have missed each other.
fn confirmed_since(first: &Node, second: &Node) -> Option<Time> {
    let since = |node: &Node, other: &Node| {
        failure_of(node).filter(|failure| failure.lacked_nodes.iter().any(|name| name == other.name()))?.since
    };
    [since(first, second)?, since(second, first)?].into_iter().max_by_key(Time::unix_ms)
}

fn takes_pods(node: &Node) -> bool {
    let repels = |taint: &Taint| taint.effect != "PreferNoSchedule" && !is_cut_off_taint(taint);
    !node.spec().unschedulable && !node.spec().taints.iter().any(repels)
}

/// The targets that a node's probes miss, other than the other nodes.
fn local_targets(failure: &PodPathFailure) -> Vec<&'static str> {
    let targets =
        [(failure.lacks_dns, "the DNS server"), (failure.lacks_api, "the API"), (failure.lacks_own_pods, "each other")];
    targets.into_iter().filter(|(is_lacked, _)| *is_lacked).map(|(_, target)| target).collect()
}

fn suspect_on(node: &Node) -> Option<String> {
    let failure = failure_of(node).filter(|failure| !failure.cause.is_empty())?;
    Some(format!("{} on node {} probably drops the packets", failure.cause, node.name()))
}

fn fix_on(node: &Node) -> Option<String> {
    let failure = failure_of(node).filter(|failure| !failure.fix.is_empty())?;
    Some(format!("on node {}, {}", node.name(), failure.fix))
}

/// `node a`, `nodes a and b`, or `nodes a, b, c and 7 more`.
fn some_of(names: &[&str]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((named, rest)) if !rest.is_empty() => format!("nodes {} and {} more", named.join(", "), rest.len()),
        _ if names.len() == 1 => format!("node {}", names[0]),
        _ => format!("nodes {}", joined(names, "and")),
    }
}

fn joined(words: &[&str], conjunction: &str) -> String {
    match words {
        [first @ .., last] if !first.is_empty() => format!("{} {conjunction} {last}", first.join(", ")),
        _ => words.concat(),
    }
}

#[cfg(test)]
mod tests;
