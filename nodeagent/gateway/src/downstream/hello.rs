//! Reads the TLS ClientHello, and keeps its bytes so that they can be replayed for TLS passthrough.

use bytes::{Bytes, BytesMut};
use rustls::server::{Accepted, Acceptor};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// The maximum number of bytes that rustls reads in one call.
const STEP_BYTES: usize = 4_096;
/// A typical ClientHello is 2 KiB.
const MAX_BYTES: usize = 64 << 10;

/// A TLS ClientHello.
pub struct Hello {
    /// The message, and the state with which rustls can continue.
    pub accepted: Accepted,
    /// All bytes that were read from the socket.
    pub bytes: Bytes,
}

/// `None`: the client has disconnected, or speaks neither TLS 1.2 nor TLS 1.3.
pub async fn read(stream: &mut TcpStream) -> Option<Hello> {
    let mut acceptor = Acceptor::default();
    let mut bytes = BytesMut::new();
    while bytes.len() < MAX_BYTES {
        let known = bytes.len();
        bytes.reserve(STEP_BYTES);
        (&mut *stream).take(STEP_BYTES as u64).read_buf(&mut bytes).await.ok().filter(|count| *count > 0)?;
        let mut new = &bytes[known..];
        while !new.is_empty() {
            acceptor.read_tls(&mut new).ok().filter(|count| *count > 0)?;
        }

        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => return Some(Hello { accepted, bytes: bytes.freeze() }),
            Err((_, mut alert)) => {
                let mut alert_bytes = Vec::new();
                alert.write_all(&mut alert_bytes).ok()?;
                let _ = stream.write_all(&alert_bytes).await;
                break;
            }
        }
    }

    None
}
