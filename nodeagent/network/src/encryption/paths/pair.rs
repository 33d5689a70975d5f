//! This node's end of the WireGuard path to one peer. It probes the path with ICMP echoes, and negotiates a better one
//! with UDP messages called *hellos* (see `hello.rs`). A path is either direct or goes through a relay node.
//!
//! The node with the lower *link address* (its never-relayed address on the WireGuard device, see `peer.rs`) is the
//! *leader*. It pings along the candidate paths, and sends `Use` along the best one that replied. The *follower*
//! switches on `Use`, and the leader on the reply `Using`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::endpoints::EndpointSearch;
use super::health::{Backoff, PathHealth};
use super::hello::{Hello, Leg, Message};
use super::mtu_prober::MtuProber;
use super::{Actions, PathContext, PathReport, PathState, TICK, Via};
use crate::Cidr;
use crate::encryption::device::{PeerChange, PeerState};
use crate::encryption::peer::{Peer, link_address, probe_address};
use crate::path_mtu::SMALL_BYTES;

/// The echo interval on an idle direct path. It is multiplied by the number of peer batches, so an idle node sends no
/// more in a large cluster. The device's counters reveal the failure of a busy path sooner.
const ECHO_DIRECT: Duration = Duration::from_secs(120);
const ECHO_RELAYED: Duration = Duration::from_secs(5);
/// A restarted relay cannot contact a node behind NAT, and that node's device starts a new WireGuard session only when
/// it has data to send.
const ECHO_TO_RELAY_FROM_NAT: Duration = Duration::from_secs(10);
/// The longest delay between the echoes on a broken path. A node that returns sends echoes itself.
const MAX_BACKOFF_BROKEN: Duration = Duration::from_secs(120);
/// The same for the path to a relay, which other paths need.
const MAX_BACKOFF_BROKEN_RELAY: Duration = Duration::from_secs(15);
/// The longest delay between the attempts to make a relayed path direct.
const MAX_BACKOFF_RELAYED: Duration = Duration::from_secs(300);
/// After the first pong through a relay, the leader waits this long for a better one.
const COLLECT_WINDOW: Duration = Duration::from_secs(1);
/// The leader repeats `Use` for this long.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How many echoes follow an agreement on an unresponsive path, one per tick. The first may arrive before the other end
/// has switched.
const TRIAL_ECHOES: u8 = 4;
/// A relay learns the new public address of a node behind NAT from the next keep-alive.
const KEEPALIVE_TO_RELAY_S: u16 = 10;
/// Routers forget an idle UDP connection after 30 s or more.
const KEEPALIVE_S: u16 = 25;
/// The size of a keep-alive in the device's counters.
const KEEPALIVE_BYTES: u64 = 32;
/// A peer without a direct path is reset when nothing has come from it for this long. It exceeds [`KEEPALIVE_S`].
const RESET_AFTER: Duration = Duration::from_secs(30);

/// A path that replied to a ping, with the follower's ticket: a number that is valid for one path switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Offer {
    via: Via,
    ticket: u32,
}

/// The leader's progress towards another path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Negotiation {
    Settled,
    Collecting { best: Offer, until: Duration },
    Proposing { offer: Offer, until: Duration },
}

/// The time, the shared state and the output of one call.
pub(super) struct Step<'a> {
    pub(super) now: Duration,
    pub(super) context: &'a PathContext,
    pub(super) actions: &'a mut Actions,
}

#[derive(Debug)]
pub(super) struct Pair {
    pub(super) peer: Peer,
    pub(super) range_set: BTreeSet<Cidr>,
    pub(super) via: Via,
    pub(super) health: PathHealth,
    pub(super) endpoints: EndpointSearch,
    mtu_prober: MtuProber,
    is_leader: bool,
    negotiation: Negotiation,
    /// Whether both ends have agreed on the current path since its last reply. Such a relay forwards hellos but no
    /// other packets.
    is_agreed_but_unanswered: bool,
    trial_echoes: u8,
    /// The leader's attempts to make a relayed path direct.
    upgrades: Backoff,
    /// `RequestPath` arrives on all paths at once. The leader ignores repeats until this time.
    ignore_path_requests_until: Duration,
    /// The ticket that the follower accepts.
    ticket: u32,
    /// The received and the sent bytes at the last poll of the device.
    counters: (u64, u64),
    /// The earliest time for [`Pair::reset_if_silent`]. `None` from a reset until the next packet of the peer.
    reset_at: Option<Duration>,
}

