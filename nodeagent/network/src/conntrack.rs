//! Deletes entries of the kernel's connection tracking (conntrack). This is needed when a `hostPort` or a Service port
//! moves to another pod, because the kernel decides only once for each connection where its packets go.
//!
//! A UDP connection is never closed: a process that keeps sending from the same port would still reach the old pod, or
//! nothing. An SCTP connection can be closed, but applications often use a fixed port on both sides. So the kernel
//! would mistake a new connection for the old one, and send its packets to the old pod.
//!
//! It also finds pods with open connections, which must not be paused or scaled to zero as idle, and it closes the
//! entries of TCP connections that are to be reset.
//!
//! The constants are those of linux/netfilter/nfnetlink_conntrack.h.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::Socket;

use crate::nfnetlink::{self, NESTED, attribute, encode, message, message_for_family, receive};

/// `IPCTNL_MSG_CT_NEW`, `IPCTNL_MSG_CT_GET` and `IPCTNL_MSG_CT_DELETE` of `NFNL_SUBSYS_CTNETLINK`. Without
/// `NLM_F_CREATE`, the first one only changes an entry.
const CHANGE: u16 = 1 << 8;
const GET: u16 = 1 << 8 | 1;
const DELETE: u16 = 1 << 8 | 2;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_TUPLE_IP: u16 = 1;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_TIMEOUT: u16 = 7;
const CTA_MARK: u16 = 8;
const CTA_MARK_MASK: u16 = 21;
const CTA_FILTER: u16 = 25;
const CTA_FILTER_ORIG_FLAGS: u16 = 1;
const CTA_FILTER_REPLY_FLAGS: u16 = 2;
/// `CTA_FILTER_F_CTA_IP_SRC` of net/netfilter/nf_internals.h: the filter compares only the source address.
const FILTER_BY_SOURCE: u32 = 1;
/// For more addresses than this, one dump of the table is faster than the kernel's two passes for each address.
const MAX_FLUSHED_ADDRESSES: usize = 16;
/// `TCP_CONNTRACK_SYN_RECV` to `TCP_CONNTRACK_CLOSE_WAIT`: at least one side can still send.
const OPEN_STATES: std::ops::RangeInclusive<u8> = 2..=5;
/// `TCP_CONNTRACK_CLOSE`, and the kernel's default timeout for that state.
const CLOSED_STATE: u8 = 8;
const CLOSED_TIMEOUT_S: u32 = 10;
/// IPPROTO_UDP.
pub(super) const UDP: u8 = 17;
/// IPPROTO_SCTP.
pub(super) const SCTP: u8 = 132;

/// A UDP or SCTP connection, described by its first packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Connection {
    /// The sender's address.
    pub(super) from: Ipv4Addr,
    /// The destination address.
    pub(super) to: Ipv4Addr,
    /// [`UDP`] or [`SCTP`].
    pub(super) protocol: u8,
    /// The destination port.
    pub(super) port: u16,
    /// The destination after the address translation.
    pub(super) receiver: SocketAddrV4,
}

/// Deletes the entries of UDP and SCTP connections for which `is_stale` returns true, in this thread's network
/// namespace.
///
/// # Errors
/// An error from netlink.
pub(super) fn delete_entries(is_stale: impl Fn(&Connection) -> bool) -> io::Result<()> {
    delete_where(nfnetlink::AF_INET, |entry| {
        parse_entry(entry).filter(|(connection, _)| is_stale(connection)).map(|(_, tuple)| tuple)
    })
}

/// A fast form of [`delete_entries_of`], for few addresses and new kernels. Returns whether it has worked.
pub(super) fn try_flush(socket: &Socket, addresses: &BTreeSet<Ipv4Addr>) -> bool {
    addresses.len() <= MAX_FLUSHED_ADDRESSES && addresses.iter().all(|address| flush(socket, *address).is_ok())
}

/// Deletes the entries of all protocols that have one of these addresses as the source in either direction.
///
/// # Errors
/// An error from netlink.
pub(super) fn delete_entries_of(addresses: &BTreeSet<Ipv4Addr>) -> io::Result<()> {
    let sender = |entry: &[u8], direction| -> Option<Ipv4Addr> {
        let (pair, _) = attribute(attribute(entry, direction)?.0, CTA_TUPLE_IP)?;
        <[u8; 4]>::try_from(attribute(pair, CTA_IP_V4_SRC)?.0).ok().map(Ipv4Addr::from)
    };
    delete_where(nfnetlink::AF_INET, |entry| {
        let mut senders = [CTA_TUPLE_ORIG, CTA_TUPLE_REPLY].into_iter().filter_map(|it| sender(entry, it));
        let (_, tuple) = attribute(entry, CTA_TUPLE_ORIG)?;
        senders.any(|sender| addresses.contains(&sender)).then_some(tuple)
    })
}

