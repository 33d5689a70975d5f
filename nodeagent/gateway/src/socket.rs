//! A stream of bytes, with or without TLS.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest},
    net::TcpStream,
};
use tokio_rustls::{client, server};

/// A stream in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Unpin {
    /// The underlying connection.
    fn tcp(&self) -> &TcpStream;

    /// Whether the peer has closed its side, even if some of its bytes are still unread.
    fn is_closed_by_peer(&self) -> bool {
        let readiness = pin!(self.tcp().ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(readiness, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }
}

impl Stream for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl Stream for server::TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

impl Stream for client::TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// A TCP connection, with or without TLS.
pub type Socket = Box<dyn Stream>;

/// The connection to an endpoint that has responded with 101.
pub struct Tunnel {
    /// The connection.
    pub socket: Socket,
    /// The bytes that came with the response headers.
    pub unread: Bytes,
    /// How long the tunnel may be idle in both directions.
    pub idle_timeout: Duration,
}
