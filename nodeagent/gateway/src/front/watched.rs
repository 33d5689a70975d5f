//! A client's socket that reports its progress.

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
    client::{Client, Stage},
    socket::Socket,
};

/// Up to this size, a copy and `send` take less time than `writev`.
const SMALL_WRITE: usize = 2_048;

/// A socket that tells its [`Client`] when a head begins, and when the client takes no more bytes.
pub struct Watched {
    socket: Socket,
    /// The bytes that were read from the socket too early.
    unread: Bytes,
    client: Rc<Client>,
    is_http1: bool,
}

impl Watched {
    /// A reader gets `unread` first.
    pub fn new(socket: Socket, unread: Bytes, client: Rc<Client>, is_http1: bool) -> Watched {
        Watched { socket, unread, client, is_http1 }
    }

    /// Ends HTTP. `early` has the bytes that hyper has read after the last head.
    pub fn become_tunnel(&mut self, early: &[u8]) {
        self.unread = [early, &self.unread].concat().into();
        self.is_http1 = false;
    }

    fn note<T>(&self, progress: Poll<T>) -> Poll<T> {
        let client = &self.client;
        match (&progress, client.blocked_since.get()) {
            (Poll::Pending, None) => client.blocked_since.set(Some(Instant::now())),
            (Poll::Ready(_), Some(_)) => {
                client.blocked_since.set(None);
                // The end of an answer has waited in a buffer, so the connection was not idle.
                client.stage.set((client.stage.get().0, Instant::now()));
            }
            _ => {}
        }
        progress
    }

    fn note_write(&self, progress: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if progress.is_ready() {
            self.client.has_traffic.set(true);
        }
        self.note(progress)
    }
}

impl AsyncRead for Watched {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if self.unread.is_empty() {
            ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        } else if self.unread.len() <= buffer.remaining() {
            buffer.put_slice(&std::mem::take(&mut self.unread));
        } else {
            let room = buffer.remaining();
            buffer.put_slice(&self.unread[..room]);
            self.unread.advance(room);
        }
        let client = &self.client;
        client.has_traffic.set(true);
        if self.is_http1 && !client.is_busy() {
            if client.stage.get().0 == Stage::Idle {
                client.stage.set((Stage::Head, Instant::now()));
            }
            client.scan.set(client.scan.get().after(&buffer.filled()[before..]));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let progress = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.note_write(progress)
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
        let progress = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.note_write(progress)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let progress = Pin::new(&mut self.socket).poll_flush(cx);
        self.note(progress)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let progress = Pin::new(&mut self.socket).poll_shutdown(cx);
        self.note(progress)
    }
}
