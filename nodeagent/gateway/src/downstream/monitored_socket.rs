//! Wraps a client's socket to track its read and write progress, which drives the connection's timeouts.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use crate::{
    client::{Client, ConnectionStage},
    interim::InterimResponses,
    message::malformed::RstStreamDetector,
    socket::Socket,
};

/// Up to this size, a copy and `send` take less time than `writev`.
const SMALL_WRITE: usize = 2_048;
/// How much of a request head is kept for the access log, in case hyper rejects it.
const LOGGED_HEAD_BYTES: usize = 2_048;

/// A socket's protocol-specific state.
pub enum ProtocolState {
    /// HTTP/1.
    Http1 {
        /// The start of the last head.
        head: Vec<u8>,
        /// The 1xx responses for the request in flight.
        interim: InterimResponses,
    },
    /// HTTP/2.
    Http2(RstStreamDetector),
    /// The bytes are relayed without being parsed.
    Tunnel,
}

/// A socket that notifies its [`Client`] when a request head starts, and when writes are blocked.
pub struct MonitoredSocket {
    socket: Socket,
    /// Bytes that were read ahead and must be replayed.
    unread: Bytes,
    client: Rc<Client>,
    protocol: ProtocolState,
    /// The unsent remainder of the 1xx responses, which must be written before anything else.
    unsent: Vec<u8>,
}

impl MonitoredSocket {
    /// A reader gets `unread` first.
    pub fn new(socket: Socket, unread: Bytes, client: Rc<Client>, protocol: ProtocolState) -> MonitoredSocket {
        MonitoredSocket { socket, unread, client, protocol, unsent: Vec::new() }
    }

    /// Switches from HTTP to a tunnel. `early` holds the bytes that hyper read past the last request head.
    pub fn become_tunnel(&mut self, early: &[u8]) {
        self.unread = [early, &self.unread].concat().into();
        self.protocol = ProtocolState::Tunnel;
    }

    /// The start of the last HTTP/1 request head that has arrived while no request was open.
    pub fn last_head(&self) -> &[u8] {
        if let ProtocolState::Http1 { head, .. } = &self.protocol { head } else { &[] }
    }

    fn record_progress<T>(&self, progress: Poll<T>) -> Poll<T> {
        let client = &self.client;
        match (&progress, client.blocked_since.get()) {
            (Poll::Pending, None) => client.blocked_since.set(Some(Instant::now())),
            (Poll::Ready(_), Some(_)) => {
                client.blocked_since.set(None);
                // The end of a response has waited in a buffer, so the connection was not idle.
                // `stage` is the connection stage with its start time: keep the stage, and restart its timer.
                client.stage.set((client.stage.get().0, Instant::now()));
            }
            _ => {}
        }

        progress
    }

    fn record_write(&mut self, slices: &[IoSlice<'_>], progress: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(mut left)) = progress {
            self.client.has_traffic.set(true);
            if let ProtocolState::Http2(detector) = &mut self.protocol {
                for slice in slices {
                    let written = &slice[..left.min(slice.len())];
                    left -= written.len();
                    self.client.malformed.borrow_mut().extend(detector.streams(written));
                }
            }
        }

        self.record_progress(progress)
    }

    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let progress = Pin::new(&mut self.socket).poll_write(cx, &self.unsent);
            match ready!(self.record_progress(progress))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.unsent = self.unsent.split_off(count),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for MonitoredSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if self.unread.is_empty() {
            ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        } else if self.unread.len() <= buffer.remaining() {
            buffer.put_slice(&std::mem::take(&mut self.unread));
        } else {
            let capacity = buffer.remaining();
            buffer.put_slice(&self.unread[..capacity]);
            self.unread.advance(capacity);
        }

        let MonitoredSocket { client, protocol, .. } = &mut *self;
        client.has_traffic.set(true);
        if let ProtocolState::Http1 { head, .. } = protocol
            && !client.is_busy()
        {
            if client.stage.get().0 == ConnectionStage::Idle {
                client.stage.set((ConnectionStage::Head, Instant::now()));
                head.clear();
            }
            let new = &buffer.filled()[before..];
            head.extend_from_slice(&new[..new.len().min(LOGGED_HEAD_BYTES - head.len())]);
            client.framing_scanner.set(client.framing_scanner.get().after(new));
        }

        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MonitoredSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent(cx))?;
        let progress = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.record_write(&[IoSlice::new(bytes)], progress)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if bytes <= SMALL_WRITE && !self.client.is_tls {
            let mut joined = [0; SMALL_WRITE];
            let bytes = io::Write::write_vectored(&mut &mut joined[..], slices)?;
            return self.poll_write(cx, &joined[..bytes]);
        }
        ready!(self.poll_unsent(cx))?;
        let progress = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.record_write(slices, progress)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.client.needs_presence_check.take() && self.socket.is_closed_by_peer() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }

        // hyper flushes only when it has written all of its own bytes, so this cannot interleave with an earlier
        // response.
        if let MonitoredSocket { protocol: ProtocolState::Http1 { interim, .. }, unsent, .. } = &mut *self {
            interim.take_as_text(unsent);
        }
        ready!(self.poll_unsent(cx))?;
        let progress = Pin::new(&mut self.socket).poll_flush(cx);
        self.record_progress(progress)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let progress = Pin::new(&mut self.socket).poll_shutdown(cx);
        self.record_progress(progress)
    }
}
