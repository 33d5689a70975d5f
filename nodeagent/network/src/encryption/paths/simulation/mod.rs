//! Simulates a cluster in virtual time, to test the choice between direct and relayed WireGuard paths: node agents,
//! WireGuard devices, NAT routers, and a network that loses and delays packets.

mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

pub(super) use self::wireguard::SimulatedDevice;
use self::wireguard::{Content, Inner, Outer};
use super::tests::{DEVICE_MTU, PORT, local_info, peer};
use super::{LocalAddress, LocalNodeInfo, PathState, Paths};
use crate::encryption::key::PublicKey;
use crate::encryption::peer::{OwnNode, Peer, link_address, probe_address};
use crate::encryption::testing::Uplink;

const STEP: Duration = Duration::from_millis(50);
/// The shortest time for which common routers remember an idle UDP connection.
const NAT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Node {
    /// The node as the API server describes it.
    pub(super) peer: Peer,
    pub(super) uplink: Uplink,
    pub(super) public_addresses: Vec<IpAddr>,
    pub(super) device: SimulatedDevice,
    pub(super) agent: Option<Paths>,
    /// The machine sends and receives nothing.
    pub(super) is_down: bool,
    pub(super) is_removed: bool,
    /// The difference between the machine's wall clock and the simulation's time.
    pub(super) clock_offset: Duration,
    pub(super) forwards: bool,
    pub(super) answers_echoes: bool,
    /// The largest inner packet that the node's uplink carries.
    pub(super) mtu: u32,
    pub(super) sent_packets: usize,
    /// The number of times that the agent has read the device's peers in a tick.
    pub(super) polls: usize,
    /// The router's public port and its last use, for each remote endpoint.
    pub(super) connections: BTreeMap<SocketAddr, (u16, Duration)>,
    next_requests: Duration,
    /// The time of the last request that got a reply, for each address.
    answered: BTreeMap<Ipv4Addr, Duration>,
}

impl Node {
    fn is_present(&self) -> bool {
        !self.is_down && !self.is_removed
    }

    fn node_info(&self) -> LocalNodeInfo {
        let Peer { key, pod_cidr, address, is_behind_nat, .. } = self.peer;
        let addresses = self.public_addresses.iter().map(|ip| LocalAddress { ip: *ip, netmask: *ip }).collect();
        let node_info = local_info(0);
        LocalNodeInfo {
            node: OwnNode { key, pod_cidr, address, ..node_info.node },
            is_behind_nat,
            addresses,
            ..node_info
        }
    }

    fn perform(&mut self, now: Duration) {
        let Some(actions) = self.agent.as_mut().map(Paths::take_actions) else { return };
        self.device.apply(now, &actions.changes);
        for (to, hello) in actions.hellos {
            let content = Content::Hello(hello.encode());
            self.device.send(now, Inner { from: link_address(self.peer.pod_cidr), to, bytes: 56, content });
        }
        for (to, bytes) in actions.echoes {
            let from = probe_address(self.peer.pod_cidr);
            self.device.send(now, Inner { from, to, bytes, content: Content::EchoRequest });
        }
    }

    fn deliver(&mut self, now: Duration, inner: Inner) {
        let own = self.peer.pod_cidr;
        if ![link_address(own), probe_address(own), own.gateway()].contains(&inner.to) {
            return if self.forwards {
                self.device.send(now, inner)
            };
        }

        let response = |content| Inner { from: inner.to, to: inner.from, bytes: inner.bytes, content };
        match (&inner.content, &mut self.agent) {
            (Content::Hello(packet), Some(agent)) => agent.on_hello(now, inner.from, packet),
            (Content::EchoReply, Some(agent)) => agent.on_echo(now, inner.from, inner.bytes),
            (Content::EchoRequest, _) if self.answers_echoes => self.device.send(now, response(Content::EchoReply)),
            (Content::Request(at), _) => self.device.send(now, response(Content::Answer(*at))),
            (Content::Answer(at), _) => drop(self.answered.insert(inner.from, *at)),
            _ => {}
        }
    }

    /// The source that the internet sees on a packet to `to`.
    fn source_for(&mut self, now: Duration, to: SocketAddr, random_port: u16) -> Option<SocketAddr> {
        let ip = *self.public_addresses.iter().find(|ip| ip.is_ipv4() == to.is_ipv4())?;
        let known = self.connections.get(&to).filter(|(_, used)| now < *used + NAT_TIMEOUT).map(|(port, _)| *port);
        let port = known.unwrap_or(if self.uplink == Uplink::NatWithRandomPorts { random_port } else { PORT });
        self.connections.insert(to, (port, now));
        Some(SocketAddr::new(ip, port))
    }

    fn lets_in(&mut self, now: Duration, source: SocketAddr, port: u16) -> bool {
        match self.connections.get_mut(&source) {
            Some((open, used)) if *open == port && now < *used + NAT_TIMEOUT => {
                *used = now;
                true
            }
            _ => !self.peer.is_behind_nat && port == PORT,
        }
    }
}

