//! Runs MTU discovery for each unencrypted path to another node, and decides which paths get MTU probes (large ICMP
//! echoes). A path is probed when it is new, and later only if this node's pods have sent something. So an idle node
//! sends no probes.

use std::collections::BTreeMap;

use crate::Cidr;
use crate::echo::EchoSizes;
use crate::path_mtu::MtuSearch;
use crate::reachability::PROBES_AT_A_TIME;
use crate::route_table::{AgentRoutes, NextHop, RouteKey};

#[derive(Debug)]
struct PathSearch {
    next_hop: NextHop,
    search: MtuSearch,
    /// The number of packets that this node's pods had sent at the last round that got a reply.
    pod_packets: Option<u64>,
    /// Whether the last round got a reply and did not finish the search.
    is_under_way: bool,
}

/// The searches, by the pod CIDR of the other node.
#[derive(Debug, Default)]
pub(crate) struct UnencryptedMtus(BTreeMap<Cidr, PathSearch>);

impl UnencryptedMtus {
    /// Replaces the paths. Each has the size in bytes that it should carry. An unchanged path keeps its search, and
    /// after a restart of the agent it begins with the MTU of its route.
    pub(crate) fn set_paths(&mut self, paths: impl Iterator<Item = (Cidr, NextHop, u32)>, existing: &AgentRoutes) {
        let mut before = std::mem::take(&mut self.0);
        for (pods, next_hop, full) in paths {
            let previous = before.remove(&pods).filter(|path| path.next_hop == next_hop && path.search.full() == full);
            let route = existing.get(&RouteKey::of_pods(pods)).filter(|route| route.next_hop == next_hop);
            let search = MtuSearch::new(full, route.and_then(|route| route.mtu));
            let new = PathSearch { next_hop, search, pod_packets: None, is_under_way: false };
            self.0.insert(pods, previous.unwrap_or(new));
        }
    }

    /// The echoes of the next round. `reached` has the nodes that have just replied to a small echo. `pod_packets`
    /// counts the packets that this node's pods have sent.
    pub(crate) fn next_round(&self, reached: impl Iterator<Item = Cidr>, pod_packets: u64) -> EchoSizes {
        let under_way = self.0.iter().filter(|(_, path)| path.is_under_way);
        let reached = reached.filter_map(|pods| self.0.get_key_value(&pods));
        let due = reached.filter(|(_, path)| path.search.is_undecided() || path.pod_packets != Some(pod_packets));
        let round = under_way.take(PROBES_AT_A_TIME).chain(due);
        round.map(|(pods, path)| (pods.gateway(), path.search.sizes())).collect()
    }

    /// Finishes a round. Returns whether the MTU of a path has changed.
    pub(crate) fn record(&mut self, requested: &EchoSizes, answered: &EchoSizes, pod_packets: u64) -> bool {
        let mut has_changed = false;
        for (pods, path) in &mut self.0 {
            // The path may have got a new search during the round.
            if requested.get(&pods.gateway()).is_none_or(|sizes| *sizes != path.search.sizes()) {
                continue;
            }

            path.is_under_way = false;
            let Some(sizes) = answered.get(&pods.gateway()) else { continue };
            let before = path.search.mtu();
            path.search.record(sizes);
            (path.pod_packets, path.is_under_way) = (Some(pod_packets), path.search.is_undecided());
            has_changed |= path.search.mtu() != before;
        }

        has_changed
    }

    /// Whether the next round should come soon.
    pub(crate) fn is_undecided(&self) -> bool {
        self.0.values().any(|path| path.is_under_way)
    }

    /// The MTU of the path to these pods in bytes, if the path has a reduced MTU.
    pub(crate) fn mtu(&self, pods: Cidr) -> Option<u32> {
        self.0.get(&pods)?.search.mtu()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_paths_and_busy_nodes_get_large_echoes() {
        let pods: Cidr = "10.42.7.0/24".parse().expect("a range");
        let via = |last: u8| std::iter::once((pods, NextHop::Neighbour([10, 0, 0, last].into()), 1_500));
        let mut mtus = UnencryptedMtus::default();

        // Runs a round on a path that carries everything, and returns whether the round had any echo.
        let round = |mtus: &mut UnencryptedMtus, is_reached: bool, pod_packets: u64| {
            let requested = mtus.next_round(is_reached.then_some(pods).into_iter(), pod_packets);
            assert!(!mtus.record(&requested, &requested, pod_packets) && !mtus.is_undecided());
            !requested.is_empty()
        };

        mtus.set_paths(via(7), &AgentRoutes::new());
        assert!(!round(&mut mtus, false, 0), "the node does not respond");
        assert!(round(&mut mtus, true, 0), "a new path");

        mtus.set_paths(via(7), &AgentRoutes::new());
        assert!(!round(&mut mtus, true, 0), "an idle node");
        assert!(round(&mut mtus, true, 5) && !round(&mut mtus, true, 5), "pods have sent packets");

        mtus.set_paths(via(8), &AgentRoutes::new());
        assert!(round(&mut mtus, true, 5), "the node has another address");
    }
}
