//! A simulated WireGuard device with the behaviour that matters for path selection: allowed IPs, roaming, sessions and
//! timers. It follows section 6 of "WireGuard: Next Generation Kernel Network Tunnel".

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::encryption::device::{PeerChange, PeerState};
use crate::encryption::key::PublicKey;

const REKEY_TIMEOUT: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
const REKEY_ATTEMPT_TIME: Duration = Duration::from_secs(90);
const REKEY_AFTER_TIME: Duration = Duration::from_secs(120);
const REJECT_AFTER_TIME: Duration = Duration::from_secs(180);

/// A packet inside the WireGuard tunnel. It carries pod traffic, an ICMP echo, or a path negotiation message (`Hello`).
#[derive(Debug, Clone)]
pub(super) struct Inner {
    pub(super) from: Ipv4Addr,
    pub(super) to: Ipv4Addr,
    pub(super) bytes: u32,
    pub(super) content: Content,
}

#[derive(Debug, Clone)]
pub(super) enum Content {
    Hello(Vec<u8>),
    EchoRequest,
    EchoReply,
    /// A pod's request and its reply, with the time of the request.
    Request(Duration),
    Answer(Duration),
}

/// A packet on the wire. Its session is identified by the time of the handshake initiation.
#[derive(Debug, Clone)]
pub(super) enum Outer {
    Initiation(Duration),
    Response(Duration),
    /// Without an inner packet, it is a keep-alive.
    Data(Duration, Option<Inner>),
}

impl Outer {
    pub(super) fn bytes(&self) -> u32 {
        match self {
            Self::Initiation(_) => 148,
            Self::Response(_) => 92,
            Self::Data(_, inner) => 32 + inner.as_ref().map_or(0, |inner| inner.bytes),
        }
    }
}

#[derive(Debug)]
struct Session {
    state: PeerState,
    /// The session for sending, and whether this end initiated it.
    current: Option<(Duration, bool)>,
    accepted: Vec<Duration>,
    /// The initiation that waits for its response.
    pending: Option<Duration>,
    last_initiation: Option<Duration>,
    /// The timestamp of the newest initiation from the peer.
    newest_timestamp: Duration,
    staged: Vec<Option<Inner>>,
    /// When to retry the initiation, and when to give up.
    retry: Option<(Duration, Duration)>,
    passive_keepalive: Option<Duration>,
    new_handshake: Option<Duration>,
    last_traffic: Duration,
    outbox: Vec<Outer>,
}

impl Session {
    fn new(key: PublicKey) -> Self {
        Self {
            state: PeerState {
                key,
                endpoint: None,
                allowed: BTreeSet::new(),
                keepalive_s: 0,
                rx_bytes: 0,
                tx_bytes: 0,
            },
            current: None,
            accepted: Vec::new(),
            pending: None,
            last_initiation: None,
            newest_timestamp: Duration::ZERO,
            staged: Vec::new(),
            retry: None,
            passive_keepalive: None,
            new_handshake: None,
            last_traffic: Duration::ZERO,
            outbox: Vec::new(),
        }
    }

    fn emit(&mut self, now: Duration, packet: Outer) {
        (self.last_traffic, self.passive_keepalive) = (now, None);
        if self.state.endpoint.is_some() {
            self.state.tx_bytes += u64::from(packet.bytes());
            self.outbox.push(packet);
        }
    }

    fn initiate(&mut self, now: Duration, give_up: Duration) {
        if self.last_initiation.is_none_or(|last| now >= last + REKEY_TIMEOUT) {
            // The jitter differs between the ends of a pair.
            let jitter = Duration::from_millis(u64::from(self.state.key.0[1]) % 6 * 60);
            self.retry = Some((now + REKEY_TIMEOUT + jitter, give_up));
            (self.pending, self.last_initiation) = (Some(now), Some(now));
            self.emit(now, Outer::Initiation(now));
        }
    }

    fn send(&mut self, now: Duration, inner: Option<Inner>) {
        let Some((session, is_initiator)) = self.current.filter(|(born, _)| now < *born + REJECT_AFTER_TIME) else {
            self.staged.drain(..self.staged.len().saturating_sub(127));
            self.staged.push(inner);
            self.last_traffic = now;
            return self.initiate(now, now + REKEY_ATTEMPT_TIME);
        };

        if inner.is_some() {
            self.new_handshake.get_or_insert(now + KEEPALIVE_TIMEOUT + REKEY_TIMEOUT);
        }

        self.emit(now, Outer::Data(session, inner));
        if is_initiator && now >= session + REKEY_AFTER_TIME {
            self.initiate(now, now + REKEY_ATTEMPT_TIME);
        }
    }

    fn begin(&mut self, now: Duration, session: Duration, is_initiator: bool) {
        (self.current, self.retry) = (Some((session, is_initiator)), None);
        if is_initiator && self.staged.is_empty() {
            self.staged.push(None);
        }
        for inner in std::mem::take(&mut self.staged) {
            self.send(now, inner);
        }
    }

