//! Reads the ports on which programs in this thread's network namespace accept IPv4 clients.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use netlink_sys::{Socket, SocketAddr};

use crate::Protocol;

/// Size of the receive buffer. The kernel puts at most 32 KiB into one answer of a dump.
const ANSWER_BYTES: usize = 64 << 10;

/// A port on which a program listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Listener {
    /// `None`: all addresses.
    pub address: Option<Ipv4Addr>,
    pub protocol: Protocol,
    pub port: u16,
}

/// A line of the kernel's list of sockets.
#[derive(Debug, PartialEq, Eq)]
struct Bound {
    address: IpAddr,
    port: u16,
    inode: u32,
}

/// All listeners, without those that only the machine itself or only IPv6 clients reach.
pub(super) fn all() -> BTreeSet<Listener> {
    // A file is missing if the kernel lacks its protocol.
    let read = |file: &str| std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
    let mut all = BTreeSet::new();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        // Without an answer, a socket counts as one for IPv4 too. That is the safe side.
        let only_ipv6 = LazyCell::new(|| only_ipv6(protocol).unwrap_or_default());
        let text = read(protocol.name()) + &read(&format!("{}6", protocol.name()));
        for Bound { address, port, inode } in text.lines().filter_map(|line| parse_socket(line, protocol)) {
            if address != Ipv6Addr::UNSPECIFIED || !only_ipv6.contains(&inode) {
                all.extend(listener(address, protocol, port));
            }
        }
    }
    all.extend(read("sctp/eps").lines().flat_map(parse_sctp));
    all
}

fn listener(address: IpAddr, protocol: Protocol, port: u16) -> Option<Listener> {
    match address.to_canonical() {
        any if any.is_unspecified() => Some(Listener { address: None, protocol, port }),
        IpAddr::V4(ip) if !ip.is_loopback() && !ip.is_multicast() => {
            Some(Listener { address: Some(ip), protocol, port })
        }
        _ => None,
    }
}

/// Reads a line of `/proc/net/tcp` or of a file like it; `None` if the socket does not listen.
fn parse_socket(line: &str, protocol: Protocol) -> Option<Bound> {
    // The states LISTEN and, for a UDP socket without a peer, CLOSE.
    let listening = if protocol == Protocol::Tcp { "0A" } else { "07" };
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    if fields.nth(1)? != listening {
        return None;
    }
    // The kernel prints each four bytes of the address as a number in the machine's byte order.
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?),
    };
    Some(Bound { address, port: u16::from_str_radix(port, 16).ok()?, inode: fields.nth(5)?.parse().ok()? })
}

/// Reads a line of `/proc/net/sctp/eps`. Its fourth field is the state, the sixth the port, and the addresses begin at
/// the ninth.
fn parse_sctp(line: &str) -> Vec<Listener> {
    const LISTEN: &str = "10";
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, _, _, LISTEN, _, port, _, _, addresses @ ..] = &fields[..] else { return Vec::new() };
    let one = |address: &&str| listener(address.parse().ok()?, Protocol::Sctp, port.parse().ok()?);
    addresses.iter().filter_map(one).collect()
}

/// The inodes of the listening sockets with the option `IPV6_V6ONLY`, which only sock_diag(7) tells.
fn only_ipv6(protocol: Protocol) -> io::Result<BTreeSet<u32>> {
    let is_tcp = protocol == Protocol::Tcp;
    let request = InetRequest {
        family: AF_INET6,
        protocol: if is_tcp { IPPROTO_TCP } else { IPPROTO_UDP },
        extensions: ExtensionFlags::empty(),
        states: if is_tcp { StateFlags::LISTEN } else { StateFlags::CLOSE },
        socket_id: SocketId::new_v6(),
    };
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    let mut socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    socket.send(&bytes, 0)?;
    let mut inodes = BTreeSet::new();
    loop {
        let mut answer = Vec::with_capacity(ANSWER_BYTES);
        socket.recv(&mut answer, 0)?;
        let mut rest = &answer[..];
        while !rest.is_empty() {
            let message = NetlinkMessage::<SockDiagMessage>::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get((message.header.length as usize).next_multiple_of(4)..).unwrap_or_default();
            match message.payload {
                NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
                    if found.nlas.contains(&Nla::SkV6Only(true)) {
                        inodes.insert(found.header.inode);
                    }
                }
                NetlinkPayload::Error(refusal) => return Err(refusal.to_io()),
                _ => return Ok(inodes),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};
    use std::process::Command;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    fn shown(all: impl IntoIterator<Item = Listener>) -> String {
        let one = |it: Listener| {
            format!("{}/{}:{}", it.protocol.name(), it.address.map_or("*".into(), |ip| ip.to_string()), it.port)
        };
        all.into_iter().map(one).collect::<Vec<_>>().join(" ")
    }

    /// Needs root. The network namespace ends with the test's thread.
    #[test]
    fn only_programs_that_ipv4_clients_reach_are_listeners() {
        let test = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
            for words in ["link set lo up", "address add 192.0.2.1/32 dev lo"] {
                assert!(Command::new("ip").args(words.split(' ')).status().expect("install iproute2").success());
            }
            let addresses = ["0.0.0.0:1", "127.0.0.1:2", "[::1]:3", "[::]:4", "192.0.2.1:5", "[::ffff:192.0.2.1]:6"];
            let _tcp = addresses.map(|address| TcpListener::bind(address).expect(address));
            let _udp = ["[::]:7", "127.0.0.53:8"].map(|address| UdpSocket::bind(address).expect(address));
            let client = UdpSocket::bind("0.0.0.0:9").expect("bound");
            client.connect("192.0.2.1:7").expect("connected");
            std::fs::write("/proc/sys/net/ipv6/bindv6only", "1").expect("written");
            let _only_ipv6 = (TcpListener::bind("[::]:10").expect("bound"), UdpSocket::bind("[::]:11").expect("bound"));
            assert_eq!(shown(all()), "tcp/*:1 tcp/*:4 udp/*:7 tcp/192.0.2.1:5 tcp/192.0.2.1:6");
        };
        std::thread::spawn(test).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    #[test]
    fn sctp_endpoints_are_read() {
        for (line, want) in [
            (" ENDPT     SOCK   STY SST HBKT LPORT   UID INODE LADDRS", ""),
            ("       0        0 2   10  29   2905      0 41 0.0.0.0 ", "sctp/*:2905"),
            ("       0        0 2   10  29   2905      0 41 127.0.0.1 192.0.2.1 ", "sctp/192.0.2.1:2905"),
            ("       0        0 2   7   29   2905      0 41 0.0.0.0 ", ""),
        ] {
            assert_eq!(shown(parse_sctp(line)), want, "{line}");
        }
    }

    #[test]
    fn any_address_is_read_back_and_no_cut_line_is_a_socket() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let bytes = rng.u128(..).to_be_bytes();
            let (address, length) = match rng.bool() {
                true => (IpAddr::from(bytes), 16),
                false => (IpAddr::from(*bytes.first_chunk::<4>().expect("four bytes")), 4),
            };
            let (words, _) = bytes[..length].as_chunks::<4>();
            let hex = words.iter().fold(String::new(), |hex, word| format!("{hex}{:08X}", u32::from_ne_bytes(*word)));
            let port = rng.u16(..);
            let line = format!("  0: {hex}:{port:04X} 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 7");
            assert_eq!(parse_socket(&line, Protocol::Tcp), Some(Bound { address, port, inode: 7 }), "seed {seed}");
            assert_eq!(parse_socket(&line[..rng.usize(..line.len())], Protocol::Tcp), None, "seed {seed}");
        }
    }
}
