//! Encryption tests with whole nodes and real WireGuard devices. This file has the fixtures: nodes, connections and a
//! packet capture.

mod boundary;
mod paths;
mod resets;
mod secrecy;
mod stages;

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use minipod_proto::v1::ServiceRoute;
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::service_route::{Endpoint, Port};
use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, sockopt};
use nix::sys::time::TimeVal;

use super::testing::{Internet, Machine, Uplink, ip, nft};
use super::{NodeKey, Peer, Stage, VIEW_FILE};
use crate::tests::{BRIDGE, netns, wait_until};
use crate::{Cidr, NetConfig, Netns, Network, OtherNode, Reachability, ServiceExclusions, ServiceRules};

/// Only protects against a hang.
const TIMEOUT: Duration = Duration::from_secs(60);
const MARKER: &[u8] = b"a secret of a pod";
/// The port at which each backend listens.
const BACKEND_PORT: u16 = 8080;

fn range(text: &str) -> Cidr {
    text.parse().expect("a range")
}

fn inside<T: Send>(netns: &Netns, work: impl FnOnce() -> T + Send) -> T {
    netns.run(work).expect("enter the namespace")
}

/// Retries a call that is interrupted by a signal, such as SIGCHLD from another test's child. The kernel does not
/// restart calls on a socket with a timeout.
fn uninterrupted<T, E: Into<io::Error>>(mut call: impl FnMut() -> Result<T, E>) -> io::Result<T> {
    loop {
        match call().map_err(Into::<io::Error>::into) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}

/// A machine with a running pod network and one pod.
struct Node {
    /// The first field, so that its threads exit before the machine removes the device.
    network: Network,
    machine: Machine,
    pod: Netns,
    pod_ip: Ipv4Addr,
    peer: Peer,
    config: NetConfig,
}

impl Node {
    /// The node `nN` with the pods 10.42.N.0/24.
    fn new(internet: &mut Internet, number: u8, uplink: Uplink) -> Self {
        let machine = internet.machine(uplink);
        let address = machine.public_addresses[0];
        let config = NetConfig {
            cluster_cidr: Some(range("10.42.0.0/16")),
            node_ip: Some(address),
            ..NetConfig::of_test(BRIDGE, machine.dir(), &format!("10.42.{number}.0/24"))
        };
        let peer = Peer {
            name: format!("n{number}"),
            pod_cidr: config.pod_cidr,
            address: Some(address),
            key: NodeKey::load_or_create(machine.dir()).expect("a key").public(),
            endpoints: machine.public_addresses.iter().map(|ip| SocketAddr::new(*ip, config.wireguard_port)).collect(),
            is_relay: false,
            is_behind_nat: false,
            virtual_ips: Vec::new(),
            ipv6_addresses: Vec::new(),
        };

        let network = machine.run(|| Network::open(config.clone())).expect("a network");
        let pod = netns();
        let pod_ip = machine.run(|| network.attach("pod", &pod, &[])).expect("a pod").ip;
        assert_eq!(network.rules_outcome(), Ok(()));
        Self { network, machine, pod, pod_ip, peer, config }
    }

    fn address(&self) -> Ipv4Addr {
        let Some(IpAddr::V4(address)) = self.peer.address else { panic!("the node has no IPv4 address") };
        address
    }

    /// Acts as the API server: sends the node the encryption rollout stage and the other nodes in `all`.
    fn try_push_nodes(&self, stage: Stage, all: &[&Node]) -> Result<(), String> {
        let mut peers: Vec<Peer> = all.iter().map(|node| node.peer.clone()).filter(|peer| *peer != self.peer).collect();
        let other = |peer: &Peer| OtherNode { name: peer.name.clone(), pod_cidr: peer.pod_cidr, address: peer.address };
        let nodes: Vec<OtherNode> = peers.iter().map(other).collect();
        peers.retain(|_| stage != Stage::Off);
        self.machine.run(|| self.network.set_nodes(Some(stage), &nodes, &peers)).map_err(|error| error.to_string())
    }

    fn push_nodes(&self, stage: Stage, all: &[&Node]) {
        self.try_push_nodes(stage, all).expect("routes");
        let report = self.network.encryption();
        assert_eq!((report.stage, report.problem), (stage, None));
    }

    fn repair(&self) {
        self.machine.run(|| self.network.repair()).expect("a repair");
        assert_eq!((self.network.rules_outcome(), self.network.encryption().problem), (Ok(()), None));
    }

    /// Reopens the network, like a restarted agent that cannot reach an API server.
    fn reopen(&mut self) {
        self.network.close();
        self.network = self.machine.run(|| Network::open(self.config.clone())).expect("a network");
        self.pod = netns();
        self.pod_ip = self.machine.run(|| self.network.attach("pod", &self.pod, &[])).expect("a pod").ip;
    }

    /// Creates one Service for each backend. Service N has the cluster IP 10.43.0.N with the port 80, and the node port
    /// 30000 + N, for TCP and UDP.
    fn serve(&self, backends: &[Ipv4Addr]) -> ServiceRules {
        let services = (1..).zip(backends).map(|(number, backend)| {
            let port = Port { port: 80, node_port: 30_000 + number, ..Port::default() };
            let service = ServiceRoute {
                key: format!("n/s{number}"),
                cluster_ip: format!("10.43.0.{number}"),
                ports: ["TCP", "UDP"].map(|protocol| Port { protocol: protocol.into(), ..port.clone() }).into(),
                endpoints: vec![Endpoint {
                    ip: backend.to_string(),
                    ports: vec![BACKEND_PORT.into(); 2],
                    ..Endpoint::default()
                }],
                ..ServiceRoute::default()
            };
            (service.key.clone(), Some(Arc::new(service)))
        });
        let changes = services.collect();
        let reserved = ServiceExclusions { services: Some(range("10.43.0.0/16")), ..ServiceExclusions::default() };
        let mut rules = ServiceRules::new(BRIDGE, "n");
        self.machine.run(|| rules.apply(&self.network, changes, &reserved)).expect("the rules of Services");
        rules
    }

    /// A machine outside the cluster, on a link of its own. It reaches this node at 172.16.0.1.
    fn client(&self) -> Netns {
        let client = netns();
        let netns_path = format!("/proc/{}/fd/{}", std::process::id(), client.as_fd().as_raw_fd());
        let link = format!("link add eth1 up type veth peer name eth0 netns {netns_path}");
        ip(&self.machine.netns, &format!("{link}\naddr add 172.16.0.1/24 dev eth1"));
        ip(&client, "link set eth0 up\naddr add 172.16.0.2/24 dev eth0\nroute add default via 172.16.0.1");
        client
    }

    fn filter_reverse_paths_loosely(&self) {
        self.machine.run(|| std::fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "2")).expect("a parameter");
    }
}

