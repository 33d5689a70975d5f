//! Opens the connections for `port-forward`, probes and hooks as the user `nobody`.
//!
//! An API server on this machine has a port without TLS, on which it grants full access to sockets that root owns. The
//! agent runs as root, and users choose where these connections go. If root owned the socket, a user could direct the
//! connection to that port and get that access.

use std::io;
use std::net::IpAddr;

use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream, lookup_host};

use crate::net::sleep::PROBE_MARK;

/// The id of the user nobody and of its group.
const NOBODY: u32 = 65_534;

/// Creates a socket owned by `nobody` for a connection to this address, in the network namespace of the calling thread.
///
/// # Errors
/// When the kernel refuses the socket or its new owner.
pub fn socket(to: IpAddr) -> io::Result<TcpSocket> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    std::os::unix::fs::fchown(&socket, Some(NOBODY), Some(NOBODY))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Connects as the user `nobody`, for a probe or a hook. The connection does not count as activity for idle detection.
/// Tries the host's addresses in order until one accepts the connection.
///
/// # Errors
/// When the host cannot be resolved, or no address accepts the connection. In the second case, this is the error of the
/// last address.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut outcome = Err(io::Error::other("the host has no address"));
    for address in lookup_host((host, port)).await? {
        let connect = async {
            let socket = socket(address.ip())?;
            // Without the privilege to set `SO_MARK`, the probe still works.
            let _ = setsockopt(&socket, sockopt::Mark, &PROBE_MARK);
            socket.connect(address).await
        };
        outcome = connect.await;
        if outcome.is_ok() {
            break;
        }
    }

    outcome
}
