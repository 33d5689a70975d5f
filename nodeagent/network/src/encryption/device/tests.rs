//! Tests with real devices in network namespaces. They use the kernel's WireGuard if there is one, so
//! `cargo xtask vm-test --wireguard` runs them too. They need `wg` (Debian: wireguard-tools) and `wireguard-go`.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::sys::stat::utimes;
use nix::sys::time::TimeVal;
use nix::unistd::Pid;

use super::uapi_answer::{UapiPeer, UapiResponse, parse_response};
use super::*;
use crate::encryption::testing::{Internet, Machine, Uplink, ip, nft, round_trip};
use crate::programs::run;
use crate::tests::{BRIDGE, wait_until};

const PORT: u16 = 7657;

type Ensure = fn(&NodeKey, u16, &str) -> io::Result<Device>;

/// A machine whose device has the address 10.9.0.N.
struct DeviceNode {
    machine: Machine,
    key: NodeKey,
    device: Device,
    inner: Ipv4Addr,
}

impl DeviceNode {
    fn new(internet: &mut Internet, number: u8, ensure: Ensure) -> Self {
        let machine = internet.machine(Uplink::Public);
        let key = NodeKey::load_or_create(machine.dir()).expect("a key");
        let device = machine.run(|| ensure(&key, PORT, BRIDGE)).expect("a device");
        let inner = Ipv4Addr::new(10, 9, 0, number);
        ip(&machine.netns, &format!("addr add {inner}/24 dev {}", device.name()));
        Self { machine, key, device, inner }
    }

    fn ensure(&self, port: u16) -> io::Result<Device> {
        self.machine.run(|| Device::ensure(&self.key, port, BRIDGE))
    }

    /// Makes the two nodes peers. Only this node knows the other's address.
    fn meet(&self, other: &Self, address: IpAddr) {
        for (node, peer, endpoint) in [(self, other, Some((address, PORT).into())), (other, self, None)] {
            let allow = vec![Cidr::around(peer.inner, 32)];
            let change = PeerChange::Set { key: peer.key.public(), endpoint, keepalive_s: None, allow };
            node.device.apply(&[change]).expect("a new peer");
        }
    }

    fn talk_to(&self, other: &Self) {
        assert_eq!(round_trip(&self.machine.netns, &other.machine.netns, other.inner, &[7; 100_000]), self.inner);
    }

    /// Blocks handshakes, so that only existing WireGuard sessions carry packets. The first byte of a handshake is 1.
    fn forbid_handshakes(&self) {
        let rule = format!("udp dport {PORT} @th,64,8 1 drop");
        let chains =
            ["input", "output"].map(|hook| format!("chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}"));
        nft(&self.machine.netns, &format!("table inet handshakes {{\n{}\n}}\n", chains.join("\n")));
    }

    /// A property of the device as `wg` shows it, independently of our code.
    fn wg_show(&self, property: &str) -> String {
        let shown = self.machine.run(|| run("wg", &["show", self.device.name(), property], ""));
        shown.expect("wg; install wireguard-tools").trim().to_owned()
    }

    fn socket(&self) -> PathBuf {
        Path::new(userspace::SOCKET_DIR).join(format!("{}.sock", self.device.name()))
    }

    fn processes(&self) -> Vec<Pid> {
        self.machine.run(|| userspace::processes_of(self.device.name()))
    }

    fn signal_wireguard_go(&self, signal: Signal) -> Pid {
        let [process] = self.processes()[..] else { panic!("not one process") };
        kill(process, signal).expect("a signal");
        process
    }

    fn kill_wireguard_go(&self) {
        self.signal_wireguard_go(Signal::SIGKILL);
        wait_until("the process ends", || self.find().is_none() && userspace::nobody_listens(&self.socket()));
    }

    fn find(&self) -> Option<Device> {
        self.machine.run(|| Device::find(BRIDGE)).expect("the links")
    }

    fn remove(&self) {
        self.machine.run(|| remove(BRIDGE)).expect("the device is removed");
    }
}

fn allow(key: PublicKey, ranges: &[Cidr]) -> PeerChange {
    PeerChange::Set { key, endpoint: None, keepalive_s: None, allow: ranges.to_vec() }
}

