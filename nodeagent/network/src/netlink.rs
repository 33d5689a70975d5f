//! A blocking rtnetlink socket. It can send several requests at once, and matches each reply to its request.

use std::io;
use std::os::fd::AsRawFd;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkBuffer, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::{Socket, SocketAddr};
use nix::libc::NETLINK_ROUTE;

use crate::netns::Netns;

/// Size of the receive buffer. The kernel puts at most 32 KiB into one reply of a dump.
pub(super) const RECEIVE_BUFFER_BYTES: usize = 64 << 10;

/// A connection to the kernel for the network namespace in which it was opened. Any thread may use it.
pub(super) struct Netlink {
    socket: Socket,
    sequence: u32,
    receive_buffer: Vec<u8>,
}

impl std::fmt::Debug for Netlink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Netlink").field("fd", &self.socket.as_raw_fd()).finish_non_exhaustive()
    }
}

/// A request of a batch: the message, and the `NLM_F_*` flags besides `NLM_F_REQUEST` and `NLM_F_ACK`.
pub(super) type Request = (RouteNetlinkMessage, u16);

impl Netlink {
    /// Opens a socket in this thread's namespace.
    pub(super) fn open() -> io::Result<Self> {
        Self::connect(Socket::new(NETLINK_ROUTE)?)
    }

    fn connect(socket: Socket) -> io::Result<Self> {
        let socket = connect_to_kernel(socket)?;
        // Omit the copy of the request from the kernel's error messages.
        socket.set_cap_ack(true)?;
        Ok(Self { socket, sequence: 0, receive_buffer: Vec::with_capacity(RECEIVE_BUFFER_BYTES) })
    }

    /// Opens a socket in another namespace.
    pub(super) fn open_in(netns: &Netns) -> io::Result<Self> {
        Self::connect(netns.netlink_socket()?)
    }

    /// Sends all requests at once. The kernel executes them in order and continues after one that fails. Returns one
    /// result for each request.
    pub(super) fn batch(&mut self, requests: Vec<Request>) -> io::Result<Vec<io::Result<()>>> {
        let count = requests.len();
        let first = self.sequence.wrapping_add(1);
        let mut bytes = Vec::new();
        for (message, flags) in requests {
            self.append(&mut bytes, message, flags | NLM_F_ACK);
        }

        self.send(&bytes)?;
        let mut results: Vec<Option<io::Result<()>>> = (0..count).map(|_| None).collect();
        while results.iter().any(Option::is_none) {
            for message in self.receive()? {
                let slot = message.header.sequence_number.wrapping_sub(first) as usize;
                let NetlinkPayload::Error(response) = message.payload else { continue };
                if let Some(result) = results.get_mut(slot) {
                    *result = Some(match response.code {
                        None => Ok(()),
                        Some(_) => Err(response.to_io()),
                    });
                }
            }
        }

        Ok(results.into_iter().flatten().collect())
    }

    /// Sends one request. Returns only success or the kernel's error.
    pub(super) fn call(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
        self.batch(vec![(message, flags)])?.pop().unwrap_or(Ok(()))
    }

    /// Sends one request whose reply is a single object.
    pub(super) fn get(&mut self, message: RouteNetlinkMessage) -> io::Result<RouteNetlinkMessage> {
        self.query(message, 0)?.pop().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Requests all objects of a kind.
    pub(super) fn dump(&mut self, message: RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
        self.query(message, NLM_F_DUMP)
    }

    fn query(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<Vec<RouteNetlinkMessage>> {
        let mut bytes = Vec::new();
        self.append(&mut bytes, message, flags);
        self.send(&bytes)?;
        let mut objects = Vec::new();
        loop {
            for message in self.receive()? {
                if message.header.sequence_number != self.sequence {
                    continue;
                }

                match message.payload {
                    NetlinkPayload::InnerMessage(object) if flags & NLM_F_DUMP == 0 => return Ok(vec![object]),
                    NetlinkPayload::InnerMessage(object) => objects.push(object),
                    NetlinkPayload::Done(_) => return Ok(objects),
                    NetlinkPayload::Error(response) if response.code.is_some() => return Err(response.to_io()),
                    _ => {}
                }
            }
        }
    }

    fn append(&mut self, bytes: &mut Vec<u8>, message: RouteNetlinkMessage, flags: u16) {
        self.sequence = self.sequence.wrapping_add(1);
        let mut header = NetlinkHeader::default();
        header.flags = NLM_F_REQUEST | flags;
        header.sequence_number = self.sequence;
        let mut packet = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
        packet.finalize();
        let start = bytes.len();
        bytes.resize(start + packet.buffer_len().next_multiple_of(4), 0);
        packet.serialize(&mut bytes[start..]);
    }

    fn send(&self, bytes: &[u8]) -> io::Result<()> {
        retry(|| self.socket.send(bytes, 0)).map(drop)
    }

    /// Receives one datagram, which may hold several messages. Messages that the library cannot decode are left out: a
    /// link of an unknown kind is never one of the agent's.
    fn receive(&mut self) -> io::Result<Vec<NetlinkMessage<RouteNetlinkMessage>>> {
        let Self { socket, receive_buffer, .. } = self;
        retry(|| receive_datagram(socket, receive_buffer))?;
        messages(&self.receive_buffer)
    }
}

/// Connects a new netlink socket of any protocol.
pub(super) fn connect_to_kernel(socket: Socket) -> io::Result<Socket> {
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    Ok(socket)
}

/// Replaces the buffer's content with the next datagram, or with as much of it as the buffer's capacity holds.
pub(crate) fn receive_datagram(socket: &Socket, buffer: &mut Vec<u8>) -> io::Result<()> {
    buffer.clear();
    rustix::net::recv(socket, rustix::buffer::spare_capacity(buffer), rustix::net::RecvFlags::empty())?;
    Ok(())
}

/// Decodes the messages of a datagram.
pub(super) fn messages(mut rest: &[u8]) -> io::Result<Vec<NetlinkMessage<RouteNetlinkMessage>>> {
    let malformed = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut messages = Vec::new();
    while !rest.is_empty() {
        let length = NetlinkBuffer::new_checked(rest).map_err(malformed)?.length() as usize;
        match NetlinkMessage::deserialize(&rest[..length]) {
            Ok(message) => messages.push(message),
            Err(error) => tracing::debug!(%error, "netlink answer left out"),
        }
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    }

    Ok(messages)
}

fn retry<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
