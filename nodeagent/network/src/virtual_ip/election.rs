//! Decides which virtual IPs this node owns. As in VRRP (RFC 9568), only an owner sends heartbeats, and another node
//! takes over an address when they stop. A returning node does not preempt an equally suitable owner.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use sha2::{Digest as _, Sha256};

use super::heartbeat::{Heartbeat, Penalty};

/// The interval between heartbeats.
pub const HEARTBEAT_INTERVAL_MS: u64 = 500;
/// The time without a heartbeat after which an address has no owner.
const OWNER_TIMEOUT_MS: u64 = 2_000;
/// Each node waits up to this much longer, depending on its rank, so usually only one of them claims an address.
const SKEW_MS: u64 = 750;
/// How many gratuitous ARP announcements an owner sends for a new address.
const ANNOUNCEMENTS: u8 = 3;
/// How often an owner repeats the announcement. A neighbour may have missed all earlier ones.
const ANNOUNCE_EVERY_MS: u64 = 10_000;

/// How up to date a node's view of the cluster's Services and routes is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Its agent has been disconnected from the API servers for some time.
    Outdated,
    /// Its agent disconnected or reconnected recently. If all API servers go down or come back, all nodes pass through
    /// this state together, and no address moves.
    Unsettled,
    /// Its agent has been connected for some time. Such a node takes over the addresses of outdated nodes.
    Current,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressState {
    /// The node takes over the address at this time, unless an owner's heartbeat arrives first.
    Waiting {
        until_ms: u64,
    },
    Held {
        announcements: u8,
        announced_ms: u64,
    },
}

/// The addresses that this node must own now, and those of them that it must announce.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ElectionResult {
    pub held: BTreeSet<Ipv4Addr>,
    pub announced: Vec<Ipv4Addr>,
    /// The addresses that this node has just lost. Its next heartbeat still has them, so that the winner learns of the
    /// conflict and announces them again.
    pub lost: Vec<Ipv4Addr>,
}

/// The state of each address that this node could own.
#[derive(Debug)]
pub(super) struct Election {
    node: u64,
    states: BTreeMap<Ipv4Addr, (AddressState, Penalty)>,
    lost: Vec<Ipv4Addr>,
    is_first_round: bool,
}

