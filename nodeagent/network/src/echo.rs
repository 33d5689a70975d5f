//! Probes other nodes with ICMP echo requests (RFC 792). The kernels of the other nodes answer, so the version of the
//! agent there does not matter.

use std::collections::HashSet;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, bind, recvfrom, sendto, setsockopt, socket,
    sockopt::ReceiveTimeout,
};
use nix::sys::time::{TimeVal, TimeValLike};

use super::reachability::ProbeResult;
use super::routes::NodeRoute;

const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
/// The data of the agent's requests. This data distinguishes them from requests of other programs.
const MARK: &[u8; 7] = b"minipod";
/// Number of requests to each node. The first packet may be lost while the kernel looks for the node's MAC address.
const ATTEMPTS: u32 = 3;

/// How long the agent waits for answers, for all `ATTEMPTS` together. Nodes of a cluster are near each other, so an
/// answer takes a few milliseconds.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Probes each node at its address in the pod network, which is the gateway address of its pods. A node that does not
/// answer there is probed at its ordinary address too. `from` is this node's address in the pod network.
///
/// # Errors
/// As [`answering_addresses`].
pub(super) fn probe(from: Ipv4Addr, nodes: &[NodeRoute]) -> io::Result<Vec<(NodeRoute, ProbeResult)>> {
    let answering_gateways = answering_addresses(from, &nodes.iter().map(|node| node.pod_cidr.gateway()).collect())?;
    let reached = |node: &NodeRoute| answering_gateways.contains(&node.pod_cidr.gateway());
    let silent_nodes = nodes.iter().filter(|node| !reached(node)).map(|node| node.via).collect();
    let answering_nodes = answering_addresses(Ipv4Addr::UNSPECIFIED, &silent_nodes)?;
    let answer = |node: &NodeRoute| match (reached(node), answering_nodes.contains(&node.via)) {
        (true, _) => ProbeResult::PodNetwork,
        (false, true) => ProbeResult::NodeOnly,
        (false, false) => ProbeResult::NoAnswer,
    };
    Ok(nodes.iter().map(|node| (*node, answer(node))).collect())
}

/// Sends requests from the address `from` to all addresses in `to`, and returns those that have answered. Blocks until
/// all have answered, at most for [`TIMEOUT`].
///
/// # Errors
/// When this machine does not have the address `from`, or the agent may not open the socket.
fn answering_addresses(from: Ipv4Addr, to: &HashSet<Ipv4Addr>) -> io::Result<HashSet<Ipv4Addr>> {
    if to.is_empty() {
        return Ok(HashSet::new());
    }
    let socket = socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Icmp)?;
    bind(socket.as_raw_fd(), &SockaddrIn::from(std::net::SocketAddrV4::new(from, 0)))?;
    let mut answered = HashSet::new();
    for sequence in 0..ATTEMPTS {
        let missing: Vec<Ipv4Addr> = to.difference(&answered).copied().collect();
        for &ip in &missing {
            let address = SockaddrIn::from(std::net::SocketAddrV4::new(ip, 0));
            let sent = sendto(socket.as_raw_fd(), &request(sequence), &address, MsgFlags::MSG_DONTWAIT);
            if let Err(error) = sent {
                // For example, there is no route. Then there is no answer either.
                tracing::trace!(%ip, %error, "no echo request was sent");
            }
        }
        receive(&socket, to, &mut answered, Instant::now() + TIMEOUT / ATTEMPTS)?;
        if answered.len() == to.len() {
            break;
        }
    }
    Ok(answered)
}

/// Receives answers until all have come or the time `deadline` is reached.
fn receive(
    socket: &OwnedFd,
    to: &HashSet<Ipv4Addr>,
    answered: &mut HashSet<Ipv4Addr>,
    deadline: Instant,
) -> io::Result<()> {
    let mut packet = [0; 256];
    while answered.len() < to.len() {
        let Some(left) = deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) else { break };
        let left = i64::try_from(left.as_micros()).unwrap_or(i64::MAX).max(1);
        setsockopt(socket, ReceiveTimeout, &TimeVal::microseconds(left))?;
        match recvfrom::<SockaddrIn>(socket.as_raw_fd(), &mut packet) {
            Ok((length, Some(sender))) => {
                if to.contains(&sender.ip()) && is_our_answer(&packet[..length]) {
                    answered.insert(sender.ip());
                }
            }
            Ok((_, None)) | Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Makes a request: type, code, checksum, identifier, sequence number, data. All requests have the same identifier,
/// because the agent distinguishes the answers by their sender.
fn request(sequence: u32) -> Vec<u8> {
    let mut packet = vec![ECHO_REQUEST, 0, 0, 0, MARK[0], MARK[1], 0, sequence.to_be_bytes()[3]];
    packet.extend(MARK);
    let sum = checksum(&packet).to_be_bytes();
    packet[2..4].copy_from_slice(&sum);
    packet
}

/// Whether a packet, with its IPv4 header, answers one of the agent's requests.
fn is_our_answer(packet: &[u8]) -> bool {
    let header = packet.first().map_or(0, |first| usize::from(first & 0xf) * 4);
    let Some([kind, _, _, _, _, _, _, _, data @ ..]) = packet.get(header..) else { return false };
    *kind == ECHO_REPLY && data == MARK
}

/// The Internet checksum (RFC 1071).
fn checksum(bytes: &[u8]) -> u16 {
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
        header.extend(request(1));
        assert!(!is_our_answer(&header), "a request");
        header[24] = ECHO_REPLY;
        assert!(is_our_answer(&header));
        header.push(0);
        assert!(!is_our_answer(&header), "of another program");
        // The checksum over a packet that contains its own checksum is 0.
        assert_eq!(checksum(&request(2)), 0);
    }

    /// The seed is fixed, so that a failure can be repeated.
    #[test]
    fn any_packet_is_read_without_a_panic() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..20_000 {
            let packet: Vec<u8> = (0..random.usize(..80)).map(|_| random.u8(..)).collect();
            assert!(!is_our_answer(&packet), "{packet:?}");
        }
    }
}