fn many_ranges(count: u32) -> Vec<Cidr> {
    (0..count).map(|number| Cidr::around(Ipv4Addr::from_bits(0x0a80_0000 + (number << 8)), 24)).collect()
}

/// Checks the data, the learned endpoint and the counters. `family` is 0 for IPv4, and 1 for IPv6.
fn exchange_data(from: &DeviceNode, to: &DeviceNode, family: usize) {
    from.meet(to, to.machine.public_addresses[family]);
    from.talk_to(to);
    let peers = to.device.peers().expect("the peers");
    let peer = peers.iter().find(|peer| peer.key == from.key.public()).expect("the sender");
    assert_eq!(peer.endpoint, Some((from.machine.public_addresses[family], PORT).into()));
    assert!(peer.rx_bytes > 100_000 && peer.tx_bytes > 100_000, "{peer:?}");
}

#[test]
fn a_restarted_agent_keeps_its_sessions() {
    let internet = &mut Internet::new();
    let [left, right] = [1, 2].map(|number| DeviceNode::new(internet, number, Device::ensure));
    exchange_data(&left, &right, 1);
    left.forbid_handshakes();
    assert_eq!(left.ensure(PORT).expect("the same device").index(), left.device.index());
    assert_eq!(left.find().expect("the device").peers().expect("the peers").len(), 1);
    left.talk_to(&right);
    assert_eq!(left.wg_show("public-key"), left.key.public().to_string());
    assert_eq!(ip(&left.machine.netns, &format!("addr show dev {} scope link", left.device.name())).trim(), "");
}

#[test]
#[ignore = "needs a kernel with WireGuard: cargo xtask vm-test --wireguard"]
fn the_kernel_is_preferred_and_talks_to_wireguard_go() {
    let internet = &mut Internet::new();
    let kernel = DeviceNode::new(internet, 1, Device::ensure);
    assert_eq!(kernel.device.implementation().as_str(), "kernel");
    assert!(ip(&kernel.machine.netns, "link show type wireguard").contains(kernel.device.name()));
    assert_eq!(kernel.processes(), []);
    let userspace = DeviceNode::new(internet, 2, Device::ensure_wireguard_go);
    assert_eq!(userspace.ensure(PORT).expect("the same device").implementation().as_str(), "wireguard-go");
    exchange_data(&kernel, &userspace, 0);
    exchange_data(&DeviceNode::new(internet, 3, Device::ensure_wireguard_go), &kernel, 1);
}

#[test]
fn a_device_has_1000_peers_and_a_relay_with_3000_ranges() {
    let node = DeviceNode::new(&mut Internet::new(), 1, Device::ensure);
    let ranges = many_ranges(3000);
    let mut wanted: Vec<PeerState> = (0..1000u16)
        .zip(ranges.chunks(3))
        .map(|(number, ranges)| {
            let mut key = [9; 32];
            key[..2].copy_from_slice(&number.to_be_bytes());
            let address = node.machine.public_addresses[usize::from(number % 2)];
            let endpoint = Some((address, 10_000 + number).into());
            let allowed = ranges.iter().copied().collect();
            PeerState { key: PublicKey(key), endpoint, allowed, keepalive_s: 0, rx_bytes: 0, tx_bytes: 0 }
        })
        .collect();
    // Without an endpoint, the keep-alives leave the counters at 0.
    (wanted[7].endpoint, wanted[7].keepalive_s) = (None, 25);
    let additions = wanted.iter().map(|peer| {
        let allow = peer.allowed.iter().copied().collect();
        PeerChange::Set { key: peer.key, endpoint: peer.endpoint, keepalive_s: Some(peer.keepalive_s), allow }
    });
    assert_changes(&node, &additions.collect::<Vec<_>>(), &wanted);
    assert_eq!(node.wg_show("allowed-ips").matches("/24").count(), 3000);

    wanted.iter_mut().for_each(|peer| peer.allowed.clear());
    wanted[7].allowed.extend(&ranges);
    assert_changes(&node, &[allow(wanted[7].key, &ranges)], &wanted);

    wanted[7].allowed = ranges[..1500].iter().copied().collect();
    let removal = PeerChange::Remove(wanted.remove(500).key);
    let own = allow(node.key.public(), &ranges[..1]);
    assert_changes(&node, &[removal.clone(), PeerChange::Disallow(ranges[1500..].to_vec()), removal, own], &wanted);
}