/// Lets the kernel find and delete the entries that have this address as the source in either direction. That is much
/// faster than a dump, which locks each bucket of the hash table, even the empty ones. Linux before 6.12 takes the
/// address for the incomplete identifier of one entry, and refuses the request.
fn flush(socket: &Socket, address: Ipv4Addr) -> io::Result<()> {
    let source = encode(CTA_TUPLE_IP | NESTED, &encode(CTA_IP_V4_SRC, &address.octets()));
    for (direction, flags) in [(CTA_TUPLE_ORIG, CTA_FILTER_ORIG_FLAGS), (CTA_TUPLE_REPLY, CTA_FILTER_REPLY_FLAGS)] {
        let filter = encode(CTA_FILTER | NESTED, &encode(flags, &FILTER_BY_SOURCE.to_ne_bytes()));
        socket.send(&message(DELETE, NLM_F_ACK, &[encode(direction | NESTED, &source), filter].concat()), 0)?;
        receive(socket, |_| {})?;
    }

    Ok(())
}

/// Deletes the entries of all connections that this address has opened. It cannot use [`flush`]: many kernels invert a
/// filter's comparison of IPv6 addresses, and would delete all other entries.
///
/// # Errors
/// An error from netlink.
pub(super) fn delete_ipv6_entries_of(address: Ipv6Addr) -> io::Result<()> {
    delete_where(nfnetlink::AF_INET6, |entry| {
        let (tuple, with_header) = attribute(entry, CTA_TUPLE_ORIG)?;
        let (sender, _) = attribute(attribute(tuple, CTA_TUPLE_IP)?.0, CTA_IP_V6_SRC)?;
        (*sender == address.octets()).then_some(with_header)
    })
}

/// Calls `visit` for each open TCP connection. It gets the client before the address translation, the receiver after
/// it, and the connection's mark.
///
/// # Errors
/// An error from netlink.
pub(super) fn for_open_connections(mut visit: impl FnMut(SocketAddrV4, SocketAddrV4, u32)) -> io::Result<()> {
    for_open_entries(|entry| visit(entry.first.from, entry.reply.from, entry.mark))
}

/// Closes the entries of the open TCP connections that `is_selected` chooses by their first packet and their replies.
/// The bits `mask` of their marks become `mark`. A closed entry still translates addresses until it expires, or until a
/// new connection has its ports. Returns the direction of each connection's replies, before address translation.
///
/// # Errors
/// An error from netlink.
pub(super) fn close_entries(
    is_selected: impl Fn(&Tuple, &Tuple) -> bool,
    mark: u32,
    mask: u32,
) -> io::Result<Vec<Tuple>> {
    let mut selected = Vec::new();
    for_open_entries(|entry| {
        if is_selected(&entry.first, &entry.reply) {
            selected.push((entry.identifier.to_vec(), entry.reply));
        }
    })?;

    let state = encode(CTA_PROTOINFO_TCP | NESTED, &encode(CTA_PROTOINFO_TCP_STATE, &[CLOSED_STATE]));
    let changes = [
        encode(CTA_MARK, &mark.to_be_bytes()),
        encode(CTA_MARK_MASK, &mask.to_be_bytes()),
        encode(CTA_TIMEOUT, &CLOSED_TIMEOUT_S.to_be_bytes()),
        encode(CTA_PROTOINFO | NESTED, &state),
    ]
    .concat();

    let socket = nfnetlink::open()?;
    for (identifier, _) in &selected {
        socket.send(&message(CHANGE, NLM_F_ACK, &[&identifier[..], &changes[..]].concat()), 0)?;
        // The entry may have expired in the meantime.
        minipod_fs::ignore_absence(receive(&socket, |_| {}))?;
    }

    Ok(selected.into_iter().map(|(_, reply)| reply).collect())
}

/// The entry of an open TCP connection.
struct OpenEntry<'a> {
    /// The attribute that identifies the entry in a request.
    identifier: &'a [u8],
    first: Tuple,
    reply: Tuple,
    mark: u32,
}

impl OpenEntry<'_> {
    fn parse(entry: &[u8]) -> Option<OpenEntry<'_>> {
        let tcp = attribute(attribute(entry, CTA_PROTOINFO)?.0, CTA_PROTOINFO_TCP)?.0;
        let state = attribute(tcp, CTA_PROTOINFO_TCP_STATE)?.0.first()?;
        let mark = attribute(entry, CTA_MARK).and_then(|(mark, _)| mark.try_into().ok()).map_or(0, u32::from_be_bytes);
        let (first, identifier) = attribute(entry, CTA_TUPLE_ORIG)?;
        let first = Tuple::parse(first)?;
        let reply = Tuple::parse(attribute(entry, CTA_TUPLE_REPLY)?.0)?;
        OPEN_STATES.contains(state).then_some(OpenEntry { identifier, first, reply, mark })
    }
}

