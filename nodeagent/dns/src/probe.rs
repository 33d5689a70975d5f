//! Checks that a DNS server on this machine responds.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RecordType},
};

use crate::{CLUSTER_DOMAIN, forward::DATAGRAM_BYTES};

/// Queries a name that the server never forwards. Any response counts, because a server without Services is not at
/// fault. This call blocks.
///
/// # Errors
/// [`io::ErrorKind::WouldBlock`] after the timeout. Other errors mean that the query could not be delivered.
pub fn probe(server: SocketAddr, timeout: Duration) -> io::Result<()> {
    let name = Name::from_ascii(format!("dns-version.{CLUSTER_DOMAIN}.")).map_err(io::Error::other)?;
    let mut query = Message::query();
    query.add_query(Query::query(name, RecordType::TXT));

    // Binding fails if the machine has lost the address, so the query never leaves the machine.
    let socket = UdpSocket::bind((server.ip(), 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.send(&query.to_vec().map_err(io::Error::other)?)?;
    socket.recv(&mut [0; DATAGRAM_BYTES]).map(drop)
}