fn assert_changes(node: &DeviceNode, changes: &[PeerChange], wanted: &[PeerState]) {
    node.device.apply(changes).expect("the changes");
    let mut peers = node.device.peers().expect("the peers");
    peers.sort_by_key(|peer| peer.key);
    assert_eq!(peers.len(), wanted.len());
    peers.iter().zip(wanted).for_each(|(peer, wanted)| assert_eq!(peer, wanted));
}

#[test]
fn a_range_moves_without_a_lost_packet_or_a_handshake() {
    let internet = &mut Internet::new();
    let [sender, direct, relay] = [1, 2, 3].map(|number| DeviceNode::new(internet, number, Device::ensure));
    let target = Ipv4Addr::new(10, 9, 0, 99);
    let receivers = [&direct, &relay].map(|node| {
        exchange_data(&sender, node, 0);
        ip(&node.machine.netns, &format!("addr add {target}/32 dev lo"));
        let socket = node.machine.run(|| UdpSocket::bind((target, 9))).expect("a socket");
        socket.set_read_timeout(Some(Duration::from_millis(1))).expect("a timeout");
        socket
    });

    sender.forbid_handshakes();
    let socket = sender.machine.run(|| UdpSocket::bind((sender.inner, 0))).expect("a socket");
    socket.connect((target, 9)).expect("a route");
    let others = many_ranges(300);
    let moved = [Cidr::around(target, 32)];
    sender.device.apply(&[allow(relay.key.public(), &moved)]).expect("the first owner");

    for (owner, node) in [&direct, &relay].into_iter().enumerate().cycle().take(10) {
        let key = node.key.public();
        let changes = [allow(key, &moved), allow(key, &others), PeerChange::Disallow(others.clone())];
        thread::scope(|scope| {
            let moving = scope.spawn(|| sender.device.apply(&changes).expect("the move"));
            while !moving.is_finished() {
                receiver_of_a_packet(&socket, &receivers);
            }
        });
        assert_eq!(receiver_of_a_packet(&socket, &receivers), Some(owner));
    }
}

fn receiver_of_a_packet(sender: &UdpSocket, receivers: &[UdpSocket]) -> Option<usize> {
    sender.send(b"x").expect("send");
    let mut receiver = None;
    wait_until("the packet arrives", || {
        receiver = receivers.iter().position(|socket| socket.recv(&mut [0]).is_ok());
        receiver.is_some()
    });
    receiver
}

#[test]
fn a_taken_port_is_named_and_used_when_it_is_free() {
    let machine = Internet::new().machine(Uplink::Public);
    let key = NodeKey::load_or_create(machine.dir()).expect("a key");
    machine.run(|| {
        let taken = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).expect("a socket");
        for _ in 0..2 {
            let error = Device::ensure(&key, PORT, BRIDGE).expect_err("the port is taken").to_string();
            assert!(error.contains("UDP port 7657") && error.contains("--wireguard-port"), "{error}");
        }

        drop(taken);
        // Another test's child process may hold a copy of the socket until it calls exec.
        wait_until("the device takes the port", || Device::ensure(&key, PORT, BRIDGE).is_ok());
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).expect_err("the device has the port");
        Device::ensure(&key, PORT + 1, BRIDGE).expect("another port");
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT + 1)).expect_err("the device has the new port");
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).expect("the former port is free");
    });
}

#[test]
fn a_new_key_replaces_the_device() {
    let node = DeviceNode::new(&mut Internet::new(), 1, Device::ensure);
    let key = NodeKey::load_or_create(&node.machine.dir().join("other")).expect("a key");
    let device = node.machine.run(|| Device::ensure(&key, PORT, BRIDGE)).expect("a device with the same port");
    assert_eq!(device.name(), format!("mpw{}", &hex::encode(key.public().0)[..8]));
    assert!(!ip(&node.machine.netns, "link").contains(node.device.name()));

    node.device.peers().expect_err("the former device is gone");
    node.machine.run(|| remove("another0")).expect("nothing to remove");
    assert_eq!(node.find().expect("the new device").index(), device.index());

    node.remove();
    assert!(!ip(&node.machine.netns, "link").contains("mpw"));
}

