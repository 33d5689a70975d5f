//! Reads the ports on which processes in this thread's network namespace accept IPv4 clients.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_sys::Socket;
use nix::libc::NETLINK_SOCK_DIAG;

use super::socket_tables::{Bound, TCP_LISTENS, UDP_LISTENS, parse_sctp, parse_socket};
use crate::Protocol;
use crate::netlink::{RECEIVE_BUFFER_BYTES, connect_to_kernel};

/// A port on which a process listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Listener {
    /// `None`: all addresses.
    pub address: Option<Ipv4Addr>,
    pub protocol: Protocol,
    pub port: u16,
}

/// All listeners, without those that only IPv6 clients reach, or that have a loopback address other than 127.0.0.1.
pub(super) fn all() -> BTreeSet<Listener> {
    // A file is missing if the kernel lacks its protocol.
    let read = |file: &str| std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
    let mut all = BTreeSet::new();
    for (protocol, state) in [(Protocol::Tcp, TCP_LISTENS), (Protocol::Udp, UDP_LISTENS)] {
        // If the query fails, assume that the socket accepts IPv4 too, to be safe.
        let only_ipv6 = LazyCell::new(|| only_ipv6(protocol).unwrap_or_default());
        let text = read(protocol.name()) + &read(&format!("{}6", protocol.name()));
        for Bound { address, port, inode } in text.lines().filter_map(|line| parse_socket(line, state)) {
            if address != Ipv6Addr::UNSPECIFIED || !only_ipv6.contains(&inode) {
                all.extend(listener(address, protocol, port));
            }
        }
    }

    for (address, port) in read("sctp/eps").lines().flat_map(parse_sctp) {
        all.extend(listener(address, Protocol::Sctp, port));
    }
    all
}

fn listener(address: IpAddr, protocol: Protocol, port: u16) -> Option<Listener> {
    match address.to_canonical() {
        any if any.is_unspecified() => Some(Listener { address: None, protocol, port }),
        IpAddr::V4(ip) if ip == Ipv4Addr::LOCALHOST || !(ip.is_loopback() || ip.is_multicast()) => {
            Some(Listener { address: Some(ip), protocol, port })
        }
        _ => None,
    }
}

/// The inodes of the listening sockets with the option `IPV6_V6ONLY`, which only sock_diag(7) reports.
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

    let socket = connect_to_kernel(Socket::new(NETLINK_SOCK_DIAG)?)?;
    socket.send(&bytes, 0)?;
    let mut inodes = BTreeSet::new();
    loop {
        let mut response = Vec::with_capacity(RECEIVE_BUFFER_BYTES);
        crate::netlink::receive_datagram(&socket, &mut response)?;
        let mut rest = &response[..];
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

    /// Needs root. The network namespace is destroyed with the test's thread.
    #[test]
    fn only_sockets_reachable_over_ipv4_count_as_listeners() {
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
            assert_eq!(shown(all()), "tcp/*:1 tcp/*:4 udp/*:7 tcp/127.0.0.1:2 tcp/192.0.2.1:5 tcp/192.0.2.1:6");
        };
        std::thread::spawn(test).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
}
