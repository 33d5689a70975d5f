//! Decides on which host ports the gateway (the node's ingress proxy) listens. It never takes a port from another
//! process.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, TcpListener};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, sockopt};

/// How long a port must stay free after another process used it. That process may just be restarting.
const FREE_FOR_MS: u64 = 60_000;

/// The state of a port on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PortState {
    /// The gateway listens there.
    Own,
    Free,
    /// Another process uses the port. The string describes it.
    Other(String),
}

/// Remembers when other processes last used each port.
#[derive(Debug, Default)]
pub(super) struct Ports {
    last_taken_ms: BTreeMap<u16, u64>,
}

impl Ports {
    /// Whether the gateway may listen on a port. An error says why not.
    pub fn decide(&mut self, port: u16, now: PortState, now_ms: u64) -> Result<(), String> {
        match now {
            PortState::Other(holder) => {
                self.last_taken_ms.insert(port, now_ms);
                Err(format!("port {port}: {holder}"))
            }
            PortState::Free if self.last_taken_ms.get(&port).is_some_and(|at_ms| now_ms < at_ms + FREE_FOR_MS) => {
                Err(format!("port {port}: the gateway takes it when it has been free for a minute"))
            }
            PortState::Free | PortState::Own => Ok(()),
        }
    }
}

/// Tests whether a process is listening on a port. The test socket only binds, so it receives no connections.
pub(super) fn probe(port: u16) -> PortState {
    match bind(port) {
        Ok(_) => PortState::Free,
        Err(Errno::EADDRINUSE) => PortState::Other("another program of the node listens there".to_owned()),
        Err(error) => PortState::Other(format!("the agent cannot open it: {}", error.desc())),
    }
}

/// Listens on a port on all addresses, including IPv6 if the kernel supports it.
pub(super) fn listen(port: u16) -> io::Result<TcpListener> {
    let socket = bind(port)?;
    socket::listen(&socket, Backlog::MAXALLOWABLE)?;
    Ok(socket.into())
}

fn bind(port: u16) -> nix::Result<OwnedFd> {
    let open = |family| socket::socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None);
    let (socket, address): (_, SocketAddr) = match open(AddressFamily::Inet6) {
        Ok(socket) => {
            socket::setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
            (socket, SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0).into())
        }
        Err(_) => (open(AddressFamily::Inet)?, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port).into()),
    };

    socket::setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    socket::bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket)
}

/// Formats the ports as a comma-separated list.
pub(super) fn to_text(ports: &[u16]) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

/// The inverse of [`to_text`].
pub(super) fn parse(text: &str) -> Vec<u16> {
    text.split(',').filter_map(|port| port.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarting_process_keeps_its_port() {
        let other = || PortState::Other("nginx".to_owned());
        let mut ports = Ports::default();
        let steps = [
            (443, PortState::Free, 0),
            (80, other(), 0),
            (80, PortState::Free, 59_000),
            (80, other(), 59_500),
            (80, PortState::Free, 61_000),
            (80, PortState::Free, 119_500),
            (443, PortState::Own, 119_500),
        ];
        let granted = steps.map(|(port, now, now_ms)| ports.decide(port, now, now_ms).is_ok());
        assert_eq!(granted, [true, false, false, false, false, true, true]);
    }

    #[test]
    fn a_listener_on_a_single_address_occupies_the_port() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        assert_eq!(probe(port), PortState::Other("another program of the node listens there".to_owned()));
    }
}