fn for_open_entries(mut visit: impl FnMut(OpenEntry<'_>)) -> io::Result<()> {
    let socket = nfnetlink::open()?;
    socket.send(&message(GET, NLM_F_DUMP, &[]), 0)?;
    receive(&socket, |entry| OpenEntry::parse(entry).into_iter().for_each(&mut visit))
}

/// Deletes each entry of a family for which `stale_tuple` returns the attribute that identifies it.
fn delete_where(family: u8, stale_tuple: impl Fn(&[u8]) -> Option<&[u8]>) -> io::Result<()> {
    let socket = nfnetlink::open()?;
    let mut stale = Vec::new();
    socket.send(&message_for_family(family, GET, NLM_F_DUMP, &[]), 0)?;
    receive(&socket, |body| stale.extend(stale_tuple(body).map(<[u8]>::to_vec)))?;
    for tuple in stale {
        socket.send(&message_for_family(family, DELETE, NLM_F_ACK, &tuple), 0)?;
        // The entry may have expired in the meantime.
        minipod_fs::ignore_absence(receive(&socket, |_| {}))?;
    }

    Ok(())
}

/// Reads the entry of a connection. Also returns the attribute that identifies the connection in a request. `None` for
/// protocols other than UDP and SCTP.
fn parse_entry(entry: &[u8]) -> Option<(Connection, &[u8])> {
    let (tuple, with_header) = attribute(entry, CTA_TUPLE_ORIG)?;
    let first = Tuple::parse(tuple)?;
    let reply = Tuple::parse(attribute(entry, CTA_TUPLE_REPLY)?.0)?;
    let connection = Connection {
        from: *first.from.ip(),
        to: *first.to.ip(),
        protocol: first.protocol,
        port: first.to.port(),
        receiver: reply.from,
    };
    [UDP, SCTP].contains(&first.protocol).then_some((connection, with_header))
}

/// One direction of a connection.
pub(super) struct Tuple {
    protocol: u8,
    pub(super) from: SocketAddrV4,
    pub(super) to: SocketAddrV4,
}

impl Tuple {
    fn parse(tuple: &[u8]) -> Option<Tuple> {
        let (addresses, _) = attribute(tuple, CTA_TUPLE_IP)?;
        let (transport, _) = attribute(tuple, CTA_TUPLE_PROTO)?;
        let end = |address: u16, port: u16| {
            let address: [u8; 4] = attribute(addresses, address)?.0.try_into().ok()?;
            let port = u16::from_be_bytes(attribute(transport, port)?.0.try_into().ok()?);
            Some(SocketAddrV4::new(address.into(), port))
        };
        Some(Tuple {
            protocol: *attribute(transport, CTA_PROTO_NUM)?.0.first()?,
            from: end(CTA_IP_V4_SRC, CTA_PROTO_SRC_PORT)?,
            to: end(CTA_IP_V4_DST, CTA_PROTO_DST_PORT)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_connections_are_identified_by_initiator_and_port() {
        // The kernel marks these attributes as nested (NLA_F_NESTED).
        let nested = |kind: u16, parts: &[Vec<u8>]| encode(kind | 1 << 15, &parts.concat());
        for (protocol, is_one) in [(UDP, true), (SCTP, true), (6, false)] {
            let direction = |kind: u16, from: SocketAddrV4, to: SocketAddrV4| {
                let addresses = [encode(CTA_IP_V4_SRC, &from.ip().octets()), encode(CTA_IP_V4_DST, &to.ip().octets())];
                let transport = [
                    encode(CTA_PROTO_NUM, &[protocol]),
                    encode(CTA_PROTO_SRC_PORT, &from.port().to_be_bytes()),
                    encode(CTA_PROTO_DST_PORT, &to.port().to_be_bytes()),
                ];
                nested(kind, &[nested(CTA_TUPLE_IP, &addresses), nested(CTA_TUPLE_PROTO, &transport)])
            };

            let [sender, called, receiver]: [SocketAddrV4; 3] =
                ["192.0.2.7:1024", "192.0.2.1:2905", "10.42.0.5:9000"].map(|it| it.parse().expect("an address"));
            let tuple = direction(CTA_TUPLE_ORIG, sender, called);
            let entry = [tuple.clone(), direction(CTA_TUPLE_REPLY, receiver, sender)].concat();
            let want = Connection { from: *sender.ip(), to: *called.ip(), protocol, port: 2905, receiver };
            assert_eq!(parse_entry(&entry), is_one.then_some((want, &tuple[..])));
        }

        assert_eq!(parse_entry(&[]), None);
    }
}
