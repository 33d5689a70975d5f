//! Tests one node's choice between direct and relayed WireGuard paths, which node agents negotiate with UDP messages
//! called *hellos*. `clusters.rs` tests whole clusters.

mod clusters;

use std::net::SocketAddr;

use super::hello::Message;
use super::simulation::SimulatedDevice;
use super::*;
use crate::Cidr;
use crate::encryption::peer::routable_node_addresses;

pub(super) const PORT: u16 = 7657;
pub(super) const DEVICE_MTU: u32 = 1_420;

/// A node with a public address. A lower number gives a lower link address, the address from which it sends hellos.
pub(super) fn peer(number: u16) -> Peer {
    let [high, low] = number.to_be_bytes();
    let address = Ipv4Addr::new(198, 18, high, low);
    let mut key = [0; 32];
    key[..2].copy_from_slice(&[high, low]);
    Peer {
        name: format!("n{number}"),
        pod_cidr: Cidr::around(Ipv4Addr::new(10, high, low, 0), 24),
        address: Some(address.into()),
        key: PublicKey(key),
        endpoints: vec![(address, PORT).into()],
        is_relay: false,
        is_behind_nat: false,
        virtual_ips: Vec::new(),
        ipv6_addresses: Vec::new(),
    }
}

pub(super) fn own_node(number: u16) -> OwnNode {
    let Peer { key, pod_cidr, address, .. } = peer(number);
    OwnNode { key, pod_cidr, address, cluster_cidr: Some(Cidr::around(pod_cidr.base, 8)) }
}

pub(super) fn local_info(number: u16) -> LocalNodeInfo {
    let ip = peer(number).endpoints[0].ip();
    let addresses = vec![LocalAddress { ip, netmask: Ipv4Addr::BROADCAST.into() }];
    LocalNodeInfo { node: own_node(number), is_behind_nat: false, addresses, device_mtu: DEVICE_MTU }
}

fn relay(number: u16) -> Peer {
    Peer { is_relay: true, ..peer(number) }
}

fn link(number: u16) -> Ipv4Addr {
    link_address(peer(number).pod_cidr)
}

/// Node 5. Nodes with lower numbers lead the negotiation, and must quote its single-use ticket to make it switch paths.
struct Agent {
    paths: Paths,
    device: SimulatedDevice,
}

impl Agent {
    const TICKET: u32 = 70;

    fn with(peers: &[Peer]) -> Self {
        let mut agent = Self { paths: Paths::new(Self::TICKET), device: SimulatedDevice::default() };
        agent.set_peers(peers);
        agent
    }

    fn set_peers(&mut self, peers: &[Peer]) -> Vec<PeerChange> {
        self.paths.set_peers(Duration::ZERO, &local_info(5), peers, &self.device.peers());
        self.perform().changes
    }

    fn hear(&mut self, sender: u16, message: Message, leg: Leg) -> Vec<(Ipv4Addr, Hello)> {
        self.paths.on_hello(Duration::ZERO, link(sender), &Hello { message, leg }.encode());
        self.perform().hellos
    }

    fn perform(&mut self) -> Actions {
        let actions = self.paths.take_actions();
        self.device.apply(Duration::ZERO, &actions.changes);
        actions
    }

    /// The peer to which the device sends the packets for the pods of node `number`.
    fn owner(&self, number: u16) -> Option<u8> {
        self.device.owner_of(peer(number).pod_cidr.gateway()).map(|key| key.0[1])
    }
}

fn passed_from(number: u16) -> Leg {
    Leg::FromRelay { from: link(number), seen: None }
}

#[test]
fn a_join_among_a_thousand_peers_is_one_change() {
    let mut peers: Vec<Peer> = (6..1_006).map(peer).collect();
    let mut agent = Agent::with(&peers);
    assert_eq!(agent.set_peers(&peers), []);

    peers.push(peer(2));
    let allow = ["10.0.2.0/24", "198.18.0.2/32", "250.0.2.0/32", "250.0.2.1/32"];
    let allow = allow.map(|range| range.parse().expect("a range")).to_vec();
    let key = peer(2).key;
    let endpoint = Some(peer(2).endpoints[0]);
    assert_eq!(agent.set_peers(&peers), [PeerChange::Set { key, endpoint, keepalive_s: Some(0), allow }]);
    assert_eq!(agent.set_peers(&peers[1..]), [PeerChange::Remove(peers[0].key)]);

    agent.paths.tick(Duration::ZERO, 0, || None);
    assert_eq!(agent.perform().echoes.len(), PROBES_AT_A_TIME);
}