    fn receive(&mut self, now: Duration, source: SocketAddr, packet: Outer, timestamp: Duration) -> Option<Inner> {
        match packet {
            // The protection against replays, section 5.1.
            Outer::Initiation(_) if timestamp <= self.newest_timestamp => return None,
            Outer::Initiation(_) => self.newest_timestamp = timestamp,
            Outer::Response(session) if self.pending != Some(session) => return None,
            Outer::Data(session, _) if !self.accepted.contains(&session) => return None,
            _ => {}
        }

        self.state.rx_bytes += u64::from(packet.bytes());
        (self.state.endpoint, self.last_traffic, self.new_handshake) = (Some(source), now, None);
        if let Outer::Initiation(session) | Outer::Response(session) = packet {
            // An incoming initiation cancels this end's pending one.
            self.pending = None;
            self.accepted.push(session);
        }

        match packet {
            Outer::Initiation(session) => self.emit(now, Outer::Response(session)),
            Outer::Response(session) => self.begin(now, session, true),
            Outer::Data(session, inner) => {
                if self.current.is_none_or(|(current, _)| current < session) {
                    self.begin(now, session, false);
                }
                let inner = inner?;
                self.passive_keepalive.get_or_insert(now + KEEPALIVE_TIMEOUT);
                return self.allows(inner.from).then_some(inner);
            }
        }

        None
    }

    fn run_timers(&mut self, now: Duration) {
        match self.retry.take_if(|(at, _)| now >= *at) {
            Some((_, give_up)) if now < give_up => self.initiate(now, give_up),
            Some(_) => self.staged.clear(),
            None => {}
        }

        if self.new_handshake.take_if(|at| now >= *at).is_some() {
            self.initiate(now, now + REKEY_ATTEMPT_TIME);
        }

        let pause = Duration::from_secs(self.state.keepalive_s.into());
        let is_passive_due = self.passive_keepalive.take_if(|at| now >= *at).is_some();
        if is_passive_due || (!pause.is_zero() && now >= self.last_traffic + pause) {
            self.send(now, None);
        }
    }

    fn allows(&self, ip: Ipv4Addr) -> bool {
        self.state.allowed.iter().any(|range| range.contains(ip))
    }
}

#[derive(Debug, Default)]
pub(in crate::encryption::paths) struct SimulatedDevice {
    peers: BTreeMap<PublicKey, Session>,
    /// As with wireguard-go, the link counts no handshakes and no keep-alives.
    pub(super) link_packets: u64,
    /// How often a peer was removed.
    pub(in crate::encryption::paths) removals: usize,
}

impl SimulatedDevice {
    pub(in crate::encryption::paths) fn peers(&self) -> Vec<PeerState> {
        self.peers.values().map(|peer| peer.state.clone()).collect()
    }

    /// The peer that gets the packets for this address.
    pub(in crate::encryption::paths) fn owner_of(&self, ip: Ipv4Addr) -> Option<PublicKey> {
        self.peers.values().find(|peer| peer.allows(ip)).map(|peer| peer.state.key)
    }

    pub(in crate::encryption::paths) fn apply(&mut self, now: Duration, changes: &[PeerChange]) {
        for change in changes {
            if let PeerChange::Set { allow: ranges, .. } | PeerChange::Disallow(ranges) = change {
                for peer in self.peers.values_mut() {
                    peer.state.allowed.retain(|range| !ranges.contains(range));
                }
            }

            match change {
                PeerChange::Set { key, endpoint, keepalive_s, allow } => {
                    let peer = self.peers.entry(*key).or_insert_with(|| Session::new(*key));
                    peer.state.allowed.extend(allow);
                    peer.state.endpoint = endpoint.or(peer.state.endpoint);
                    let new = keepalive_s.unwrap_or(peer.state.keepalive_s);
                    if std::mem::replace(&mut peer.state.keepalive_s, new) == 0 && new != 0 {
                        peer.send(now, None);
                    }
                }
                PeerChange::Remove(key) => self.removals += usize::from(self.peers.remove(key).is_some()),
                PeerChange::Disallow(_) => {}
            }
        }
    }

    pub(super) fn send(&mut self, now: Duration, inner: Inner) {
        self.link_packets += 1;
        if let Some(peer) = self.peers.values_mut().find(|peer| peer.allows(inner.to)) {
            peer.send(now, Some(inner));
        }
    }

    /// `timestamp` is the sender's wall clock when it sent the packet.
    pub(super) fn receive(
        &mut self,
        now: Duration,
        from: PublicKey,
        source: SocketAddr,
        packet: Outer,
        timestamp: Duration,
    ) -> Option<Inner> {
        let inner = self.peers.get_mut(&from)?.receive(now, source, packet, timestamp)?;
        self.link_packets += 1;
        Some(inner)
    }

    /// Runs the timers, and returns the packets for the wire.
    pub(super) fn output(&mut self, now: Duration) -> Vec<(PublicKey, SocketAddr, Outer)> {
        let mut output = Vec::new();
        for peer in self.peers.values_mut() {
            peer.run_timers(now);
            while let (Some(endpoint), false) = (peer.state.endpoint, peer.outbox.is_empty()) {
                output.push((peer.state.key, endpoint, peer.outbox.remove(0)));
            }
        }
        output
    }
}
