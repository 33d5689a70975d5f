//! Decides whether WireGuard traffic for each peer goes directly or through a relay node. [`Paths`] is a state machine
//! without I/O. Its inputs are the time, the device's counters, ICMP echo replies and *hellos* (negotiation messages
//! from other node agents), and its output is [`Actions`]. Peers are identified by their *link address*, an address on
//! their WireGuard device that is never relayed (see `peer.rs`).
//!
//! WireGuard accepts a range only from the peer to which it sends that range. So a path works only if both ends have
//! chosen it, and neither end changes it alone. A path therefore stays as it is while one of the agents is down.
//!
//! | file | what it does |
//! |---|---|
//! | `table.rs` | compares the cluster's nodes with the device's peers |
//! | `pair.rs` | negotiates the path to one peer |
//! | `hello.rs` | the messages between the agents |
//! | `health.rs` | schedules echo probes, and decides whether a path works |
//! | `mtu_prober.rs` | schedules MTU probes |
//! | `endpoints.rs` | chooses the endpoint of a peer |
//! | `simulation/` | simulates WireGuard, NAT and a network in virtual time, for the tests |

mod endpoints;
mod health;
mod hello;
mod mtu_prober;
mod pair;
#[cfg(test)]
mod simulation;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

pub(crate) use self::endpoints::LocalAddress;
use self::endpoints::LocalNetworks;
use self::hello::{Hello, Leg};
use self::pair::{Pair, Step};
use self::table::DevicePeers;
use super::device::{PeerChange, PeerState};
use super::key::PublicKey;
use super::peer::{OwnNode, Peer, link_address, probe_address, range_sets};

/// The minimum interval between ticks. Each tick visits all peers.
const TICK: Duration = Duration::from_millis(500);
/// The minimum interval between two polls of the device's peers.
const BUSY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval for the counters of an idle link.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of direct paths for which one tick begins a probe.
const PROBES_AT_A_TIME: usize = 64;

/// Whether a path carries packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PathState {
    /// The first probe, including MTU discovery, has not finished.
    Undecided,
    Works,
    Broken,
    /// The node was not added to the device, because another node has the same key or range.
    Conflict,
}

/// The path to one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PathReport {
    pub(crate) node: String,
    pub(crate) state: PathState,
    /// The name of the relay. `None` if the path is direct.
    pub(crate) relay: Option<String>,
    /// The largest packet that the path carries, in bytes, if that is less than the device's MTU.
    pub(crate) mtu: Option<u32>,
}

/// The properties of this node that affect path selection.
#[derive(Debug, Clone)]
pub(crate) struct LocalNodeInfo {
    pub(crate) node: OwnNode,
    pub(crate) is_behind_nat: bool,
    pub(crate) addresses: Vec<LocalAddress>,
    pub(crate) device_mtu: u32,
}

/// The actions that the caller must perform, in field order.
#[derive(Debug, Default)]
pub(crate) struct Actions {
    pub(crate) changes: Vec<PeerChange>,
    /// Each hello with the link address of its receiver.
    pub(crate) hellos: Vec<(Ipv4Addr, Hello)>,
    /// The destination and size of each echo request.
    pub(crate) echoes: Vec<(Ipv4Addr, u32)>,
}

/// A path: the direct one, or that through the relay with this link address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Via {
    Direct,
    Relay(Ipv4Addr),
}

#[derive(Debug, PartialEq, Eq)]
struct Relay {
    name: String,
    key: PublicKey,
}

/// The state that all pairs share.
#[derive(Debug, PartialEq, Eq)]
struct PathContext {
    link_address: Ipv4Addr,
    is_behind_nat: bool,
    device_mtu: u32,
    /// The number of groups of [`PROBES_AT_A_TIME`] peers, at least 1.
    rounds: u32,
    networks: LocalNetworks,
    /// The allowed relays, by link address.
    relays: BTreeMap<Ipv4Addr, Relay>,
}

impl PathContext {
    fn relay(&self, via: Via) -> Option<&Relay> {
        if let Via::Relay(address) = via { self.relays.get(&address) } else { None }
    }

    fn allows(&self, via: Via) -> bool {
        via == Via::Direct || self.relay(via).is_some()
    }
}

