//! The wire format of *hellos*, the UDP messages with which two node agents negotiate a direct or relayed WireGuard
//! path. The bytes come from another node and are untrusted. A node is identified by its *link address*, an address on
//! its WireGuard device that is never relayed (see `peer.rs`).
//!
//! A hello consists of the message type (1 byte), a ticket (4), the leg type (1), a link address (4), and an endpoint:
//! an IPv6 or IPv4-mapped address (16) and a port (2). Numbers are big-endian, and an unused field is 0. Later releases
//! may add types and append bytes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// One UDP packet between the link addresses of two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) message: Message,
    pub(crate) leg: Leg,
}

/// The messages between two nodes: the *leader*, which has the lower link address, and the *follower*. Each refers to
/// the path on which it arrives.
///
/// The number is a *ticket*. The follower accepts each ticket for one change, so a late `Use` cannot undo a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    /// The follower requests another path, because its ICMP probes get no reply.
    RequestPath,
    /// The follower tries the direct path, which opens its NAT for the leader.
    HolePunch,
    /// The leader asks whether the path works.
    Ping,
    Pong(u32),
    /// The leader tells the follower to switch to the path.
    Use(u32),
    Using(u32),
}

/// The part of the path that a hello is on. The addresses are link addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leg {
    Direct,
    ToRelay {
        to: Ipv4Addr,
    },
    /// `seen` is the original sender's endpoint, as observed by the relay's WireGuard device.
    FromRelay {
        from: Ipv4Addr,
        seen: Option<SocketAddr>,
    },
}

impl Hello {
    pub(crate) fn encode(self) -> Vec<u8> {
        let (message, ticket) = match self.message {
            Message::RequestPath => (1, 0),
            Message::HolePunch => (2, 0),
            Message::Ping => (3, 0),
            Message::Pong(ticket) => (4, ticket),
            Message::Use(ticket) => (5, ticket),
            Message::Using(ticket) => (6, ticket),
        };

        let (leg, node, seen) = match self.leg {
            Leg::Direct => (1, Ipv4Addr::UNSPECIFIED, None),
            Leg::ToRelay { to } => (2, to, None),
            Leg::FromRelay { from, seen } => (3, from, seen),
        };
        let ip = match seen.map(|seen| seen.ip()) {
            None => Ipv6Addr::UNSPECIFIED,
            Some(IpAddr::V4(ip)) => ip.to_ipv6_mapped(),
            Some(IpAddr::V6(ip)) => ip,
        };
        let port = seen.map_or(0, |seen| seen.port());
        [&[message][..], &ticket.to_be_bytes(), &[leg], &node.octets(), &ip.octets(), &port.to_be_bytes()].concat()
    }

    /// `None` for a packet that is too short or of an unknown type.
    pub(crate) fn parse(packet: &[u8]) -> Option<Self> {
        let (message, rest) = packet.split_first()?;
        let (ticket, rest) = rest.split_first_chunk::<4>()?;
        let (leg, rest) = rest.split_first()?;
        let (node, rest) = rest.split_first_chunk::<4>()?;
        let (ip, rest) = rest.split_first_chunk::<16>()?;
        let ticket = u32::from_be_bytes(*ticket);
        let port = u16::from_be_bytes(*rest.first_chunk()?);
        let message = match message {
            1 => Message::RequestPath,
            2 => Message::HolePunch,
            3 => Message::Ping,
            4 => Message::Pong(ticket),
            5 => Message::Use(ticket),
            6 => Message::Using(ticket),
            _ => return None,
        };

        let seen = (port != 0).then(|| SocketAddr::new(Ipv6Addr::from(*ip).to_canonical(), port));
        let leg = match leg {
            1 => Leg::Direct,
            2 => Leg::ToRelay { to: (*node).into() },
            3 => Leg::FromRelay { from: (*node).into(), seen },
            _ => return None,
        };
        Some(Self { message, leg })
    }
}
