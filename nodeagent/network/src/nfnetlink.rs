//! Encodes and decodes netfilter's netlink messages (linux/netfilter/nfnetlink.h). No well-maintained crate covers
//! conntrack and NFQUEUE.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_REQUEST};
use netlink_sys::Socket;
use nix::libc::NETLINK_NETFILTER;

use crate::netlink::{RECEIVE_BUFFER_BYTES, connect_to_kernel};

/// Bytes of `nlmsghdr` and `nfgenmsg`.
const HEADERS: usize = 16 + 4;
/// The position of `nlmsg_flags` in a message.
const FLAGS: std::ops::Range<usize> = 6..8;
pub(crate) const AF_INET: u8 = 2;
pub(crate) const AF_BRIDGE: u8 = 7;
pub(crate) const AF_INET6: u8 = 10;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
/// The upper byte of nftables message types.
pub(crate) const NFNL_SUBSYS_NFTABLES: u16 = 10;
/// The flag of an attribute whose value is a list of attributes.
pub(crate) const NESTED: u16 = 1 << 15;

/// A socket in this thread's network namespace.
pub(crate) fn open() -> io::Result<Socket> {
    connect_to_kernel(Socket::new(NETLINK_NETFILTER)?)
}

/// Builds a request for the IPv4 family.
pub(crate) fn message(kind: u16, flags: u16, attributes: &[u8]) -> Vec<u8> {
    message_about(0, kind, flags, attributes)
}

/// Builds a request for any family.
pub(crate) fn message_for_family(family: u8, kind: u16, flags: u16, attributes: &[u8]) -> Vec<u8> {
    build_message(family, 0, kind, flags, attributes)
}

/// Builds a request with a resource id, such as a queue number.
pub(crate) fn message_about(resource: u16, kind: u16, flags: u16, attributes: &[u8]) -> Vec<u8> {
    build_message(AF_INET, resource, kind, flags, attributes)
}

/// Joins nftables requests into one transaction. Only the last one is acknowledged. The kernel reports errors in order,
/// so its first reply is the outcome.
pub(crate) fn batch(mut requests: Vec<Vec<u8>>) -> Vec<u8> {
    if let Some(flags) = requests.last_mut().and_then(|last| last.get_mut(FLAGS)) {
        let with_ack = u16::from_ne_bytes([flags[0], flags[1]]) | NLM_F_ACK;
        flags.copy_from_slice(&with_ack.to_ne_bytes());
    }

    let begin = message_about(NFNL_SUBSYS_NFTABLES, NFNL_MSG_BATCH_BEGIN, 0, &[]);
    let end = message_about(NFNL_SUBSYS_NFTABLES, NFNL_MSG_BATCH_END, 0, &[]);
    [begin, requests.concat(), end].concat()
}

fn build_message(family: u8, resource: u16, kind: u16, flags: u16, attributes: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADERS + attributes.len());
    let length = u32::try_from(HEADERS + attributes.len()).unwrap_or(u32::MAX);
    bytes.extend(length.to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend((NLM_F_REQUEST | flags).to_ne_bytes());

    // Sequence number and port, both 0: the agent sends one request at a time.
    bytes.extend([0; 8]);
    bytes.extend([family, 0]);
    bytes.extend(resource.to_be_bytes());
    bytes.extend(attributes);
    bytes
}

/// Encodes an attribute with its header and padding. The value must be shorter than 64 KiB.
pub(crate) fn encode(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// An attribute whose value is a string.
pub(crate) fn text(kind: u16, value: &str) -> Vec<u8> {
    encode(kind, format!("{value}\0").as_bytes())
}

/// Sends a request, and waits for its acknowledgement.
pub(crate) fn request(bytes: &[u8]) -> io::Result<()> {
    let socket = open()?;
    socket.send(bytes, 0)?;
    receive(&socket, |_| {})
}

/// Reads one reply completely: all parts of a dump, or the acknowledgement.
pub(crate) fn receive(socket: &Socket, mut on_message: impl FnMut(&[u8])) -> io::Result<()> {
    let mut response = Vec::with_capacity(RECEIVE_BUFFER_BYTES);
    loop {
        crate::netlink::receive_datagram(socket, &mut response)?;
        for (kind, body) in messages(&response) {
            match kind {
                NLMSG_DONE => return Ok(()),
                NLMSG_ERROR => {
                    return match read_i32(body) {
                        0 => Ok(()),
                        code => Err(io::Error::from_raw_os_error(-code)),
                    };
                }
                _ => on_message(attributes_of(body)),
            }
        }
    }
}

/// Splits a datagram into its messages: the type and body of each.
pub(crate) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::try_from(read_i32(bytes)).ok()?;
        let kind = u16::from_ne_bytes(bytes.get(4..6)?.try_into().ok()?);
        let body = bytes.get(16..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, body))
    })
}

/// The body of a message without its `nfgenmsg`.
pub(crate) fn attributes_of(body: &[u8]) -> &[u8] {
    body.get(4..).unwrap_or_default()
}

fn read_i32(bytes: &[u8]) -> i32 {
    bytes.first_chunk().map_or(0, |bytes| i32::from_ne_bytes(*bytes))
}

/// The value of the first attribute of type `wanted`, and the whole attribute with its header.
pub(crate) fn attribute(bytes: &[u8], wanted: u16) -> Option<(&[u8], &[u8])> {
    attributes(bytes).find(|(kind, ..)| *kind == wanted).map(|(_, value, with_header)| (value, with_header))
}

/// Splits a message into its attributes. For each: type, value, and the whole attribute with its header.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8], &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(*bytes.first_chunk()?));
        // The two upper bits are flags (nested, byte order).
        let kind = u16::from_ne_bytes(bytes.get(2..4)?.try_into().ok()?) & 0x3fff;
        let with_header = bytes.get(..length).filter(|with_header| with_header.len() >= 4)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, &with_header[4..], with_header))
    })
}