/// The paths to all peers. Each `now` is the time since any fixed moment, on a monotonic clock.
#[derive(Debug)]
pub(crate) struct Paths {
    context: PathContext,
    /// By link address.
    pairs: BTreeMap<Ipv4Addr, Pair>,
    /// The nodes that are excluded because of a key or range conflict.
    conflicts: Vec<String>,
    first_ticket: u32,
    last_tick: Duration,
    next_tick: Duration,
    last_poll: Duration,
    /// The link's packet count at the last poll.
    link_packets: u64,
    actions: Actions,
}

impl Paths {
    /// `random` must differ between agent runs, so that hellos for an earlier run have no effect.
    pub(crate) fn new(random: u32) -> Self {
        let context = PathContext {
            link_address: Ipv4Addr::UNSPECIFIED,
            is_behind_nat: false,
            device_mtu: 0,
            rounds: 1,
            networks: LocalNetworks::default(),
            relays: BTreeMap::new(),
        };
        Self {
            context,
            pairs: BTreeMap::new(),
            conflicts: Vec::new(),
            first_ticket: random,
            last_tick: Duration::ZERO,
            next_tick: Duration::ZERO,
            last_poll: Duration::ZERO,
            link_packets: 0,
            actions: Actions::default(),
        }
    }

    /// Replaces the peers. `device` has the device's current peers. The actions also undo changes by other processes.
    pub(crate) fn set_peers(&mut self, now: Duration, own: &LocalNodeInfo, peers: &[Peer], device: &[PeerState]) {
        let device = DevicePeers::new(device);
        let all = peers.iter().zip(range_sets(&own.node, peers)).zip(device.admits(&own.node, peers));
        let (admitted, conflicts): (Vec<_>, Vec<_>) = all.partition(|(_, is_admitted)| *is_admitted);
        self.conflicts = conflicts.into_iter().map(|((peer, _), _)| peer.name.clone()).collect();
        let relays = admitted.iter().map(|((peer, _), _)| peer).filter(|peer| peer.is_relay);
        let relays = relays.map(|peer| (link_address(peer.pod_cidr), Relay { name: peer.name.clone(), key: peer.key }));
        let context = PathContext {
            link_address: link_address(own.node.pod_cidr),
            is_behind_nat: own.is_behind_nat,
            device_mtu: own.device_mtu,
            rounds: peers.len().div_ceil(PROBES_AT_A_TIME).max(1) as u32,
            networks: LocalNetworks::new(&own.node, &own.addresses),
            relays: relays.collect(),
        };
        if self.context != context {
            self.context = context;
            self.pairs.values_mut().for_each(Pair::shorten_backoff);
        }

        let step = Step { now, context: &self.context, actions: &mut self.actions };
        let mut before = std::mem::take(&mut self.pairs);
        for ((peer, range_set), _) in admitted {
            let known = before.remove(&link_address(peer.pod_cidr)).filter(|pair| pair.peer.key == peer.key);
            let mut pair = known.unwrap_or_else(|| {
                Pair::new(peer.clone(), device.path_to(peer, step.context), self.first_ticket, &step)
            });
            pair.range_set = range_set;
            pair.update(peer, &step);
            if let Some(state) = device.get(peer.key) {
                pair.observe(now, state);
            }
            if pair.endpoints.present.is_none() {
                pair.endpoints.turn(now, peer, &step.context.networks);
            }
            self.pairs.insert(pair.link_address(), pair);
        }

        self.actions.changes.extend(device.changes_for(&self.pairs, &self.context));
        self.next_tick = now;
    }

    /// The time for the next call of [`Paths::tick`]. `None` without peers.
    pub(crate) fn next_tick(&self) -> Option<Duration> {
        (!self.pairs.is_empty()).then_some(self.next_tick)
    }