impl Pair {
    pub(super) fn new(peer: Peer, via: Via, ticket: u32, step: &Step<'_>) -> Self {
        let Step { now, context, .. } = *step;
        let is_leader = context.link_address < link_address(peer.pod_cidr);

        // Two handshakes that cross cancel each other for 5 s. So one end waits, and it is not the end behind NAT.
        let waits = (context.is_behind_nat, is_leader) < (peer.is_behind_nat, !is_leader);
        Self {
            peer,
            range_set: BTreeSet::new(),
            via,
            health: PathHealth::new(if waits { now + TICK } else { now }),
            endpoints: EndpointSearch::default(),
            mtu_prober: MtuProber::new(context.device_mtu),
            is_leader,
            negotiation: Negotiation::Settled,
            is_agreed_but_unanswered: false,
            trial_echoes: 0,
            upgrades: Backoff::from(now),
            ignore_path_requests_until: now,
            ticket,
            counters: (0, 0),
            reset_at: Some(now + RESET_AFTER),
        }
    }

    pub(super) fn link_address(&self) -> Ipv4Addr {
        link_address(self.peer.pod_cidr)
    }

    pub(super) fn keepalive_s(&self, context: &PathContext) -> u16 {
        match (context.is_behind_nat, self.peer.is_relay, self.via) {
            (true, true, _) => KEEPALIVE_TO_RELAY_S,
            (true, false, Via::Direct) => KEEPALIVE_S,
            _ => 0,
        }
    }

    pub(super) fn report(&self, context: &PathContext) -> PathReport {
        let is_measuring = self.health.state == PathState::Works && !self.mtu_prober.is_measured;
        PathReport {
            node: self.peer.name.clone(),
            state: if is_measuring { PathState::Undecided } else { self.health.state },
            relay: context.relay(self.via).map(|relay| relay.name.clone()),
            mtu: self.mtu_prober.mtu(),
        }
    }

    /// Applies the peer's new description and the new shared state.
    pub(super) fn update(&mut self, peer: &Peer, step: &Step<'_>) {
        let Step { now, context, .. } = *step;
        if self.peer != *peer {
            self.peer = peer.clone();
            self.health.probe_now(now);
            self.shorten_backoff();
        }

        if self.mtu_prober.full() != context.device_mtu {
            self.mtu_prober.renew(context.device_mtu);
            self.health.probe_now(now);
        }

        self.endpoints.seen.retain(|relay, _| context.allows(Via::Relay(*relay)));
        if let Negotiation::Collecting { best: offer, .. } | Negotiation::Proposing { offer, .. } = self.negotiation
            && !context.allows(offer.via)
        {
            self.negotiation = Negotiation::Settled;
            self.health.probe_now(now);
        }

        // This is the only unilateral switch. A node that is no longer allowed to relay must get no more packets.
        if !context.allows(self.via) {
            (self.via, self.health) = (Via::Direct, PathHealth::new(now));
            self.mtu_prober.renew(context.device_mtu);
        }
    }

    /// Shortens the delays of a broken or relayed path, because its next attempt may succeed.
    pub(super) fn shorten_backoff(&mut self) {
        self.health.shorten_backoff();
        self.upgrades.shorten_backoff();
    }

    /// Records the peer's state as polled from the device.
    pub(super) fn observe(&mut self, now: Duration, state: &PeerState) {
        let (received_before, sent_before) = std::mem::replace(&mut self.counters, (state.rx_bytes, state.tx_bytes));
        let has_received = state.rx_bytes > received_before;
        let sent = state.tx_bytes.saturating_sub(sent_before);
        self.endpoints.present = state.endpoint;
        self.mtu_prober.record_sent(sent);
        if self.via == Via::Direct {
            self.health.record_traffic(now, sent > KEEPALIVE_BYTES, has_received);
        }
        if has_received {
            self.reset_at = Some(now + RESET_AFTER);
            self.endpoints.record_received(now, &self.peer);
            self.shorten_backoff();
        }
    }

    /// Removes the peer from the device and adds it again, if its direct path has been silent for some time. `state`
    /// must come from a fresh poll.
    ///
    /// WireGuard ignores a handshake whose timestamp is older than the peer's last one, and forgets that timestamp only
    /// with the peer. So a node whose clock went back could not connect. One reset per outage is enough, because only
    /// a packet from the peer sets a new timestamp.
    pub(super) fn reset_if_silent(&mut self, state: &PeerState, step: &mut Step<'_>) {
        let lacks_direct_path = self.via != Via::Direct || self.health.state == PathState::Broken;
        if !lacks_direct_path || self.reset_at.is_none_or(|at| step.now < at) {
            return;
        }

        self.reset_at = None;
        self.counters = (0, 0);

        // A relay also has the ranges of the nodes behind it.
        let allow = state.allowed.iter().copied().collect();
        step.actions.changes.extend([
            PeerChange::Remove(state.key),
            PeerChange::Set { key: state.key, endpoint: state.endpoint, keepalive_s: Some(state.keepalive_s), allow },
        ]);
    }