struct InFlightPacket {
    sender: usize,
    keys: (PublicKey, PublicKey),
    source: SocketAddr,
    target: SocketAddr,
    packet: Outer,
    /// The sender's wall clock.
    timestamp: Duration,
}

pub(super) struct Cluster {
    pub(super) now: Duration,
    pub(super) nodes: Vec<Node>,
    pub(super) random: fastrand::Rng,
    /// The fraction of packets that are lost.
    pub(super) loss: f64,
    /// Each packet is delayed by a random time up to this limit, so packets are reordered.
    pub(super) max_delay_ms: u64,
    /// The packets from the first node to the second are lost.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    /// Whether each node's pods send a request to each other node, about twice a second.
    pub(super) has_traffic: bool,
    flights: BTreeMap<Duration, Vec<InFlightPacket>>,
}

impl Cluster {
    /// Starts the nodes `n0`, `n1` and so on. Those in `relays` are relays.
    pub(super) fn new(seed: u64, uplinks: &[Uplink], relays: &[usize]) -> Self {
        let nodes = (0..).zip(uplinks).map(|(number, uplink)| node(number, *uplink, relays.contains(&number.into())));
        let mut cluster = Self {
            now: Duration::ZERO,
            nodes: nodes.collect(),
            random: fastrand::Rng::with_seed(seed),
            loss: 0.0,
            max_delay_ms: 0,
            blocked: BTreeSet::new(),
            has_traffic: false,
            flights: BTreeMap::new(),
        };
        (0..uplinks.len()).for_each(|node| cluster.start_agent(node));
        cluster
    }

    pub(super) fn start_agent(&mut self, node: usize) {
        self.nodes[node].agent = Some(Paths::new(self.random.u32(..)));
        self.push_nodes(node);
    }

    pub(super) fn reboot(&mut self, node: usize) {
        (self.nodes[node].device, self.nodes[node].is_down) = (SimulatedDevice::default(), false);
        self.start_agent(node);
    }

    /// Gives a node's NAT router a new public address, which the API server does not know.
    pub(super) fn renumber(&mut self, node: usize) {
        self.nodes[node].public_addresses = vec![Ipv4Addr::new(198, 19, node as u8, self.random.u8(..)).into()];
        self.nodes[node].connections.clear();
    }