fn digest(bytes: &[u8]) -> u64 {
    Sha256::digest(bytes).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Each address ranks the nodes differently, so that addresses are spread across nodes.
fn rank(node: u64, address: Ipv4Addr) -> u64 {
    digest(&[&node.to_be_bytes()[..], &address.octets()].concat())
}

fn waiting(node: u64, address: Ipv4Addr, now_ms: u64) -> AddressState {
    let skew_ms = (u64::MAX - rank(node, address)) / (u64::MAX / SKEW_MS);
    AddressState::Waiting { until_ms: now_ms + OWNER_TIMEOUT_MS + skew_ms }
}

impl Election {
    pub fn new(node: &str) -> Election {
        Election { node: digest(node.as_bytes()), states: BTreeMap::new(), lost: Vec::new(), is_first_round: true }
    }

    /// This node's id in heartbeats.
    pub fn node(&self) -> u64 {
        self.node
    }

    /// Handles a heartbeat. Returns whether this node has lost an address.
    pub fn on_heartbeat(&mut self, heartbeat: &Heartbeat, freshness: Freshness, now_ms: u64) -> bool {
        for &address in heartbeat.held.iter().filter(|_| heartbeat.node != self.node) {
            let Some((state, penalty)) = self.states.get_mut(&address) else { continue };
            let own = (freshness != Freshness::Outdated, Reverse(*penalty), rank(self.node, address));
            let wins = own > (!heartbeat.is_outdated, Reverse(heartbeat.penalty), rank(heartbeat.node, address));
            match state {
                AddressState::Waiting { .. } if heartbeat.is_outdated && freshness == Freshness::Current => {}
                AddressState::Waiting { .. } if wins && *penalty < heartbeat.penalty => {}
                AddressState::Held { announcements, .. } if wins => {
                    // The neighbours may have heard the other node last.
                    *announcements = ANNOUNCEMENTS;
                }
                _ => {
                    self.lost.extend(matches!(state, AddressState::Held { .. }).then_some(address));
                    *state = waiting(self.node, address, now_ms);
                }
            }
        }

        !self.lost.is_empty()
    }

    /// `candidates` has the addresses that this node could own, each with a penalty for how unsuitable an owner it
    /// would be, and `present` those that its links have. In the first round, these are the addresses of the previous
    /// process, which are kept without interruption.
    pub fn decide(
        &mut self,
        candidates: &BTreeMap<Ipv4Addr, Penalty>,
        present: &BTreeSet<Ipv4Addr>,
        now_ms: u64,
    ) -> ElectionResult {
        let is_first_round = std::mem::take(&mut self.is_first_round);
        let taken = AddressState::Held { announcements: ANNOUNCEMENTS, announced_ms: now_ms };
        self.states.retain(|address, _| candidates.contains_key(address));
        let mut decision = ElectionResult { lost: std::mem::take(&mut self.lost), ..ElectionResult::default() };
        for (&address, &penalty) in candidates {
            let is_inherited = is_first_round && present.contains(&address);
            let first = || if is_inherited { taken } else { waiting(self.node, address, now_ms) };
            let (state, known) = self.states.entry(address).or_insert_with(|| (first(), penalty));
            *known = penalty;
            if matches!(*state, AddressState::Waiting { until_ms } if until_ms <= now_ms) {
                *state = taken;
            }

            let AddressState::Held { announcements, announced_ms } = state else { continue };
            decision.held.insert(address);
            if *announcements > 0 || now_ms >= *announced_ms + ANNOUNCE_EVERY_MS {
                (*announcements, *announced_ms) = (announcements.saturating_sub(1), now_ms);
                decision.announced.push(address);
            }
        }

        decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 200);
    const STEP_MS: u64 = 50;

    struct Node {
        election: Election,
        freshness: Freshness,
        /// The node's side of a network partition.
        side: u8,
        can_serve: bool,
        penalty: Penalty,
        holds: bool,
        phase_ms: u64,
    }

    struct Link {
        nodes: Vec<Node>,
        now_ms: u64,
        /// The node that last announced the address on side 0.
        announced: Option<usize>,
    }

    impl Link {
        fn new(random: &mut fastrand::Rng) -> Link {
            let count = random.usize(2..7);
            let node = |_| Node {
                election: Election::new(&random.u64(..).to_string()),
                freshness: Freshness::Current,
                side: 0,
                can_serve: true,
                penalty: Penalty::default(),
                holds: false,
                phase_ms: random.u64(..HEARTBEAT_INTERVAL_MS / STEP_MS) * STEP_MS,
            };
            Link { nodes: (0..count).map(node).collect(), now_ms: 0, announced: None }
        }

        /// Returns the owners after this time. Nodes that act in the same step do not hear each other first.
        fn run(&mut self, duration_ms: u64) -> Vec<usize> {
            for _ in 0..duration_ms / STEP_MS {
                self.now_ms += STEP_MS;
                let mut beats = Vec::new();
                for (index, node) in self.nodes.iter_mut().enumerate() {
                    if self.now_ms % HEARTBEAT_INTERVAL_MS != node.phase_ms {
                        continue;
                    }

                    let candidates = node.can_serve.then_some((ADDRESS, node.penalty)).into_iter().collect();
                    let decision = node.election.decide(&candidates, &BTreeSet::new(), self.now_ms);
                    node.holds = !decision.held.is_empty();
                    if !decision.announced.is_empty() && node.side == 0 {
                        self.announced = Some(index);
                    }

                    let held = decision.held.into_iter().chain(decision.lost).collect();
                    let is_outdated = node.freshness == Freshness::Outdated;
                    beats.push((
                        node.side,
                        Heartbeat { node: node.election.node(), is_outdated, penalty: node.penalty, held },
                    ));
                }

                for (side, heartbeat) in beats {
                    for node in self.nodes.iter_mut().filter(|node| node.side == side) {
                        node.holds &= !node.election.on_heartbeat(&heartbeat, node.freshness, self.now_ms);
                    }
                }
            }

            (0..self.nodes.len()).filter(|index| self.nodes[*index].holds).collect()
        }

        /// The one owner after this time. The neighbours must know it.
        fn holder_after(&mut self, duration_ms: u64) -> usize {
            let holders = self.run(duration_ms);
            assert_eq!(holders, Vec::from_iter(self.announced));
            holders[0]
        }
    }

    #[test]
    fn a_vip_has_one_owner_soon_after_each_failure() {
        for seed in 0..200 {
            let mut link = Link::new(&mut fastrand::Rng::with_seed(seed));
            let first = link.holder_after(4_000);
            assert_eq!(link.holder_after(20_000), first, "seed {seed}");

            link.nodes[first].side = 1;
            let on_both_sides = link.run(4_000);
            assert!(on_both_sides.len() == 2 && on_both_sides.contains(&first), "seed {seed}");
            link.nodes[first].side = 0;
            let second = link.holder_after(1_500);

            link.nodes[second].can_serve = false;
            let third = link.holder_after(4_000);
            assert_ne!(third, second, "seed {seed}");
            link.nodes[second].can_serve = true;
            assert_eq!(link.holder_after(10_000), third, "seed {seed}");
        }
    }

    #[test]
    fn only_an_up_to_date_node_takes_over_the_vip_of_an_outdated_one() {
        for seed in 0..50 {
            let mut link = Link::new(&mut fastrand::Rng::with_seed(seed));
            let first = link.holder_after(4_000);
            let other = (first + 1) % link.nodes.len();
            link.nodes.iter_mut().for_each(|node| node.freshness = Freshness::Outdated);
            link.nodes[other].freshness = Freshness::Unsettled;
            assert_eq!(link.holder_after(10_000), first, "seed {seed}");
            link.nodes[other].freshness = Freshness::Current;
            assert_eq!(link.holder_after(4_000), other, "seed {seed}");
        }
    }

    #[test]
    fn an_address_moves_to_the_node_with_the_lowest_penalty_without_a_gap() {
        let ascending = [(0, 0, false), (0, 0, true), (0, 1, false), (0, 99, true), (1, 0, false), (2, 0, false)];
        let ascending = ascending.map(|(ports, unserved, is_avoided)| Penalty::new(ports, unserved, is_avoided));
        for seed in 0..30 {
            let mut link = Link::new(&mut fastrand::Rng::with_seed(seed));
            let mut holder = link.holder_after(4_000);
            for pair in ascending.windows(2) {
                link.nodes.iter_mut().for_each(|node| node.penalty = pair[1]);
                assert_eq!(link.holder_after(5_000), holder, "seed {seed}: all are alike");
                holder = (holder + 1) % link.nodes.len();
                link.nodes[holder].penalty = pair[0];
                assert!((0..4_000 / STEP_MS).all(|_| !link.run(STEP_MS).is_empty()), "seed {seed}");
                assert_eq!(link.holder_after(0), holder, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_restarted_process_keeps_the_vips_of_its_predecessor() {
        let both = [ADDRESS, Ipv4Addr::new(192, 0, 2, 201)].map(|address| (address, Penalty::default())).into();
        assert_eq!(Election::new("a").decide(&both, &[ADDRESS].into(), 0).held, [ADDRESS].into());
    }
}