fn push_nodes_to_all(stage: Stage, all: &[&Node]) {
    all.iter().for_each(|node| node.push_nodes(stage, all));
}

/// Both ends of a TCP connection.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    /// Connects from the address `source` to `target`, which must lead to [`BACKEND_PORT`] in `to`.
    fn open_from(from: &Netns, source: Ipv4Addr, target: SocketAddrV4, to: &Netns) -> Self {
        let listener = inside(to, || TcpListener::bind((Ipv4Addr::UNSPECIFIED, BACKEND_PORT))).expect("listen");
        let client =
            inside(from, || socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None));
        let client = TcpStream::from(client.expect("a socket"));
        client.set_write_timeout(Some(TIMEOUT)).expect("a timeout");
        socket::bind(client.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(source, 0))).expect("bind");

        let connected = uninterrupted(|| socket::connect(client.as_raw_fd(), &SockaddrIn::from(target)));
        connected.unwrap_or_else(|error| panic!("to {target}: {error}"));
        let server = listener.accept().expect("accept").0;

        // A child process that another thread is spawning has a copy of the socket, so closing it is not enough.
        socket::shutdown(listener.as_raw_fd(), socket::Shutdown::Both).expect("the port is free again");

        // A closed socket must send nothing more, because it would survive a simulated reboot.
        for end in [&client, &server] {
            rustix::net::sockopt::set_socket_linger(end, Some(Duration::ZERO)).expect("an option");
        }
        Self { client, server }
    }

    fn open(from: &Netns, address: Ipv4Addr, to: &Netns) -> Self {
        Self::open_from(from, Ipv4Addr::UNSPECIFIED, SocketAddrV4::new(address, BACKEND_PORT), to)
    }

    /// The client's address, as the server sees it.
    fn sender(&self) -> IpAddr {
        self.server.peer_addr().expect("an address").ip()
    }

    /// Sends the data in both directions.
    fn round_trip(&self, data: &[u8], what: &str) {
        for (mut sender, mut receiver) in [(&self.client, &self.server), (&self.server, &self.client)] {
            sender.set_write_timeout(Some(TIMEOUT)).and(receiver.set_read_timeout(Some(TIMEOUT))).expect("timeouts");
            let mut received = vec![0; data.len()];
            thread::scope(|scope| {
                scope.spawn(move || sender.write_all(data).expect(what));
                receiver.read_exact(&mut received).unwrap_or_else(|error| panic!("{what}: {error}, {receiver:?}"));
            });
        }
    }
}