#[test]
fn wireguard_go_starts_again_and_leaves_nothing() {
    let node = DeviceNode::new(&mut Internet::new(), 1, Device::ensure_wireguard_go);
    let start = || node.machine.run(|| Device::ensure_wireguard_go(&node.key, PORT, BRIDGE)).expect("a new device");
    node.kill_wireguard_go();
    assert_ne!(start().index(), node.device.index());
    assert_eq!(node.wg_show("listen-port"), PORT.to_string());

    let stopped = node.signal_wireguard_go(Signal::SIGSTOP);
    wait_until("the process stops", || {
        std::fs::read_to_string(format!("/proc/{stopped}/status")).is_ok_and(|status| status.contains("T (stopped)"))
    });
    assert_eq!(start().peers().expect("the new process answers"), []);
    assert!(!node.processes().contains(&stopped));

    ip(&node.machine.netns, &format!("link delete {}", node.device.name()));
    assert_eq!(start().peers().expect("the new process answers"), []);

    node.remove();
    assert_eq!((node.processes(), node.socket().exists()), (vec![], false));

    start();
    node.kill_wireguard_go();
    let long_ago = TimeVal::new(0, 0);
    utimes(&node.socket(), &long_ago, &long_ago).expect("the killed process has left its socket");
    node.remove();
    assert!(!node.socket().exists());
}

fn random_response(random: &mut fastrand::Rng) -> (UapiResponse, String) {
    let mut response = UapiResponse { has_key: true, port: random.u16(..), peers: Vec::new() };
    let mut text = format!("private_key={}\nlisten_port={}\n", "5e".repeat(32), response.port);
    for _ in 0..random.usize(..4) {
        let addresses = [IpAddr::V4(random.u32(..).into()), IpAddr::V6(random.u128(..).into())];
        let peer = UapiPeer {
            key: std::array::from_fn(|_| random.u8(..)),
            endpoint: addresses.get(random.usize(..3)).map(|address| (*address, random.u16(..)).into()),
            allowed: (0..random.usize(..4)).map(|_| (random.u32(..).into(), random.u8(..=32))).collect(),
            keepalive_s: random.u16(..),
            rx_bytes: random.u64(..),
            tx_bytes: random.u64(..),
        };
        let endpoint = peer.endpoint.map_or("[fe80::1%eth0]:1".to_owned(), |endpoint| endpoint.to_string());
        text += &format!("public_key={}\nprotocol_version=1\nendpoint={endpoint}\n", hex::encode(peer.key));
        text += &format!("tx_bytes={}\nrx_bytes={}\n", peer.tx_bytes, peer.rx_bytes);
        text += &format!("persistent_keepalive_interval={}\nallowed_ip=fd00::/64\n", peer.keepalive_s);
        text.extend(peer.allowed.iter().map(|(base, prefix)| format!("allowed_ip={base}/{prefix}\n")));
        response.peers.push(peer);
    }

    (response, text + "errno=0\n")
}

#[test]
fn an_answer_is_read_whole_or_not_at_all() {
    for seed in 0..300 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let (response, mut text) = random_response(random);
        assert_eq!(parse_response(&text).expect(&text), response, "seed {seed}");

        let offset = random.usize(..text.len());
        assert!(parse_response(&text[..offset]).is_err(), "seed {seed}: a cut answer passes");
        text.replace_range(offset..=offset, ["", "\n", "=", "/", "-", "ä", "99999"][random.usize(..7)]);
        match parse_response(&text) {
            Ok(damaged) => assert!(damaged.peers.iter().flat_map(|peer| &peer.allowed).all(|range| range.1 <= 32)),
            Err(error) => assert!(!error.to_string().contains("5e5e"), "seed {seed}: the error has the key"),
        }
    }

    assert!(is_errno(&parse_response("errno=-98\n").expect_err("a refusal"), Errno::EADDRINUSE));
}
