//! Probes other nodes with ICMP echo requests (RFC 792). Their kernels reply, so their node agent version does not
//! matter.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, bind, recvfrom, sendto, setsockopt, socket,
    sockopt,
};
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};

use super::path_mtu::SMALL_BYTES;
use super::reachability::ProbeResult;
use super::routes::NodeRoute;

const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
const IP_HEADER_BYTES: usize = 20;
/// The echo payload, repeated to fill the packet. It distinguishes the agent's requests from those of other processes.
const PAYLOAD_PATTERN: &[u8; 7] = b"minipod";
/// Number of requests to each node. The first packet may be lost while the kernel resolves the node's MAC address.
const ATTEMPTS: u32 = 3;
/// Enough for one round of MTU probes to 64 nodes. The kernel allocates memory only for queued packets.
const BUFFER_BYTES: usize = 2 << 20;

/// How long the agent waits for replies, for all `ATTEMPTS` together. A reply from another continent takes a third of
/// that.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The sizes of echoes for each address. A size is that of the whole IPv4 packet, in bytes.
pub(super) type EchoSizes = BTreeMap<Ipv4Addr, Vec<u32>>;

/// A socket for echoes that never blocks.
#[derive(Debug)]
pub(super) struct EchoSocket(OwnedFd);

impl EchoSocket {
    /// Opens a socket that sends from the address `from`.
    ///
    /// # Errors
    /// When this machine does not have that address, or the agent may not open the socket.
    pub(super) fn open(from: Ipv4Addr) -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Icmp)?;
        bind(socket.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(from, 0)))?;
        // Never fragment a request, even if the route has a smaller MTU. Otherwise that MTU could never rise.
        set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
        // The kernel refuses this in a user namespace. The default sizes are enough for a small cluster.
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES);
        let _ = setsockopt(&socket, sockopt::SndBufForce, &BUFFER_BYTES);
        Ok(Self(socket))
    }

    /// Sends a request of `size` bytes.
    pub(super) fn send(&self, to: Ipv4Addr, size: u32) {
        let address = SockaddrIn::from(SocketAddrV4::new(to, 0));
        if let Err(error) = sendto(self.0.as_raw_fd(), &request(size), &address, MsgFlags::empty()) {
            // For example, there is no route. Then there is no reply either.
            tracing::trace!(%to, %error, "no echo request was sent");
        }
    }

    /// The sender and size of the next queued reply, if any.
    pub(super) fn receive(&self) -> io::Result<Option<(Ipv4Addr, u32)>> {
        // The kernel truncates a longer packet, but its header still has the original size.
        let mut packet = [0; 256];
        loop {
            match recvfrom::<SockaddrIn>(self.0.as_raw_fd(), &mut packet) {
                Ok((length, Some(sender))) if is_our_reply(&packet[..length]) => {
                    return Ok(Some((sender.ip(), u16::from_be_bytes([packet[2], packet[3]]).into())));
                }
                Ok(_) | Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl AsFd for EchoSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Probes each node at its address in the pod network, which is the gateway address of its pods. A node that does not
/// reply there is probed at its node address too. `from` is this node's address in the pod network.
///
/// # Errors
/// As [`EchoSocket::open`].
pub(super) fn probe(from: Ipv4Addr, nodes: &[NodeRoute]) -> io::Result<Vec<(NodeRoute, ProbeResult)>> {
    let answering_gateways = answering_addresses(from, &nodes.iter().map(|node| node.pod_cidr.gateway()).collect())?;
    let reached = |node: &NodeRoute| answering_gateways.contains(&node.pod_cidr.gateway());
    let unreached_nodes = nodes.iter().filter(|node| !reached(node)).map(|node| node.via).collect();
    let answering_nodes = answering_addresses(Ipv4Addr::UNSPECIFIED, &unreached_nodes)?;
    let response = |node: &NodeRoute| match (reached(node), answering_nodes.contains(&node.via)) {
        (true, _) => ProbeResult::PodNetwork,
        (false, true) => ProbeResult::NodeOnly,
        (false, false) => ProbeResult::NoAnswer,
    };
    Ok(nodes.iter().map(|node| (*node, response(node))).collect())
}

/// Sends small requests from the address `from` to all addresses in `to`, and returns those that replied.
fn answering_addresses(from: Ipv4Addr, to: &HashSet<Ipv4Addr>) -> io::Result<HashSet<Ipv4Addr>> {
    Ok(answered_sizes(from, &to.iter().map(|ip| (*ip, vec![SMALL_BYTES])).collect())?.into_keys().collect())
}

/// Sends requests of these sizes from the address `from`, and returns the sizes of the replies. An address without any
/// reply is left out. Blocks until all replies have arrived, for at most [`TIMEOUT`].
///
/// # Errors
/// As [`EchoSocket::open`].
pub(super) fn answered_sizes(from: Ipv4Addr, to: &EchoSizes) -> io::Result<EchoSizes> {
    let mut missing: HashSet<(Ipv4Addr, u32)> =
        to.iter().flat_map(|(ip, sizes)| sizes.iter().map(|size| (*ip, *size))).collect();
    let mut answered = EchoSizes::new();
    if missing.is_empty() {
        return Ok(answered);
    }

    let socket = EchoSocket::open(from)?;
    for _ in 0..ATTEMPTS {
        for (ip, size) in &missing {
            socket.send(*ip, *size);
        }

        let deadline = Instant::now() + TIMEOUT / ATTEMPTS;
        while !missing.is_empty() && Instant::now() < deadline {
            match socket.receive()? {
                Some((ip, size)) if missing.remove(&(ip, size)) => answered.entry(ip).or_default().push(size),
                Some(_) => {}
                None => wait_for_input([socket.as_fd()], Some(deadline.saturating_duration_since(Instant::now())))?,
            }
        }
    }

    Ok(answered)
}

/// Waits until one of the file descriptors is readable, for at most `timeout`. It may return earlier.
pub(super) fn wait_for_input<const N: usize>(files: [BorrowedFd<'_>; N], timeout: Option<Duration>) -> io::Result<()> {
    // `poll` counts whole milliseconds. Rounding down would make the caller spin.
    let timeout =
        timeout.map(|time| PollTimeout::try_from(time.as_micros().div_ceil(1000)).unwrap_or(PollTimeout::MAX));
    match poll(&mut files.map(|file| PollFd::new(file, PollFlags::POLLIN)), timeout.unwrap_or(PollTimeout::NONE)) {
        Ok(_) | Err(Errno::EINTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Creates a request for a packet of `size` bytes: type, code, checksum, identifier, sequence number, data. All
/// requests have the same identifier and number, because the agent distinguishes the replies by their sender and size.
fn request(size: u32) -> Vec<u8> {
    let mut packet = vec![ECHO_REQUEST, 0, 0, 0, PAYLOAD_PATTERN[0], PAYLOAD_PATTERN[1], 0, 0];
    packet.extend(PAYLOAD_PATTERN.iter().cycle().take(size.max(SMALL_BYTES) as usize - IP_HEADER_BYTES - packet.len()));
    let sum = checksum(&packet).to_be_bytes();
    packet[2..4].copy_from_slice(&sum);
    packet
}

/// Whether a packet, with its IPv4 header, is a reply to one of the agent's requests.
fn is_our_reply(packet: &[u8]) -> bool {
    let header = packet.first().map_or(0, |first| usize::from(first & 0xf) * 4);
    let Some([kind, _, _, _, _, _, _, _, data @ ..]) = packet.get(header..) else { return false };
    *kind == ECHO_REPLY
        && data.starts_with(PAYLOAD_PATTERN)
        && data.chunks(PAYLOAD_PATTERN.len()).all(|part| PAYLOAD_PATTERN.starts_with(part))
}

/// The Internet checksum (RFC 1071).
pub(crate) fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair.get(1).copied().unwrap_or(0)));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_to_our_requests_count() {
        let mut header = vec![0x46; 24];
        header.extend(request(SMALL_BYTES));
        assert!(!is_our_reply(&header), "a request");

        header[24] = ECHO_REPLY;
        assert!(is_our_reply(&header));
        header.push(0);
        assert!(!is_our_reply(&header), "of another program");

        // The checksum over a packet that contains its own checksum is 0.
        assert_eq!(checksum(&request(1_001)), 0);
        assert_eq!([SMALL_BYTES, 1_420].map(|size| IP_HEADER_BYTES + request(size).len()), [35, 1_420]);
    }

    /// The seed is fixed, so that a failure can be reproduced.
    #[test]
    fn any_packet_is_read_without_a_panic() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..20_000 {
            let packet: Vec<u8> = (0..random.usize(..80)).map(|_| random.u8(..)).collect();
            assert!(!is_our_reply(&packet), "{packet:?}");
        }
    }
}
