//! Resets the TCP connections to pods that were removed from lost nodes, which would otherwise hang until their clients
//! give up.
//!
//! A client accepts only a reset with the exact sequence number, which conntrack does not tell. So the node marks the
//! connection, and a rule answers the client's next packet with a reset. An idle client sends none, and a busy one has
//! backed off. But each acknowledges a segment outside its window (RFC 9293, 3.10.7.4), so the node sends it one.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, sendto, socket};

use crate::Network;
use crate::conntrack::{self, Tuple};
use crate::echo::checksum;

/// The bits of a connection's mark that minipod's other rules ignore. Other software uses some of them, so a connection
/// is reset only if all have the arbitrary value [`RESET_MARK`].
pub(super) const RESET_MASK: u32 = 0x00ff_0fff;
pub(super) const RESET_MARK: u32 = 0x006c_0d17;
/// A window spans at most a quarter of the sequence numbers, so one of these is outside it.
const SEQUENCE_NUMBERS: [u32; 2] = [0, 1 << 31];
const IPPROTO_TCP: u8 = 6;
const TCP_HEADER_BYTES: u8 = 20;
const ACK_FLAG: u8 = 0x10;
const TIME_TO_LIVE: u8 = 64;

impl Network {
    /// Resets the TCP connections that this node tracks to these pods. The rule that sends the resets is one of
    /// [`ServiceRules`](crate::ServiceRules), so apply those first.
    ///
    /// # Errors
    /// An error from netlink, or from opening a raw socket.
    pub fn reset_connections_to(&self, pods: &BTreeSet<Ipv4Addr>) -> io::Result<()> {
        if pods.is_empty() {
            return Ok(());
        }

        // A pod on the host network shares its address with its machine, so only connections through Services count.
        let (_, cluster) = self.ranges();
        let leads_to_pod = |first: &Tuple, reply: &Tuple| {
            let receiver = *reply.from.ip();
            pods.contains(&receiver)
                && (first.to != reply.from || cluster.is_some_and(|range| range.contains(receiver)))
        };
        let replies = conntrack::close_entries(leads_to_pod, RESET_MARK, RESET_MASK)?;

        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let sender = socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Raw)?;
        for reply in replies {
            for sequence_number in SEQUENCE_NUMBERS {
                let packet = empty_segment(reply.from, reply.to, sequence_number);
                // The client may be gone too.
                let _ = sendto(sender.as_raw_fd(), &packet, &SockaddrIn::from(reply.to), MsgFlags::empty());
            }
        }

        Ok(())
    }
}

/// An IPv4 packet with a TCP acknowledgement. The kernel fills in the IP header's length and checksum (raw(7)).
fn empty_segment(from: SocketAddrV4, to: SocketAddrV4, sequence_number: u32) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();

    let mut tcp = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    tcp.extend(sequence_number.to_be_bytes());
    tcp.resize(TCP_HEADER_BYTES.into(), 0);
    tcp[12] = (TCP_HEADER_BYTES / 4) << 4;
    tcp[13] = ACK_FLAG;
    let sum = checksum(&[&addresses[..], &[0, IPPROTO_TCP, 0, TCP_HEADER_BYTES], &tcp[..]].concat());
    tcp[16..18].copy_from_slice(&sum.to_be_bytes());

    // Version 4, and a header of five words.
    let ip = [0x45, 0, 0, 0, 0, 0, 0, 0, TIME_TO_LIVE, IPPROTO_TCP, 0, 0];
    [&ip[..], &addresses[..], &tcp[..]].concat()
}