#[test]
fn the_echoes_of_an_idle_node_do_not_grow_with_the_cluster() {
    let mut agent = Agent::with(&(6..206).map(peer).collect::<Vec<_>>());
    let mut idle_echoes = 0;
    while let Some(now) = agent.paths.next_tick().filter(|now| now.as_secs() < 60 + 960) {
        agent.paths.tick(now, 0, || None);
        for (to, size) in agent.perform().echoes {
            agent.paths.on_echo(now, to, size);
            idle_echoes += usize::from(now.as_secs() >= 60);
        }
    }

    assert!((200..=PROBES_AT_A_TIME * 960 / 120).contains(&idle_echoes), "{idle_echoes} echoes");
}

#[test]
fn a_node_without_peers_has_no_timer() {
    assert_eq!(Agent::with(&[]).paths.next_tick(), None);
}

#[test]
fn only_an_allowed_relay_speaks_for_another_node() {
    let mut agent = Agent::with(&[peer(1), peer(2), relay(3)]);
    for (sender, from) in [(2, 1), (9, 1), (3, 9), (3, 3)] {
        assert_eq!(agent.hear(sender, Message::Use(Agent::TICKET), passed_from(from)), [], "{sender} for {from}");
    }

    assert_eq!(agent.owner(1), Some(1));
    agent.hear(3, Message::Use(Agent::TICKET), passed_from(1));
    assert_eq!(agent.owner(1), Some(3));
    assert_eq!(agent.device.owner_of(link(1)), Some(peer(1).key));

    agent.set_peers(&[peer(1), peer(2), peer(3)]);
    assert_eq!(agent.owner(1), Some(1), "the relay has lost its permission");
}

#[test]
fn a_delayed_use_message_does_not_override_a_newer_one() {
    let mut agent = Agent::with(&[peer(1), relay(2), relay(3)]);
    let using = [(link(3), Hello { message: Message::Using(Agent::TICKET), leg: Leg::ToRelay { to: link(1) } })];
    assert_eq!(agent.hear(3, Message::Use(Agent::TICKET), passed_from(1)), using);
    assert_eq!(agent.hear(2, Message::Use(Agent::TICKET), passed_from(1)), []);
    assert_eq!(agent.hear(3, Message::Use(Agent::TICKET), passed_from(1)), using, "the first answer was lost");
    assert_eq!(agent.owner(1), Some(3));
}

#[test]
fn a_relay_passes_hellos_only_between_its_direct_peers() {
    let mut agent = Agent::with(&[peer(1), peer(2), relay(3)]);
    let leg = Leg::FromRelay { from: link(1), seen: Some(peer(1).endpoints[0]) };
    let passed = agent.hear(1, Message::Ping, Leg::ToRelay { to: link(2) });
    assert_eq!(passed, [(link(2), Hello { message: Message::Ping, leg })]);
    agent.hear(3, Message::Use(Agent::TICKET), passed_from(2));
    for (sender, to) in [(1, 2), (2, 1), (1, 9), (9, 1)] {
        assert_eq!(agent.hear(sender, Message::Ping, Leg::ToRelay { to: link(to) }), [], "{sender} to {to}");
    }
}

#[test]
fn a_removed_node_loses_its_ranges_at_its_relay() {
    let mut agent = Agent::with(&[peer(1), relay(3)]);
    agent.hear(3, Message::Use(Agent::TICKET), passed_from(1));
    agent.set_peers(&[relay(3)]);
    assert_eq!(agent.device.peers(), Agent::with(&[relay(3)]).device.peers());
}

