//! Connections that the agent makes for others: for `port-forward`, probes and hooks. They belong to the user nobody,
//! because the plain port of an API server on this machine lets connections of root do everything.

use std::io;
use std::net::IpAddr;

use tokio::net::{TcpSocket, TcpStream, lookup_host};

/// The id of the user nobody and of its group.
const NOBODY: u32 = 65_534;

/// A socket of the user nobody for a connection to this address, in the network namespace of the calling thread.
///
/// # Errors
/// When the kernel refuses the socket or its new owner.
pub fn socket(to: IpAddr) -> io::Result<TcpSocket> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    std::os::unix::fs::fchown(&socket, Some(NOBODY), Some(NOBODY))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Connects as the user nobody to the first address of the host that answers.
///
/// # Errors
/// The error of the last address.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut outcome = Err(io::Error::other("the host has no address"));
    for address in lookup_host((host, port)).await? {
        outcome = async { socket(address.ip())?.connect(address).await }.await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}
