//! Finds out whether the other nodes can be reached over the pod network, and which of them need the tunnel. Some
//! networks silently drop packets with addresses that they do not know, such as those of pods.
//!
//! So each agent probes the other nodes: it sends an ICMP echo request over the pod network and, if no reply comes,
//! another one to the node's own address. A node that replies only to the second request shows that the network drops
//! pod traffic.
//!
//! There are two *paths* to the pods of a node. The direct path sends packets unchanged. The *tunnel* wraps them in UDP
//! between the nodes' own addresses (VXLAN). A probe *fails* if only the second request gets a reply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::routes::{MAX_NAMED_NODES, NodeRoute, Tunnel};

/// The direct path counts as broken after this many failed probes in a row. A node that has just joined or is starting
/// needs a few seconds before its pod network responds.
const MAX_FAILURES: u32 = 3;
/// The tunnel may fail this many times as often as the direct path before it counts as broken. The tunnel works only
/// while both nodes use it, and the nodes choose their paths independently. So each node must keep using the tunnel
/// long enough for the other node to switch too.
const TUNNEL_FACTOR: u32 = 3;
/// Maximum number of nodes that the agent probes at the same time.
pub(super) const PROBES_AT_A_TIME: usize = 64;
/// The agent probes more often while it does not know whether a node is reachable. After this many probes it returns to
/// the normal interval, because the node may be down for a long time.
const MAX_FREQUENT_PROBES: u32 = 20;

/// The reply of a node to a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeResult {
    /// The node replied over the pod network.
    PodNetwork,
    /// The node replied only at its own address.
    NodeOnly,
    /// No reply. The node may be down or may ignore echo requests, so this says nothing about the path to its pods.
    NoAnswer,
}

/// Whether the pods of other nodes can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reachability {
    /// No result yet.
    Unknown,
    /// No node is known to be unreachable, and at least one has replied, or there is no other node.
    Complete,
    /// Pods of some nodes cannot be reached.
    Broken {
        /// The reason, with some of these nodes.
        why: String,
        /// The name or the address of each of these nodes. Empty if the fault is on this node.
        peers: Vec<String>,
    },
}

impl Reachability {
    /// A fault on this node keeps it from reaching other nodes.
    #[must_use]
    pub fn broken_locally(why: String) -> Reachability {
        Reachability::Broken { why, peers: Vec::new() }
    }
}

/// The path to another node, and the results of its probes so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct NodeState {
    /// Whether packets to the node's pods go through the tunnel, even if the two nodes share a link.
    uses_tunnel: bool,
    /// Whether a probe has succeeded on the current path. Such a path must reach its limit of failed probes twice
    /// before the agent switches to the other path, because the node may only be restarting.
    has_worked: bool,
    /// Failed probes since the last reply over the pod network or the last change of the path.
    failures: u32,
    /// The total number of probes sent to this node.
    probes: u32,
    /// Whether the node's pods are reachable, according to the last probes; `None`: not known yet.
    is_reachable: Option<bool>,
}

impl NodeState {
    /// Records a reply. `may_use_tunnel`: the agent may switch to the tunnel.
    fn record(&mut self, result: ProbeResult, may_use_tunnel: bool) {
        self.probes = self.probes.saturating_add(1);
        match result {
            ProbeResult::NoAnswer => {}
            ProbeResult::PodNetwork => {
                self.has_worked = true;
                self.is_reachable = Some(true);
                self.failures = 0;
            }
            ProbeResult::NodeOnly => {
                self.failures += 1;
                let max_failures = if self.uses_tunnel { MAX_FAILURES * TUNNEL_FACTOR } else { MAX_FAILURES };
                if self.failures < max_failures {
                    return;
                }

                self.failures = 0;
                let may_change = may_use_tunnel && !self.has_worked;

                // After the direct path fails, the agent tries the tunnel. The node counts as unreachable only if that
                // fails too.
                if !may_change || self.uses_tunnel {
                    self.is_reachable = Some(false);
                }

                self.uses_tunnel ^= may_change;
                // A path that has worked gets only one second chance. If it reaches the limit again, the cause is
                // probably a change of the network and not a restart of the node.
                self.has_worked = false;
            }
        }
    }
}

/// The other nodes, by address.
#[derive(Debug, Default)]
pub(super) struct ProbedNodes {
    known: BTreeMap<Ipv4Addr, (NodeRoute, NodeState)>,
    /// The position in `known` at which the next round of probes begins.
    next: usize,
}

