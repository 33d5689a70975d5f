//! Finds the user and cgroup that own the client end of a local TCP connection, using sock_diag(7).
#![forbid(unsafe_code)]

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload, Nla as _};
use netlink_packet_sock_diag::{
    SockDiagMessage,
    constants::{AF_INET, AF_INET6, IPPROTO_TCP, TCP_ESTABLISHED},
    inet::{ExtensionFlags, InetRequest, InetResponse, SocketId, StateFlags, nlas::Nla},
};
use netlink_sys::{Socket, SocketAddr as NetlinkAddr};

/// `INET_DIAG_CGROUP_ID` of linux/inet_diag.h.
const CGROUP_ID: u16 = 21;
/// `INET_DIAG_NOCOOKIE` in both halves of the cookie. It matches any socket with the given addresses.
const ANY_COOKIE: [u8; 8] = [0xff; 8];
/// Size of the receive buffer. A response has roughly 100 bytes.
const RESPONSE_BYTES: usize = 4 << 10;

/// The kernel's description of a client's socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientSocket {
    /// State of the TCP connection, `TCP_*` of linux/tcp_states.h.
    pub state: u8,
    /// The owner's user id, as seen from this process's user namespace.
    pub uid: u32,
    /// The socket's inode, as in the links `socket:[INODE]` in `/proc/PID/fd`; 0 if no process has the socket any more.
    pub inode: u32,
    /// The cgroup v2 id of the process that created the socket. Kernels before 5.7 do not report it.
    pub cgroup: Option<u64>,
}

impl ClientSocket {
    /// Whether a process still has the connection open. Only then is `uid` valid: the kernel reports user 0 for a
    /// closed socket.
    #[must_use]
    pub fn is_open(&self) -> bool {
        // If the client is gone, the kernel may describe a socket that listens on the client's address instead.
        self.state == TCP_ESTABLISHED && self.inode != 0
    }
}

/// Finds the client's socket by the two addresses of a connection. `None` if there is none in this network namespace.
///
/// # Errors
/// A netlink error, or an unexpected response.
pub fn client_socket(client: SocketAddr, server: SocketAddr) -> io::Result<Option<ClientSocket>> {
    let socket = Socket::new(libc::NETLINK_SOCK_DIAG)?;
    socket.bind_auto()?;
    socket.connect(&NetlinkAddr::new(0, 0))?;

    // The kernel responds before `send` returns. If it does not, an error is better than waiting.
    socket.set_nonblocking(true)?;
    socket.send(&encode_request(client, server), 0)?;

    let mut buffer = [0; RESPONSE_BYTES];
    let length = socket.recv(&mut buffer, 0)?;

    let message = NetlinkMessage::<SockDiagMessage>::deserialize(&buffer[..length]).map_err(io::Error::other)?;
    match message.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response)) => Ok(Some(parse_response(&response))),
        NetlinkPayload::Error(error_message) => match error_message.to_io() {
            error if error.kind() == io::ErrorKind::NotFound => Ok(None),
            error => Err(error),
        },
        other => Err(io::Error::other(format!("unexpected response of sock_diag: {other:?}"))),
    }
}

fn encode_request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    // A server that listens on an IPv6 address sees its IPv4 clients with mapped addresses (::ffff:127.0.0.1).
    let from = client.ip().to_canonical();
    let to = server.ip().to_canonical();
    let request = InetRequest {
        family: if matches!(from, IpAddr::V4(_)) { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id: SocketId {
            source_port: client.port(),
            destination_port: server.port(),
            source_address: from,
            destination_address: to,
            interface_id: 0,
            cookie: ANY_COOKIE,
        },
    };

    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();

    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

fn parse_response(response: &InetResponse) -> ClientSocket {
    let InetResponse { header, nlas } = response;
    let cgroup = nlas.iter().find_map(cgroup_id);
    ClientSocket { state: header.state, uid: header.uid, inode: header.inode, cgroup }
}

/// The cgroup id in a netlink attribute; `None` for any other attribute.
fn cgroup_id(attribute: &Nla) -> Option<u64> {
    match attribute {
        Nla::Other(other) if other.kind() == CGROUP_ID && other.value_len() == size_of::<u64>() => {
            let mut id = [0; size_of::<u64>()];
            other.emit_value(&mut id);
            Some(u64::from_ne_bytes(id))
        }
        _ => None,
    }
}
