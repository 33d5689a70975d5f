//! Chooses a chaos run's faults from the seed, and determines which pod containers a fault may terminate. There is no
//! I/O here.

use super::super::{NODES, SERVERS};
use super::random::Random;
use std::fmt;
use std::time::Duration;

/// The containers that are neither API servers nor nodes.
const SCHEDULERS: &[&str] = &["scheduler-1", "scheduler-2"];
const REGISTRY: &[&str] = &["registry"];
/// The length of a short fault, in seconds. It is so short that no pod may move off an affected node.
const SHORT: u64 = 6;
/// The length of a medium fault, in seconds. By then each client of an affected API server has switched to another one.
const MEDIUM: u64 = 14;
/// The length of a long fault, in seconds. By then the pods that may move have left a lost node.
const LONG: u64 = 33;

/// The way in which a container fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// All processes of the container get SIGKILL. The container later starts again with its volumes, like a machine
    /// after a power cut.
    Kill,
    /// The kernel freezes all processes of the container.
    Pause,
    /// The container neither receives nor sends packets.
    Cut,
    /// The container receives packets, but the packets that it sends are dropped.
    Mute,
}

/// One round's fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub action: Action,
    /// The names of services in `deploy/compose.yaml`.
    pub victims: Vec<&'static str>,
    pub length: Duration,
}

/// Each kind of fault: the action, the possible victims, how many of them are chosen, and the length in seconds. An
/// empty list of victims means that the fault hits all containers.
const KINDS: [(Action, &[&str], usize, u64); 14] = [
    (Action::Kill, &SERVERS, 1, SHORT),
    (Action::Pause, &SERVERS, 1, MEDIUM),
    (Action::Cut, &SERVERS, 1, MEDIUM),
    (Action::Kill, &SERVERS, 2, LONG),
    (Action::Kill, SCHEDULERS, 2, SHORT),
    (Action::Pause, SCHEDULERS, 1, SHORT),
    (Action::Kill, REGISTRY, 1, SHORT),
    (Action::Kill, NODES, 1, SHORT),
    (Action::Kill, NODES, 2, LONG),
    (Action::Pause, NODES, 1, LONG),
    (Action::Cut, NODES, 1, SHORT),
    (Action::Cut, NODES, 2, LONG),
    (Action::Mute, NODES, 1, LONG),
    (Action::Kill, &[], 0, 1),
];

/// The endless sequence of faults of a seed. Each kind comes once before any kind comes again.
pub fn faults(seed: u64) -> impl Iterator<Item = Fault> {
    let mut random = Random(seed);
    let all_kinds = move || {
        let fault = |(action, candidates, count, seconds): (Action, &[&'static str], usize, u64)| {
            let mut victims = random.shuffled(candidates);
            victims.truncate(count);
            if victims.is_empty() {
                victims = [&SERVERS[..], SCHEDULERS, REGISTRY, NODES].concat();
            }
            Fault { action, victims, length: Duration::from_secs(seconds) }
        };
        let faults: Vec<Fault> = KINDS.into_iter().map(fault).collect();
        let order = random.shuffled(&(0..faults.len()).collect::<Vec<_>>());
        order.into_iter().map(|index| faults[index].clone()).collect::<Vec<_>>()
    };
    std::iter::repeat_with(all_kinds).flatten()
}

impl Fault {
    /// Whether the fault may terminate a container on this node. `is_movable` says whether the container's pod moves
    /// when its node is lost.
    pub fn may_terminate_container(&self, node: &str, is_movable: bool) -> bool {
        let is_hit = self.victims.contains(&node);
        let stops_the_store = self.victims.iter().filter(|victim| SERVERS.contains(victim)).count() * 2 > SERVERS.len();
        let ends_leases = stops_the_store || is_hit && self.length.as_secs() > SHORT;
        is_hit && self.action == Action::Kill || is_movable && ends_leases
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = format!("{:?}", self.action).to_lowercase();
        write!(f, "{verb} {} for {} s", self.victims.join(", "), self.length.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_the_order_of_all_fault_kinds() {
        let first = |seed| faults(seed).take(KINDS.len()).collect::<Vec<_>>();
        assert_eq!(first(1), first(1));
        assert_ne!(first(1), first(2));
        assert_eq!(first(1).iter().filter(|fault| fault.victims.len() == 11).count(), 1);
        assert_eq!(first(1).iter().filter(|fault| fault.action == Action::Pause).count(), 3);
    }

    #[test]
    fn a_fault_may_terminate_only_certain_containers() {
        // The last column says whether the fault may terminate an ordinary pod, and a movable pod, on node-1.
        for (action, victims, seconds, ends) in [
            (Action::Kill, vec!["node-1"], SHORT, (true, true)),
            (Action::Kill, vec!["node-2"], LONG, (false, false)),
            (Action::Cut, vec!["node-1"], SHORT, (false, false)),
            (Action::Pause, vec!["node-1"], LONG, (false, true)),
            (Action::Kill, vec!["api-1"], LONG, (false, false)),
            (Action::Kill, vec!["api-1", "api-3"], LONG, (false, true)),
        ] {
            let fault = Fault { action, victims, length: Duration::from_secs(seconds) };
            assert_eq!(
                (fault.may_terminate_container("node-1", false), fault.may_terminate_container("node-1", true)),
                ends,
                "{fault}"
            );
        }
    }
}