impl ProbedNodes {
    /// Replaces the list of other nodes; unchanged nodes keep their state. `tunnelled` has the nodes whose packets went
    /// through the tunnel before the agent started.
    pub(super) fn set_nodes(&mut self, nodes: &[NodeRoute], tunnelled: &BTreeSet<Ipv4Addr>) {
        let mut before = std::mem::take(&mut self.known);
        for node in nodes {
            let fresh = NodeState { uses_tunnel: tunnelled.contains(&node.via), ..NodeState::default() };
            let state = before.remove(&node.via).filter(|(old, _)| old == node).map_or(fresh, |(_, state)| state);
            self.known.insert(node.via, (*node, state));
        }
    }

    /// Chooses the nodes for the next round of probes, round-robin.
    pub(super) fn next_to_probe(&mut self) -> Vec<NodeRoute> {
        let count = self.known.len();
        let begin = self.next % count.max(1);
        let entries = self.known.values().cycle().skip(begin).take(count.min(PROBES_AT_A_TIME));
        let batch: Vec<NodeRoute> = entries.map(|(node, _)| *node).collect();
        self.next = begin + batch.len();
        batch
    }

    /// Records replies. Returns whether the path to any node changes.
    pub(super) fn record(&mut self, results: &[(NodeRoute, ProbeResult)], tunnel: Tunnel) -> bool {
        let before = self.tunnelled();
        for (node, result) in results {
            if let Some((_, state)) = self.known.get_mut(&node.via).filter(|(known, _)| known == node) {
                state.record(*result, tunnel == Tunnel::Needed);
            }
        }
        self.tunnelled() != before
    }

    /// Nodes whose packets go through the tunnel because the direct path does not carry them.
    pub(super) fn tunnelled(&self) -> BTreeSet<Ipv4Addr> {
        self.known.iter().filter(|(_, (_, state))| state.uses_tunnel).map(|(via, _)| *via).collect()
    }

    /// Whether the node at this address responds there, but not over the pod network.
    pub(super) fn is_broken(&self, via: Ipv4Addr) -> bool {
        self.known.get(&via).is_some_and(|(_, state)| state.is_reachable == Some(false))
    }

    /// Whether the path to a node is still undecided, so that the next probe should come soon.
    pub(super) fn is_undecided(&self) -> bool {
        self.known.values().any(|(_, state)| match state.is_reachable {
            None => state.probes < MAX_FREQUENT_PROBES,
            Some(true) => state.failures > 0,
            Some(false) => false,
        })
    }