    /// Does the work that is due. `link_packets` is any sum of the link's counters. `read_peers` reads the device's
    /// peers. That is costly in a large cluster, so it is called only if the counters have changed or an endpoint must
    /// change.
    pub(crate) fn tick(
        &mut self,
        now: Duration,
        link_packets: u64,
        read_peers: impl FnOnce() -> Option<Vec<PeerState>>,
    ) {
        let has_moved = link_packets != self.link_packets;
        let is_turn = |pair: &Pair| pair.endpoints.next_candidate_time(now).is_some_and(|turn| now >= turn);
        let wants_poll = now >= self.last_poll + BUSY_POLL_INTERVAL && (has_moved || self.pairs.values().any(is_turn));
        let states = if wants_poll { read_peers() } else { None };
        if states.is_some() {
            (self.last_poll, self.link_packets) = (now, link_packets);
        }

        let states: BTreeMap<PublicKey, &PeerState> = states.iter().flatten().map(|state| (state.key, state)).collect();
        let step = &mut Step { now, context: &self.context, actions: &mut self.actions };
        let mut probes = 0;
        let mut next = now + if has_moved { BUSY_POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
        for pair in self.pairs.values_mut() {
            if let Some(state) = states.get(&pair.peer.key) {
                pair.observe(now, state);
                pair.reset_if_silent(state, step);
                // Only a fresh poll proves that no packet has come from the current endpoint.
                if is_turn(pair) {
                    let endpoint = pair.endpoints.turn(now, &pair.peer, &step.context.networks);
                    let change = PeerChange::Set { key: pair.peer.key, endpoint, keepalive_s: None, allow: Vec::new() };
                    step.actions.changes.extend(endpoint.is_some().then_some(change));
                }
            }

            pair.tick(step);
            if !pair.can_wait() {
                pair.probe(step);
            } else if probes < PROBES_AT_A_TIME {
                probes += usize::from(pair.probe(step));
            }
            next = next.min(pair.next_work(now));
        }

        (self.last_tick, self.next_tick) = (now, next.max(now + TICK));
    }

    /// Handles a UDP packet from the hello port of the address `sender`.
    pub(crate) fn on_hello(&mut self, now: Duration, sender: Ipv4Addr, packet: &[u8]) {
        let Some(Hello { message, leg }) = Hello::parse(packet) else { return };
        let (from, via, seen) = match leg {
            Leg::Direct => (sender, Via::Direct, None),
            Leg::FromRelay { from, seen } => (from, Via::Relay(sender), seen),
            Leg::ToRelay { to } => {
                // This node can forward the packets of pods only between two peers that it reaches directly.
                let direct = |address| self.pairs.get(&address).filter(|pair| pair.via == Via::Direct);
                if let (Some(pair), Some(_)) = (direct(sender), direct(to)) {
                    let leg = Leg::FromRelay { from: sender, seen: pair.endpoints.present };
                    self.actions.hellos.push((to, Hello { message, leg }));
                }
                return;
            }
        };

        let is_allowed = self.context.allows(via) && via != Via::Relay(from);
        let Some(pair) = self.pairs.get_mut(&from).filter(|_| is_allowed) else { return };
        pair.endpoints.seen.extend(seen.map(|seen| (sender, seen)));
        pair.on_message(via, message, &mut Step { now, context: &self.context, actions: &mut self.actions });
        self.next_tick = self.next_tick.min(pair.next_work(now).max(self.last_tick + TICK));
    }

    /// Handles the reply to an echo.
    pub(crate) fn on_echo(&mut self, now: Duration, sender: Ipv4Addr, size: u32) {
        let pair = self.pairs.get_mut(&Ipv4Addr::from_bits(sender.to_bits() & !1));
        let Some(pair) = pair.filter(|pair| probe_address(pair.peer.pod_cidr) == sender) else { return };
        let is_relay_back = pair.peer.is_relay && pair.health.state == PathState::Broken;
        pair.on_echo(size, &mut Step { now, context: &self.context, actions: &mut self.actions });
        if is_relay_back {
            self.pairs.values_mut().for_each(Pair::shorten_backoff);
        }
    }

    pub(crate) fn take_actions(&mut self) -> Actions {
        std::mem::take(&mut self.actions)
    }

    /// The paths to all peers, by name.
    pub(crate) fn report(&self) -> Vec<PathReport> {
        let conflict =
            |node: &String| PathReport { node: node.clone(), state: PathState::Conflict, relay: None, mtu: None };
        let pairs = self.pairs.values().map(|pair| pair.report(&self.context));
        let mut report: Vec<PathReport> = pairs.chain(self.conflicts.iter().map(conflict)).collect();
        report.sort_by(|one, other| one.node.cmp(&other.node));
        report
    }
}
