//! Finds the ports of a simulated machine that answer a visitor on its link.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

use minipod_tests::netns::Netns;
use nix::sys::socket::{self, AddressFamily, SockFlag, SockProtocol, SockType, sockopt};

/// The UDP ports to try: minipod's own, those of the test's Services, and all node ports. Each datagram occupies an
/// entry of the kernel's connection table for 30 s, so all ports would be too many.
const UDP_PORTS: [RangeInclusive<u16>; 2] = [1..=10_300, 30_000..=32_767];
/// How long a scan waits for late answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Holds the refusals of all closed ports.
const RECEIVE_BUFFER_BYTES: usize = 64 << 20;

const TCP_PROTOCOL_NUMBER: u8 = 6;
const TCP_HEADER_BYTES: u8 = 20;
const SYN: u8 = 0x02;
const SYN_ACK: u8 = 0x12;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    Tcp(u16),
    Udp(u16),
}

/// The ports at `target` that accept a TCP connection, reply to a datagram, or deliver one to a pod that writes it to
/// the file `heard`.
pub fn answering_ports(visitor: &Netns, target: Ipv4Addr, heard: &Path) -> BTreeSet<Port> {
    let scan_name = format!("scan-{}-", fastrand::u32(..));
    let (tcp, udp) = visitor.within(|| (send_syns(target), send_datagrams(target, &scan_name)));

    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let mut ports = BTreeSet::new();
    receive_until(&tcp.socket, deadline, |packet, sender| {
        if sender.ip() == target {
            ports.extend(accepting_port(packet, tcp.source_port).map(Port::Tcp));
        }
    });
    receive_until(&udp, deadline, |_, sender| {
        ports.insert(Port::Udp(sender.port()));
    });

    let heard = fs::read_to_string(heard).expect("the file of the pods");
    for rest in heard.split(&scan_name).skip(1) {
        ports.extend(rest.get(..5).and_then(|digits| digits.parse().ok()).map(Port::Udp));
    }
    ports
}

struct SynScan {
    /// A raw socket. The standard library has no type for one, but this one has the right methods.
    socket: UdpSocket,
    source_port: u16,
}

/// Sends the first packet of a connection to every TCP port. The visitor's kernel resets those that are accepted.
fn send_syns(target: Ipv4Addr) -> SynScan {
    let route = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    route.connect((target, 1)).expect("a route to the target");
    let SocketAddr::V4(source) = route.local_addr().expect("an address") else { panic!("the source is not IPv4") };

    let raw = socket::socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Tcp);
    let raw = UdpSocket::from(raw.expect("a raw socket"));
    socket::setsockopt(&raw, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES).expect("a buffer");

    for port in 1..=u16::MAX {
        let mut header = [0; TCP_HEADER_BYTES as usize];
        header[..2].copy_from_slice(&source.port().to_be_bytes());
        header[2..4].copy_from_slice(&port.to_be_bytes());
        header[12] = (TCP_HEADER_BYTES / 4) << 4;
        header[13] = SYN;
        // The high byte of the window.
        header[14] = 4;

        let pseudo_header = [source.ip().octets(), target.octets(), [0, TCP_PROTOCOL_NUMBER, 0, TCP_HEADER_BYTES]];
        let sum = checksum(&[pseudo_header.as_flattened(), &header[..]].concat());
        header[16..18].copy_from_slice(&sum.to_be_bytes());
        raw.send_to(&header, (target, 0)).expect("sent");
    }

    SynScan { socket: raw, source_port: source.port() }
}

/// The internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let mut sum: u16 = 0;
    for pair in bytes.as_chunks().0 {
        let (wrapped, has_carry) = sum.overflowing_add(u16::from_be_bytes(*pair));
        sum = wrapped + u16::from(has_carry);
    }
    !sum
}

/// The source port of an IPv4 packet that accepts a connection from `client_port`.
fn accepting_port(packet: &[u8], client_port: u16) -> Option<u16> {
    let ip_header_bytes = usize::from(packet.first()? & 0x0f) * 4;
    let header = packet.get(ip_header_bytes..ip_header_bytes + usize::from(TCP_HEADER_BYTES))?;
    let is_accepted = header[2..4] == client_port.to_be_bytes() && header[13] & SYN_ACK == SYN_ACK;
    is_accepted.then(|| u16::from_be_bytes([header[0], header[1]]))
}

/// Each datagram is a DNS query, so that an exposed DNS server replies. The queried name ends with the port.
fn send_datagrams(target: Ipv4Addr, scan_name: &str) -> UdpSocket {
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    for port in UDP_PORTS.into_iter().flatten() {
        let label = format!("{scan_name}{port:05}");
        let mut query = b"\x01\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00".to_vec();
        query.push(u8::try_from(label.len()).expect("a short label"));
        query.extend_from_slice(label.as_bytes());
        query.extend_from_slice(b"\x07cluster\x05local\x00\x00\x01\x00\x01");
        socket.send_to(&query, (target, port)).expect("sent");
    }
    socket
}

/// Passes each packet to `handle`, until the deadline has passed and no packet is left.
fn receive_until(socket: &UdpSocket, deadline: Instant, mut handle: impl FnMut(&[u8], SocketAddr)) {
    socket.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
    let mut buffer = [0; 1_500];
    loop {
        match socket.recv_from(&mut buffer) {
            Ok((length, sender)) => handle(&buffer[..length], sender),
            Err(_) if Instant::now() >= deadline => return,
            Err(_) => {}
        }
    }
}
