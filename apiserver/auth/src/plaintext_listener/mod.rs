//! Decides who may use the plaintext port, the API server's loopback port without TLS or authentication: only root
//! processes that are not in a pod.
//!
//! Call [`admits`] once, right after `accept`, and keep the result for the lifetime of the connection. The kernel
//! reports the owner of the client's socket, `cgroup` finds out whether the client's process is in a pod, and `decide`
//! is the rule.
//!
//! Checking the owner alone is not enough, for two reasons. When a client has already closed its socket, the kernel
//! reports user 0 as the owner. And root in a pod that uses the host network is user 0 too.

mod cgroup;
#[cfg(test)]
mod tests;

use std::{io, net::IpAddr};

use minipod_socket_owner::{ClientSocket, client_socket};
use tokio::{net::TcpStream, task};

/// The plaintext port does not serve this client. The message is sent to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the unencrypted port serves only processes of root outside of pods, and {0}; use the secure port (https://…:6443) \
     with credentials"
)]
pub struct PlaintextAccessError(Reason);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("this client is at {0}, not at a loopback address")]
    Remote(IpAddr),
    #[error("this client has closed its connection")]
    Closed,
    #[error("this client runs as user {0}")]
    User(u32),
    #[error("this client's process is in a pod, or the API server cannot see the process")]
    Hidden,
    #[error("the API server cannot find out who this client is: {0}")]
    Unknown(String),
}

/// Decides whether the plaintext port serves the client of an accepted connection. With cgroup version 1, the check
/// reads the open files of all processes, which takes milliseconds. So do not let other clients wait for it.
///
/// # Errors
/// When the client is not a root process outside of pods, and whenever that is uncertain.
pub async fn admits(stream: &TcpStream) -> Result<(), PlaintextAccessError> {
    let unknown = |error: &dyn ToString| PlaintextAccessError(Reason::Unknown(error.to_string()));
    let client = stream.peer_addr().map_err(|error| unknown(&error))?;
    let server = stream.local_addr().map_err(|error| unknown(&error))?;
    let check = move || decide(client.ip(), client_socket(client, server), cgroup::is_outside_of_pods);
    task::spawn_blocking(check).await.map_err(|error| unknown(&error))?.map_err(PlaintextAccessError)
}

/// `socket` is the kernel's description of the client's socket. `is_outside_of_pods` can take long, so it is called
/// only if all other checks have passed.
fn decide(
    client: IpAddr,
    socket: io::Result<Option<ClientSocket>>,
    is_outside_of_pods: impl FnOnce(&ClientSocket) -> io::Result<bool>,
) -> Result<(), Reason> {
    if !client.to_canonical().is_loopback() {
        return Err(Reason::Remote(client));
    }
    let unknown = |error: io::Error| Reason::Unknown(error.to_string());
    let socket = socket.map_err(unknown)?.filter(ClientSocket::is_open).ok_or(Reason::Closed)?;
    if socket.uid != 0 {
        return Err(Reason::User(socket.uid));
    }
    if is_outside_of_pods(&socket).map_err(unknown)? { Ok(()) } else { Err(Reason::Hidden) }
}