#[test]
fn a_node_with_the_key_or_range_of_another_takes_nothing_over() {
    for twin in [Peer { key: peer(1).key, ..peer(2) }, Peer { pod_cidr: peer(1).pod_cidr, ..peer(2) }] {
        let mut agent = Agent::with(&[peer(1)]);
        assert_eq!(agent.set_peers(&[twin.clone(), peer(1)]), []);
        let states: Vec<PathState> = agent.paths.report().iter().map(|path| path.state).collect();
        assert_eq!(states, [PathState::Undecided, PathState::Conflict]);
        assert_eq!(Agent::with(&[twin, peer(1)]).device.peers(), [], "nobody knows which came first");
    }
    let own_twins = [Peer { key: peer(5).key, ..peer(1) }, Peer { pod_cidr: peer(5).pod_cidr, ..peer(2) }];
    assert_eq!(Agent::with(&own_twins).device.peers(), []);
}

#[test]
fn a_node_gets_no_packets_of_others_by_its_address() {
    for (address, is_carried) in [
        ("192.168.1.10", true),
        ("198.18.0.2", false),
        ("198.18.0.5", false),
        ("10.200.0.7", false),
        ("250.0.2.0", false),
        ("127.0.0.1", false),
        ("2001:db8::1", false),
    ] {
        let claimant = Peer { address: Some(address.parse().expect("an address")), ..peer(1) };
        assert_eq!(routable_node_addresses(&own_node(5), &[claimant, peer(2)])[0].is_some(), is_carried, "{address}");
    }

    let claimant = Peer { address: Some(peer(2).pod_cidr.gateway().into()), ..peer(1) };
    assert_eq!(routable_node_addresses(&OwnNode { cluster_cidr: None, ..own_node(5) }, &[claimant, peer(2)])[0], None);
}

#[test]
fn the_only_relay_among_nodes_with_one_address_keeps_it() {
    // The node whose address both peers claim, whether they are relays, and whether they get its packets.
    for (named, are_relays, want) in [
        (1, [true, false], [true, false]),
        (1, [true, true], [false, false]),
        (1, [false, false], [false, false]),
        (5, [true, false], [false, false]),
    ] {
        let twins = [0, 1].map(|at| Peer { address: peer(named).address, is_relay: are_relays[at], ..peer(at as u16) });
        let carried: Vec<bool> = routable_node_addresses(&own_node(5), &twins).iter().map(Option::is_some).collect();
        assert_eq!(carried, want, "{named}, {are_relays:?}");
    }
}

/// Agents of different releases must understand each other.
#[test]
fn the_bytes_of_a_hello_stay_the_same() {
    let leg = Leg::FromRelay { from: link(1), seen: Some(peer(2).endpoints[0]) };
    let packet = Hello { message: Message::Use(258), leg }.encode();
    assert_eq!(hex::encode(packet), "050000010203fa00010000000000000000000000ffffc61200021de9");
}

/// The seed is fixed, so that a failure can be reproduced.
#[test]
fn a_hello_survives_its_encoding_and_any_packet_is_read_without_a_panic() {
    let mut random = fastrand::Rng::with_seed(3);
    let mut agent = Agent::with(&[peer(1), relay(3), peer(7)]);
    for _ in 0..10_000 {
        let ticket = random.u32(..);
        let node = link(random.u16(..8));
        let port = random.u16(1..);
        let ipv4 = SocketAddr::from((random.u32(..).to_be_bytes(), port));
        let seen = [None, Some(ipv4), Some((random.u128(..).to_be_bytes(), port).into())][random.usize(..3)];
        let leg = [Leg::Direct, Leg::ToRelay { to: node }, Leg::FromRelay { from: node, seen }][random.usize(..3)];
        let with_ticket = [Message::Pong, Message::Use, Message::Using].map(|kind| kind(ticket));
        let message =
            [[Message::RequestPath, Message::HolePunch, Message::Ping], with_ticket].concat()[random.usize(..6)];
        let hello = Hello { message, leg };
        let mut packet = hello.encode();
        assert_eq!(Hello::parse(&packet[..random.usize(..packet.len())]), None);

        packet.extend((0..random.usize(..4)).map(|_| random.u8(..)));
        assert_eq!(Hello::parse(&packet), Some(hello));
        let at = random.usize(..packet.len());
        packet[at] = random.u8(..);
        agent.paths.on_hello(Duration::ZERO, link(random.u16(..8)), &packet);
        agent.perform();
    }
}
