//! Decides which nodes to probe, and when failed probes amount to a failure. It counts rounds instead of seconds, so
//! that an agent which gets no CPU time sees no failure.

use std::collections::BTreeMap;

use minipod_proto::v1::PodPathFailure;

use crate::{Cidr, OtherNode};

/// A node probes this many nodes on either side of it, in the ring of all pod CIDRs.
const NEIGHBOURS_PER_SIDE: usize = 2;
/// A target is lacked after this many failed rounds in a row.
pub(super) const MAX_FAILED_ROUNDS: u32 = 4;
/// A peer is also lacked after this many rounds without a probe from it. Its rounds may be slower than this node's.
const MAX_UNHEARD_ROUNDS: u32 = 2 * MAX_FAILED_ROUNDS;
/// After this many failed rounds the agent repairs its rules, which a firewall's reload may have removed.
const ROUNDS_BEFORE_REPAIR: u32 = 2;

/// The nodes that the node with the pod CIDR `own` probes. Exactly these nodes probe it too. The ring connects all
/// nodes, so some probe crosses any split of the cluster.
pub(crate) fn neighbours(own: Cidr, others: &[OtherNode]) -> Vec<OtherNode> {
    let mut ring: Vec<&OtherNode> = others.iter().filter(|node| node.pod_cidr != own).collect();
    ring.sort_unstable_by_key(|node| node.pod_cidr.base.to_bits().wrapping_sub(own.base.to_bits()));
    if ring.len() > 2 * NEIGHBOURS_PER_SIDE {
        ring.drain(NEIGHBOURS_PER_SIDE..ring.len() - NEIGHBOURS_PER_SIDE);
    }
    ring.into_iter().cloned().collect()
}