    /// The time at which [`Pair::tick`] has work.
    pub(super) fn next_work(&self, now: Duration) -> Duration {
        let change = (self.negotiation != Negotiation::Settled || self.trial_echoes > 0).then_some(now);
        let others =
            [change, self.next_upgrade(), self.mtu_prober.round_end(), self.endpoints.next_candidate_time(now)];
        others.into_iter().flatten().fold(self.health.next_echo(), Duration::min)
    }

    fn next_upgrade(&self) -> Option<Duration> {
        (self.is_leader && self.via != Via::Direct).then_some(self.upgrades.next)
    }

    /// Whether the pair's next echo may wait while many others are due.
    pub(super) fn can_wait(&self) -> bool {
        self.via == Via::Direct && !self.health.is_unanswered() && !self.peer.is_relay
    }

    /// Does the work that is due, except for the echoes that [`Pair::probe`] sends.
    pub(super) fn tick(&mut self, step: &mut Step<'_>) {
        let now = step.now;
        match self.negotiation {
            Negotiation::Collecting { best, until } if now >= until => self.propose(best, step),
            Negotiation::Proposing { until, .. } if now >= until => {
                // The follower may have switched, with only its replies lost.
                self.negotiation = Negotiation::Settled;
                self.health.probe_now(now);
            }
            Negotiation::Proposing { offer, .. } => self.send(offer.via, Message::Use(offer.ticket), step),
            Negotiation::Settled | Negotiation::Collecting { .. } => {}
        }

        if self.next_upgrade().is_some_and(|next| now >= next) {
            self.upgrades.record(now, MAX_BACKOFF_RELAYED);
            if !self.health.is_failing(now) {
                self.try_direct(Message::Ping, step);
                self.send(self.via, Message::Ping, step);
            }
        }

        if self.trial_echoes > 0 {
            self.trial_echoes -= 1;
            self.send_echoes(vec![SMALL_BYTES], step);
        }

        let sizes = self.mtu_prober.end_round(now);
        self.send_echoes(sizes, step);
    }

    /// Sends the echoes that are due, and returns whether there were any.
    pub(super) fn probe(&mut self, step: &mut Step<'_>) -> bool {
        if step.now >= self.health.next_echo() {
            self.send_small_echo(step);
            if self.health.is_failing(step.now) {
                self.search_all_paths(step);
            }
            return true;
        }

        let sizes = if self.health.is_unanswered() {
            Vec::new()
        } else {
            self.mtu_prober.check(step.now, self.via != Via::Direct)
        };
        let is_checked = !sizes.is_empty();
        self.send_echoes(sizes, step);
        is_checked
    }

    pub(super) fn on_echo(&mut self, size: u32, step: &mut Step<'_>) {
        self.record_reply(step);
        let sizes = self.mtu_prober.record_reply(step.now, size);
        self.send_echoes(sizes, step);
    }

    /// Handles a message that arrived on the path `via`.
    pub(super) fn on_message(&mut self, via: Via, message: Message, step: &mut Step<'_>) {
        match (self.is_leader, message) {
            (true, Message::RequestPath) if step.now >= self.ignore_path_requests_until => {
                self.ignore_path_requests_until = step.now + TICK;
                self.send_small_echo(step);
                self.search_all_paths(step);
            }
            (true, Message::HolePunch) if self.via != Via::Direct || self.health.is_unanswered() => {
                self.send(Via::Direct, Message::Ping, step);
            }
            (true, Message::Pong(ticket)) => self.on_offer(Offer { via, ticket }, step),
            (true, Message::Using(ticket)) => {
                if matches!(self.negotiation, Negotiation::Proposing { offer, .. } if offer == Offer { via, ticket }) {
                    self.negotiation = Negotiation::Settled;
                    self.agree(via, step);
                }
            }
            (false, Message::Ping) => {
                self.send(via, Message::Pong(self.ticket), step);
                if via != Via::Direct {
                    self.try_direct(Message::HolePunch, step);
                }
            }
            (false, Message::Use(ticket)) if ticket == self.ticket || via == self.via => {
                self.ticket = self.ticket.wrapping_add(1);
                self.send(via, Message::Using(ticket), step);
                self.agree(via, step);
            }
            _ => {}
        }
    }