/// Sends one datagram. The kernel may refuse it.
fn send(from: &Netns, source: Ipv4Addr, target: Ipv4Addr, data: &[u8]) {
    let socket = inside(from, || UdpSocket::bind((source, 0))).expect("bind");
    let _ = socket.send_to(data, (target, BACKEND_PORT));
}

/// Sends the marker from each client to its target, which must lead to [`BACKEND_PORT`] in `to`, and back. The clients
/// accept a reply only from their target.
fn echo_by_udp(clients: &[(&Netns, SocketAddrV4)], to: &Netns) {
    let bind = |netns, port| {
        let socket = inside(netns, || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))).expect("bind");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        socket
    };
    let server = bind(to, BACKEND_PORT);

    for &(from, target) in clients {
        let client = bind(from, 0);
        client.connect(target).and_then(|()| client.send(MARKER)).expect("sent");
        let (_, sender) = uninterrupted(|| server.recv_from(&mut [0; 64])).expect("the question");
        server.send_to(MARKER, sender).expect("sent");
        uninterrupted(|| client.recv(&mut [0; 64])).unwrap_or_else(|error| panic!("the response of {target}: {error}"));
    }
}

/// A packet capture on all links of the simulated internet.
struct Capture(OwnedFd);

impl Capture {
    fn start(internet: &Internet) -> Self {
        let open =
            || socket::socket(AddressFamily::Packet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, SockProtocol::EthAll);
        let capture = inside(&internet.netns, open).expect("a packet socket");
        socket::setsockopt(&capture, sockopt::RcvBufForce, &(32 << 20)).expect("a buffer");
        socket::setsockopt(&capture, sockopt::ReceiveTimeout, &TimeVal::new(60, 0)).expect("a timeout");
        Self(capture)
    }

    /// The headers of the packets since the last call that have [`MARKER`] or an address of the cluster's own ranges. A
    /// last packet from `sender` proves that the capture buffer has not overflowed and has seen the earlier ones.
    fn leaks(&self, sender: &Node) -> Vec<String> {
        let end = format!("the end {}", fastrand::u64(..));
        send(&sender.machine.netns, Ipv4Addr::UNSPECIFIED, Ipv4Addr::new(198, 18, 1, 1), end.as_bytes());
        let secret = ["10.42.0.0/15", "169.254.0.0/16", "240.0.0.0/4"].map(range);
        let mut buffer = vec![0; 1 << 16];
        let mut leaks = Vec::new();

        loop {
            let length = uninterrupted(|| socket::recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty()));
            let packet = &buffer[..length.expect("the last packet")];
            let has = |text: &[u8]| packet.windows(text.len()).any(|part| part == text);
            if has(end.as_bytes()) {
                return leaks;
            }

            let address = |at: usize| Ipv4Addr::new(packet[at], packet[at + 1], packet[at + 2], packet[at + 3]);
            let ends = if packet[0] == 0x45 { vec![address(12), address(16)] } else { Vec::new() };
            if has(MARKER) || ends.iter().any(|ip| secret.iter().any(|range| range.contains(*ip))) {
                leaks.push(format!("{ends:?}, protocol {}", packet[9]));
            }
        }
    }

    #[track_caller]
    fn assert_clean(&self, sender: &Node, when: &str) {
        assert_eq!(self.leaks(sender), [""; 0], "{when}");
    }
}
