//! Parses the addresses and ports at the start of an IPv4 packet. The bytes are untrusted.

use std::net::SocketAddrV4;

/// The source and destination. A part that the packet lacks is 0.
pub(super) fn source_and_destination(packet: &[u8]) -> [SocketAddrV4; 2] {
    let header_bytes = packet.first().map_or(0, |first| usize::from(first & 0xf) * 4);
    [(12, 0), (16, 2)].map(|(address_at, port_at)| {
        let address: [u8; 4] = packet.get(address_at..).and_then(<[u8]>::first_chunk).copied().unwrap_or_default();
        let port = packet.get(header_bytes + port_at..).and_then(<[u8]>::first_chunk).copied().unwrap_or_default();
        SocketAddrV4::new(address.into(), u16::from_be_bytes(port))
    })
}
