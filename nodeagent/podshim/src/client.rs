//! The pod supervisor's (shim's) side of a connection from the node agent. The agent has one connection for requests
//! and events, and opens another for each *session*: an exec in a container, or an attach to a container's main
//! process.

use std::io::{ErrorKind, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use minipod_podshim::cgroup::CgroupHandle;
use minipod_podshim::protocol::{FrameError, Request, Response, ResponseKind, put_frame, take_frame};
use nix::sys::epoll::EpollFlags;

use crate::supervisor::drain::Drain;

/// Once this many bytes are queued, the supervisor produces no more for the connection. This bounds the memory that a
/// slow reader can consume.
pub const MAX_OUTGOING_BYTES: usize = 256 << 10;
/// The number of bytes to read from a connection at once.
const READ_BYTES: u64 = 64 << 10;

/// A connection to the supervisor.
#[derive(Debug)]
pub struct Client {
    /// The socket.
    pub stream: UnixStream,
    /// Received bytes that are not a complete frame yet.
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
    /// The number of bytes of `outgoing` that were already sent.
    sent: usize,
    /// For a connection that subscribes to events: the sequence number after which to resume sending.
    pub subscribed_after: Option<u64>,
    /// The exec or attach session of this connection. A connection with a session serves nothing else.
    pub exec: Option<ExecSession>,
    /// The name of the container that waits for this connection to read its output.
    pub reader_of: Option<String>,
    /// Whether the connection is unusable: the other side has closed it or has sent an invalid frame, or sending has
    /// failed.
    pub broken: bool,
    /// Whether to close the connection as soon as all queued responses are sent.
    pub finishing: bool,
    /// The events that epoll currently watches.
    pub interest: EpollFlags,
}

/// The state of an exec or attach session. For attach, "the process" is the container's main process.
#[derive(Debug)]
pub struct ExecSession {
    /// The PID in the host's PID namespace.
    pub pid: u32,
    /// The id of the request that started the session.
    pub request: u64,
    /// Whether the process has started.
    pub started: bool,
    /// The process's stdout and stderr, until EOF.
    pub outputs: [Option<OwnedFd>; 2],
    /// The process's stdin, until it is closed.
    pub input: Option<OwnedFd>,
    /// Input queued for the process's stdin.
    pub waiting_input: Vec<u8>,
    /// Whether the client has sent all input.
    pub input_ends: bool,
    /// The exit code, once the process has exited.
    pub exited: Option<i32>,
    /// Tracks the wait for remaining output once the process has exited.
    pub drain: Option<Drain>,
    /// The number of output bytes that were read.
    pub read_bytes: u64,
    /// The container's cgroup. `None` for attach.
    pub cgroup: Option<CgroupHandle>,
    /// For attach: the container's name. `None` for exec.
    pub attached: Option<String>,
    /// Whether the process keeps running when the connection closes.
    pub is_detached: bool,
    /// Whether the streams are a terminal. `outputs[0]` reads from it, and `input` writes to it.
    pub terminal: bool,
    /// For each output, whether epoll watches it.
    pub watched: [bool; 2],
    /// Whether epoll watches the process's stdin.
    pub input_watched: bool,
}

impl Client {
    /// A new connection.
    pub fn new(stream: UnixStream) -> Self {
        Self {
            stream,
            incoming: Vec::new(),
            outgoing: Vec::new(),
            sent: 0,
            subscribed_after: None,
            exec: None,
            reader_of: None,
            broken: false,
            finishing: false,
            interest: EpollFlags::empty(),
        }
    }

    /// Whether the connection can still be used for an exec or attach session.
    pub fn can_begin_session(&self) -> bool {
        self.exec.is_none() && !self.finishing && self.subscribed_after.is_none()
    }

    /// Queues a response.
    pub fn respond(&mut self, id: u64, kind: ResponseKind) {
        // An error means that the response is too large. Closing the connection informs the client.
        if let Err(error) = put_frame(&Response { id, kind: Some(kind) }, &mut self.outgoing) {
            log_error!("answer request {id}: {error}");
            self.broken = true;
        }
    }

    /// Whether more responses may be queued.
    pub fn has_capacity(&self) -> bool {
        self.outgoing.len() - self.sent < MAX_OUTGOING_BYTES
    }

    /// Whether everything was sent.
    pub fn is_flushed(&self) -> bool {
        self.outgoing.is_empty()
    }

    /// Whether the connection still has a session, or still has to send its last responses, such as the exit code.
    pub fn is_unfinished(&self) -> bool {
        self.exec.is_some() || self.finishing
    }

    /// Sends as much as the socket accepts.
    pub fn flush(&mut self) {
        while let Some(rest) = self.outgoing.get(self.sent..).filter(|rest| !rest.is_empty()) {
            match self.stream.write(rest) {
                Ok(count) => self.sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    // For a reader that is always slightly slow, the buffer never becomes empty. So discard the sent
                    // prefix periodically.
                    if self.sent >= MAX_OUTGOING_BYTES {
                        self.outgoing.drain(..self.sent);
                        self.sent = 0;
                    }
                    return;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => {
                    self.broken = true;
                    return;
                }
            }
        }

        self.sent = 0;
        self.outgoing.clear();

        // Release the memory after a burst, because a node has many supervisors.
        self.outgoing.shrink_to(4 << 10);
    }

    /// Reads up to `READ_BYTES` from the socket.
    pub fn receive(&mut self) {
        let before = self.incoming.len();
        let outcome = (&self.stream).take(READ_BYTES).read_to_end(&mut self.incoming);
        // A client may close the connection right after a request. Handle the request first: the next read reports EOF
        // again.
        if self.incoming.len() == before && !outcome.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            self.broken = true;
        }
    }

    /// The next complete request.
    ///
    /// # Errors
    /// If the received bytes are not a valid frame. The connection then counts as broken.
    pub fn next_request(&mut self) -> Result<Option<Request>, FrameError> {
        let request = take_frame(&mut self.incoming);
        if request.is_err() {
            self.broken = true;
        }
        if self.incoming.is_empty() {
            self.incoming.shrink_to(4 << 10);
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use minipod_podshim::protocol::{ExecOutput, MAX_DATA_BYTES, Output};

    use super::*;

    #[test]
    fn a_long_output_to_a_slow_reader_takes_no_more_memory_than_a_short_one() {
        let (here, mut there) = UnixStream::pair().expect("a pair of sockets");
        here.set_nonblocking(true).expect("set up the socket");
        let mut client = Client::new(here);
        let mut chunk = vec![0; MAX_DATA_BYTES / 2];

        // Send 16 MiB, always more than the socket accepts at once.
        for _ in 0..512 {
            while client.has_capacity() {
                let data = Output::Stdout(vec![b'x'; MAX_DATA_BYTES]);
                client.respond(1, ResponseKind::ExecOutput(ExecOutput { output: Some(data) }));
            }
            client.flush();
            there.read_exact(&mut chunk).expect("what was sent");
        }

        assert!(
            !client.broken && client.outgoing.capacity() < 8 * MAX_OUTGOING_BYTES,
            "{}",
            client.outgoing.capacity()
        );
    }
}