    fn on_offer(&mut self, offer: Offer, step: &mut Step<'_>) {
        match self.negotiation {
            Negotiation::Proposing { .. } => {}
            _ if offer.via == Via::Direct => self.propose(offer, step),
            Negotiation::Settled if self.health.is_unanswered() => {
                self.negotiation = Negotiation::Collecting { best: offer, until: step.now + COLLECT_WINDOW };
            }
            Negotiation::Collecting { best, until } if self.rank(offer.via, step) <= self.rank(best.via, step) => {
                self.negotiation = Negotiation::Collecting { best: offer, until };
            }
            Negotiation::Settled | Negotiation::Collecting { .. } => {}
        }
    }

    /// Ranks the relays: the current one, then the others by name. If the current one was agreed on but carries no
    /// traffic, the next by name comes first, so that each is tried in turn.
    fn rank<'a>(&self, via: Via, step: &Step<'a>) -> (bool, Option<&'a String>) {
        let [name, present] = [via, self.via].map(|via| step.context.relay(via).map(|relay| &relay.name));
        (if self.is_agreed_but_unanswered { name <= present } else { name != present }, name)
    }

    fn propose(&mut self, offer: Offer, step: &mut Step<'_>) {
        self.negotiation = Negotiation::Proposing { offer, until: step.now + PROPOSAL_TIMEOUT };
        self.send(offer.via, Message::Use(offer.ticket), step);
    }

    /// Switches to the path that both ends have agreed on.
    fn agree(&mut self, via: Via, step: &mut Step<'_>) {
        if (self.via, via) == (Via::Direct, Via::Direct) {
            // The hellos took the same route as pod traffic. So the path works, even if the peer ignores echoes.
            self.record_reply(step);
            let sizes = self.mtu_prober.continue_search(step.now);
            return self.send_echoes(sizes, step);
        }

        if self.via != via {
            if self.via == Via::Direct {
                self.upgrades = Backoff::from(step.now);
            }

            self.via = via;
            self.mtu_prober.renew(step.context.device_mtu);
            let owner = step.context.relay(via).map_or(self.peer.key, |relay| relay.key);
            let allow = self.range_set.iter().copied().collect();
            let keepalive_s = self.keepalive_s(step.context);
            step.actions.changes.extend([
                PeerChange::Set { key: owner, endpoint: None, keepalive_s: None, allow },
                PeerChange::Set { key: self.peer.key, endpoint: None, keepalive_s: Some(keepalive_s), allow: vec![] },
            ]);
        }

        self.is_agreed_but_unanswered = true;
        if self.health.is_unanswered() {
            // The delays stay long, because this path may be as useless as the last one.
            self.trial_echoes = TRIAL_ECHOES;
        } else {
            self.health.probe_now(step.now);
        }
    }

    fn record_reply(&mut self, step: &Step<'_>) {
        let pause = match self.via {
            Via::Relay(_) => ECHO_RELAYED,
            Via::Direct if self.peer.is_relay && step.context.is_behind_nat => ECHO_TO_RELAY_FROM_NAT,
            Via::Direct => ECHO_DIRECT * step.context.rounds,
        };
        self.health.record_reply(step.now + pause);
        (self.is_agreed_but_unanswered, self.trial_echoes) = (false, 0);
        if matches!(self.negotiation, Negotiation::Collecting { .. }) {
            self.negotiation = Negotiation::Settled;
        }
    }

    /// Contacts the other end on all candidate paths.
    fn search_all_paths(&mut self, step: &mut Step<'_>) {
        let message = if self.is_leader { Message::Ping } else { Message::RequestPath };
        self.try_direct(message, step);
        for relay in step.context.relays.keys().filter(|relay| **relay != self.link_address()) {
            self.send(Via::Relay(*relay), message, step);
        }
    }

    fn try_direct(&mut self, message: Message, step: &mut Step<'_>) {
        self.endpoints.search(step.now);
        self.send(Via::Direct, message, step);
    }

    fn send(&self, via: Via, message: Message, step: &mut Step<'_>) {
        step.actions.hellos.push(match via {
            Via::Direct => (self.link_address(), Hello { message, leg: Leg::Direct }),
            Via::Relay(relay) => (relay, Hello { message, leg: Leg::ToRelay { to: self.link_address() } }),
        });
    }

    fn send_small_echo(&mut self, step: &mut Step<'_>) {
        self.health
            .record_echo(step.now, if self.peer.is_relay { MAX_BACKOFF_BROKEN_RELAY } else { MAX_BACKOFF_BROKEN });
        self.send_echoes(vec![SMALL_BYTES], step);
    }

    fn send_echoes(&self, sizes: Vec<u32>, step: &mut Step<'_>) {
        step.actions.echoes.extend(sizes.into_iter().map(|size| (probe_address(self.peer.pod_cidr), size)));
    }
}