    /// Combines the results of all nodes.
    pub(super) fn reachability(&self, tunnel: Tunnel) -> Reachability {
        let unreachable: Vec<&NodeRoute> =
            self.known.values().filter(|(_, state)| state.is_reachable == Some(false)).map(|(node, _)| node).collect();
        if unreachable.is_empty() {
            let is_proven = self.known.is_empty() || self.known.values().any(|(_, state)| state.is_reachable.is_some());
            return if is_proven { Reachability::Complete } else { Reachability::Unknown };
        }

        let names: Vec<String> = unreachable
            .iter()
            .take(MAX_NAMED_NODES)
            .map(|node| format!("{} of the node at {}", node.pod_cidr.gateway(), node.via))
            .collect();

        let advice = match tunnel {
            Tunnel::Never => "the network may drop packets of pods: start all agents with --tunnel=needed or always",
            Tunnel::Needed => {
                "they may be starting; where the network drops packets of pods, UDP port 7659 (--tunnel-port) must be open between the nodes"
            }
            Tunnel::Always => "UDP port 7659 (--tunnel-port) must be open between the nodes",
        };
        let why = format!(
            "nothing comes back over the pod network from {} nodes: {}; {advice}",
            unreachable.len(),
            names.join(", ")
        );
        Reachability::Broken { why, peers: unreachable.iter().map(|node| node.via.to_string()).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(n: u8) -> NodeRoute {
        NodeRoute { pod_cidr: format!("10.42.{n}.0/24").parse().expect("a range"), via: Ipv4Addr::new(10, 0, 0, n) }
    }

    fn one(tunnelled: &[Ipv4Addr]) -> ProbedNodes {
        let mut nodes = ProbedNodes::default();
        nodes.set_nodes(&[node(7)], &tunnelled.iter().copied().collect());
        nodes
    }

    /// Each case has the replies in order (`p`: over the pod network, `n`: only at the node's own address, `-`: none),
    /// then whether the tunnel is used in the end, and the expected reachability.
    #[test]
    fn a_failing_path_is_abandoned() {
        for (tunnel, results, uses_tunnel, reach) in [
            (Tunnel::Needed, "", false, "unknown"),
            (Tunnel::Needed, "---------", false, "unknown"),
            (Tunnel::Needed, "p", false, "complete"),
            (Tunnel::Needed, "nn", false, "unknown"),
            (Tunnel::Needed, "nnp", false, "complete"),
            (Tunnel::Needed, "nnn", true, "unknown"),
            (Tunnel::Needed, "nnnnp", true, "complete"),
            // Neither path works, so the agent tries the direct one again.
            (Tunnel::Needed, "nnnnnnnnnnnn", false, "broken"),
            // The direct path has worked before, so the node is restarting or the network has changed.
            (Tunnel::Needed, "pnnn", false, "broken"),
            (Tunnel::Needed, "pnnnp", false, "complete"),
            (Tunnel::Needed, "pnnnnnn", true, "broken"),
            (Tunnel::Needed, "pnnnnnnp", true, "complete"),
            (Tunnel::Needed, "nnnpnnnnnnnnn", true, "broken"),
            (Tunnel::Needed, "nnnpnnnnnnnnnnnnnnnnnn", false, "broken"),
            (Tunnel::Needed, "p-------", false, "complete"),
            (Tunnel::Never, "nnn", false, "broken"),
            (Tunnel::Always, "nnn", false, "broken"),
        ] {
            let mut nodes = one(&[]);
            for result in results.chars() {
                let result = match result {
                    'p' => ProbeResult::PodNetwork,
                    'n' => ProbeResult::NodeOnly,
                    _ => ProbeResult::NoAnswer,
                };
                nodes.record(&[(node(7), result)], tunnel);
            }

            let found = match nodes.reachability(tunnel) {
                Reachability::Unknown => "unknown",
                Reachability::Complete => "complete",
                Reachability::Broken { why, peers } => {
                    assert_eq!(peers, ["10.0.0.7"]);
                    assert!(why.contains("10.42.7.1 of the node at 10.0.0.7"), "{why}");
                    "broken"
                }
            };
            assert_eq!((!nodes.tunnelled().is_empty(), found), (uses_tunnel, reach), "{tunnel:?} {results}");
        }
    }

    /// The two nodes begin to probe at different times. A probe succeeds only while both use the tunnel.
    #[test]
    fn two_nodes_both_fall_back_to_the_tunnel() {
        for late in 0..24 {
            let mut a = one(&[]);
            let mut b = one(&[]);
            let tunnelled = |side: &ProbedNodes| !side.tunnelled().is_empty();
            for round in 0..60 {
                let result =
                    if tunnelled(&a) && tunnelled(&b) { ProbeResult::PodNetwork } else { ProbeResult::NodeOnly };
                a.record(&[(node(7), result)], Tunnel::Needed);
                if round >= late {
                    b.record(&[(node(7), result)], Tunnel::Needed);
                }
            }

            assert_eq!(
                (a.reachability(Tunnel::Needed), b.reachability(Tunnel::Needed)),
                (Reachability::Complete, Reachability::Complete),
                "{late}"
            );
        }
    }

    #[test]
    fn nodes_come_and_go_and_all_are_probed() {
        assert_eq!(
            ProbedNodes::default().reachability(Tunnel::Needed),
            Reachability::Complete,
            "there is no other node"
        );
        assert!(!one(&[node(7).via]).tunnelled().is_empty(), "an agent that starts again keeps the tunnel");

        let mut probed = ProbedNodes::default();
        let nodes: Vec<NodeRoute> = (1..=200).map(node).collect();
        probed.set_nodes(&nodes, &BTreeSet::new());
        let mut seen = BTreeSet::new();
        for _ in 0..4 {
            let now = probed.next_to_probe();
            assert!(now.len() <= PROBES_AT_A_TIME);
            probed.record(&now.iter().map(|node| (*node, ProbeResult::PodNetwork)).collect::<Vec<_>>(), Tunnel::Needed);
            seen.extend(now.into_iter().map(|node| node.via));
        }

        assert_eq!(seen.len(), 200);
        assert!(!probed.is_undecided());
        probed.set_nodes(&nodes[..1], &BTreeSet::new());
        assert_eq!(
            (probed.next_to_probe(), probed.reachability(Tunnel::Needed)),
            (vec![node(1)], Reachability::Complete)
        );
    }
}