/// The results of one round. A probe of DNS or the API fails only if the same probe from the host succeeds.
#[derive(Debug, Clone, Default)]
pub(super) struct Round {
    pub(super) has_dns_failed: bool,
    pub(super) has_api_failed: bool,
    pub(super) has_own_failed: bool,
    /// By node name. `None` while the other nodes are not known.
    pub(super) peers: Option<BTreeMap<String, PeerResult>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PeerResult {
    pub(super) has_responded: bool,
    /// Whether a probe from the peer has arrived since the last round. So both ends report a path that is blocked in
    /// one direction.
    pub(super) was_heard: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct PeerRounds {
    failed: u32,
    unheard: u32,
}

/// The number of consecutive failed rounds of each target.
#[derive(Debug, Default)]
pub(super) struct FailureTracker {
    dns: u32,
    api: u32,
    own: u32,
    peers: BTreeMap<String, PeerRounds>,
}

impl FailureTracker {
    /// Continues with the report of an earlier agent, so that a restart does not resolve a failure.
    pub(super) fn resume(reported: &PodPathFailure) -> Self {
        let rounds = |is_lacked: bool| if is_lacked { MAX_FAILED_ROUNDS } else { 0 };
        let lacked = PeerRounds { failed: MAX_FAILED_ROUNDS, unheard: MAX_UNHEARD_ROUNDS };
        Self {
            dns: rounds(reported.lacks_dns),
            api: rounds(reported.lacks_api),
            own: rounds(reported.lacks_own_pods),
            peers: reported.lacked_nodes.iter().map(|name| (name.clone(), lacked)).collect(),
        }
    }

    /// Records a round. Returns whether the agent should repair its rules now.
    pub(super) fn record(&mut self, round: Round) -> bool {
        let count = |rounds: u32, has_failed: bool| if has_failed { rounds.saturating_add(1) } else { 0 };
        self.dns = count(self.dns, round.has_dns_failed);
        self.api = count(self.api, round.has_api_failed);
        self.own = count(self.own, round.has_own_failed);
        if let Some(results) = round.peers {
            let before = std::mem::take(&mut self.peers);
            for (name, result) in results {
                let rounds = before.get(&name).copied().unwrap_or_default();
                let failed = count(rounds.failed, !result.has_responded);
                let unheard = count(rounds.unheard, !result.was_heard);
                self.peers.insert(name, PeerRounds { failed, unheard });
            }
        }

        let of_peers = self.peers.values().map(|rounds| rounds.failed);
        of_peers.chain([self.dns, self.api, self.own]).any(|rounds| rounds == ROUNDS_BEFORE_REPAIR)
    }

    /// Whether the last probe of the API has failed.
    pub(super) fn doubts_api(&self) -> bool {
        self.api > 0
    }

    /// What is lacked, without a cause or a start time.
    pub(super) fn failure(&self) -> Option<PodPathFailure> {
        let is_lacked =
            |rounds: &PeerRounds| rounds.failed >= MAX_FAILED_ROUNDS || rounds.unheard >= MAX_UNHEARD_ROUNDS;
        let lacked = self.peers.iter().filter(|(_, rounds)| is_lacked(rounds));
        let failure = PodPathFailure {
            lacks_dns: self.dns >= MAX_FAILED_ROUNDS,
            lacks_api: self.api >= MAX_FAILED_ROUNDS,
            lacks_own_pods: self.own >= MAX_FAILED_ROUNDS,
            lacked_nodes: lacked.map(|(name, _)| name.clone()).collect(),
            ..PodPathFailure::default()
        };
        if failure == PodPathFailure::default() {
            return None;
        }

        let reached_nodes = i32::try_from(self.peers.len() - failure.lacked_nodes.len()).unwrap_or(i32::MAX);
        Some(PodPathFailure { reached_nodes, ..failure })
    }
}

/// Whether `failure` lacks something that `before` does not. It then counts as a new failure, which must last before it
/// is a problem.
pub(super) fn has_grown(failure: &PodPathFailure, before: &PodPathFailure) -> bool {
    (failure.lacks_dns && !before.lacks_dns)
        || (failure.lacks_api && !before.lacks_api)
        || (failure.lacks_own_pods && !before.lacks_own_pods)
        || failure.lacked_nodes.iter().any(|name| !before.lacked_nodes.contains(name))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_node_sends_and_receives_as_many_probes_in_any_cluster() {
        for (size, want) in [(1, 0), (2, 1), (5, 4), (10, 4), (1_000, 4)] {
            let nodes = (0..size).map(|number: u32| OtherNode {
                name: number.to_string(),
                pod_cidr: Cidr { base: Ipv4Addr::from_bits(0x0a00_0000 + ((number * 7 % 1_009) << 8)), prefix: 24 },
                address: None,
            });
            let nodes: Vec<OtherNode> = nodes.collect();
            let probed: BTreeMap<Cidr, Vec<OtherNode>> =
                nodes.iter().map(|node| (node.pod_cidr, neighbours(node.pod_cidr, &nodes))).collect();

            for node in &nodes {
                let targets = &probed[&node.pod_cidr];
                assert_eq!(targets.len(), want, "{size} nodes");
                assert!(targets.iter().all(|target| probed[&target.pod_cidr].contains(node)), "{size} nodes");
            }
        }
    }

    /// One letter for each round: `.` works, `x` fails, `u` works but the peer is unheard, `?` has no list of nodes.
    fn play(mut tracker: FailureTracker, rounds: &str) -> (Option<PodPathFailure>, usize) {
        let mut repairs = 0;
        for letter in rounds.chars() {
            let result = PeerResult { has_responded: letter != 'x', was_heard: letter == '.' };
            let peers = (letter != '?').then(|| BTreeMap::from([("b".to_owned(), result)]));
            repairs += usize::from(tracker.record(Round { has_dns_failed: letter == 'x', peers, ..Round::default() }));
        }
        (tracker.failure(), repairs)
    }

    #[test]
    fn only_a_lasting_failure_is_reported() {
        // Whether DNS and the peer are lacked, and the number of repairs.
        for (rounds, want) in [
            ("x.x.", (false, false, 0)),
            ("xxx.xxx", (false, false, 2)),
            ("xxxx", (true, true, 1)),
            ("xxxxxxxxx.", (false, false, 1)),
            ("uuuuuuu", (false, false, 0)),
            ("uuuuuuuu", (false, true, 0)),
            ("xxxx?", (false, true, 1)),
        ] {
            let (failure, repairs) = play(FailureTracker::default(), rounds);
            let failure = failure.unwrap_or_default();
            assert_eq!((failure.lacks_dns, failure.lacked_nodes == ["b"], repairs), want, "{rounds}");
        }
    }

    #[test]
    fn a_failure_survives_a_restart_until_a_probe_succeeds() {
        let reported = play(FailureTracker::default(), "xxxx").0.expect("a failure");
        assert_eq!(play(FailureTracker::resume(&reported), "x").0.as_ref(), Some(&reported));
        assert_eq!(play(FailureTracker::resume(&reported), ".").0, None);

        let only_peer = PodPathFailure { lacks_dns: false, ..reported.clone() };
        assert!(has_grown(&reported, &only_peer) && !has_grown(&only_peer, &reported));
    }
}