    /// Sends the current node list to all agents.
    pub(super) fn push_nodes_to_all(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.push_nodes(node));
    }

    fn push_nodes(&mut self, number: usize) {
        let others = self.nodes.iter().enumerate().filter(|(other, node)| *other != number && !node.is_removed);
        let peers: Vec<Peer> = others.map(|(_, node)| node.peer.clone()).collect();
        let node = &mut self.nodes[number];
        let node_info = node.node_info();
        if let Some(agent) = &mut node.agent {
            agent.set_peers(self.now, &node_info, &peers, &node.device.peers());
        }
        node.perform(self.now);
    }

    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.step();
        }
    }

    /// Runs with traffic until the condition holds and each pair has completed a new request.
    #[track_caller]
    pub(super) fn expect_within(&mut self, seconds: u64, what: &str, is_met: impl Fn(&Self) -> bool) {
        let start = self.now;
        let had_traffic = std::mem::replace(&mut self.has_traffic, true);
        let unresponsive = |cluster: &Self| cluster.pairs().find(|(from, to)| !cluster.has_answered(*from, *to, start));
        while unresponsive(self).is_some() || !is_met(self) {
            let reports = self.nodes.iter().map(|node| node.agent.as_ref().map(Paths::report));
            assert!(
                self.now < start + Duration::from_secs(seconds),
                "not within {seconds} s: {what}; without traffic: {:?}; {:?}",
                unresponsive(self),
                reports.collect::<Vec<_>>()
            );
            (0..5).for_each(|_| self.step());
        }

        self.has_traffic = had_traffic;
    }

    fn has_answered(&self, from: usize, to: usize, since: Duration) -> bool {
        self.nodes[from].answered.get(&self.nodes[to].peer.pod_cidr.gateway()).is_some_and(|at| *at > since)
    }

    /// All ordered pairs of present nodes.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        let present = || (0..self.nodes.len()).filter(|node| self.nodes[*node].is_present());
        present().flat_map(move |from| present().filter(move |to| *to != from).map(move |to| (from, to)))
    }

    /// The relay that the device of `from` uses for `to`.
    pub(super) fn relay(&self, from: usize, to: usize) -> Option<usize> {
        let owner = self.nodes[from].device.owner_of(self.nodes[to].peer.pod_cidr.gateway());
        self.nodes.iter().position(|node| Some(node.peer.key) == owner).filter(|owner| *owner != to)
    }

    /// Whether both ends of each pair have the same path, and all agents report that it works.
    pub(super) fn has_converged(&self) -> bool {
        self.pairs().all(|(from, to)| self.relay(from, to) == self.relay(to, from))
            && self.pairs().all(|(from, to)| self.path(from, to).is_none_or(|path| path.0 == PathState::Works))
    }

    /// The state and the MTU that the agent of `from` reports for `to`, if that agent runs.
    pub(super) fn path(&self, from: usize, to: usize) -> Option<(PathState, Option<u32>)> {
        let report = self.nodes[from].agent.as_ref()?.report();
        report.iter().find(|path| path.node == self.nodes[to].peer.name).map(|path| (path.state, path.mtu))
    }

    fn step(&mut self) {
        self.now += STEP;
        let now = self.now;
        while let Some(due) = self.flights.first_entry().filter(|due| *due.key() <= now) {
            due.remove().into_iter().for_each(|flight| self.arrive(flight));
        }

        for sender in 0..self.nodes.len() {
            if self.has_traffic && now >= self.nodes[sender].next_requests {
                self.send_requests(sender);
            }
        }

        for (sender, node) in self.nodes.iter_mut().enumerate() {
            if let Some(agent) = node.agent.as_mut().filter(|agent| agent.next_tick().is_some_and(|at| at <= now)) {
                agent.tick(now, node.device.link_packets, || {
                    node.polls += 1;
                    Some(node.device.peers())
                });
            }

            node.perform(now);
            for (key, target, packet) in node.device.output(now) {
                node.sent_packets += 1;
                let Some(source) = node.source_for(now, target, self.random.u16(10_000..)) else { continue };
                if !node.is_down && packet.bytes() <= node.mtu + 32 && self.random.f64() >= self.loss {
                    let arrival = now + Duration::from_millis(self.random.u64(..=self.max_delay_ms));
                    let timestamp = now + node.clock_offset;
                    let flight =
                        InFlightPacket { sender, keys: (node.peer.key, key), source, target, packet, timestamp };
                    self.flights.entry(arrival).or_default().push(flight);
                }
            }
        }
    }

    /// The times are random. If both ends of a pair sent at the same moments, their handshakes would cross forever.
    fn send_requests(&mut self, sender: usize) {
        self.nodes[sender].next_requests = self.now + Duration::from_millis(self.random.u64(200..600));
        for (_, receiver) in self.pairs().filter(|(from, _)| *from == sender).collect::<Vec<_>>() {
            let [from, to] = [sender, receiver].map(|node| self.nodes[node].peer.pod_cidr.gateway());
            self.nodes[sender]
                .device
                .send(self.now, Inner { from, to, bytes: 500, content: Content::Request(self.now) });
        }
    }

    fn arrive(&mut self, flight: InFlightPacket) {
        let InFlightPacket { sender, keys: (from, to), source, target, packet, timestamp } = flight;
        let Some(number) = self.nodes.iter().position(|node| node.public_addresses.contains(&target.ip())) else {
            return;
        };

        let node = &mut self.nodes[number];
        let is_lost = node.is_down || packet.bytes() > node.mtu + 32 || self.blocked.contains(&(sender, number));
        if !is_lost
            && node.lets_in(self.now, source, target.port())
            && node.peer.key == to
            && let Some(inner) = node.device.receive(self.now, from, source, packet, timestamp)
        {
            node.deliver(self.now, inner);
        }
    }
}

fn node(number: u16, uplink: Uplink, is_relay: bool) -> Node {
    let ipv4 = peer(number).endpoints[0].ip();
    let ipv6 = IpAddr::from(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number));
    let private = IpAddr::from([192, 168, 1, 10]);

    // The second list has the addresses that the API server knows.
    let (public_addresses, known) = match uplink {
        Uplink::Public => (vec![ipv4, ipv6], vec![ipv4, ipv6]),
        Uplink::Ipv6Only => (vec![ipv6], vec![ipv6]),
        _ => (vec![ipv4], vec![ipv4, private]),
    };
    let peer = Peer {
        address: known.last().copied(),
        endpoints: known.into_iter().map(|ip| SocketAddr::new(ip, PORT)).collect(),
        is_relay,
        is_behind_nat: matches!(uplink, Uplink::NatThatKeepsPorts | Uplink::NatWithRandomPorts),
        ..peer(number)
    };
    Node {
        peer,
        uplink,
        public_addresses,
        device: SimulatedDevice::default(),
        agent: None,
        is_down: false,
        is_removed: false,
        clock_offset: Duration::from_secs(1_800_000_000),
        forwards: true,
        answers_echoes: true,
        mtu: DEVICE_MTU,
        sent_packets: 0,
        polls: 0,
        connections: BTreeMap::new(),
        // The agent triggers the first handshakes before pods send anything, as it does while a cluster enables
        // encryption.
        next_requests: 5 * STEP,
        answered: BTreeMap::new(),
    }
}
