//! A stream of bytes, with or without TLS.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

/// A stream in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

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
