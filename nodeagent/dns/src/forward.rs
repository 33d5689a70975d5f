//! Forwards DNS queries to the machine's nameservers, and caches their answers for a few seconds. Also reads and writes
//! DNS messages on TCP connections.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use hickory_proto::op::{Message, ResponseCode};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
};

/// How long to wait for one nameserver. The resolver of the client's C library gives up after 5 s.
const PATIENCE: Duration = Duration::from_secs(2);
/// The longest time for which an answer is cached, in seconds. The time is so short that the TTLs in a cached answer
/// need no adjustment.
const KEPT_S: u32 = 5;
/// Maximum number of cached answers. A full cache is cleared.
const KEPT_ANSWERS: usize = 1_000;
/// The maximum size of a message over UDP.
pub(crate) const DATAGRAM_BYTES: usize = 4_096;

/// An answer, and when it expires.
type Kept = (Vec<u8>, Instant);

/// Forwards queries, and caches the answers that came over UDP. The cache key is the query without its id (the first
/// two bytes).
#[derive(Default)]
pub(crate) struct Forwarder(Mutex<HashMap<Vec<u8>, Kept>>);

impl Forwarder {
    /// Returns a cached answer, or asks the nameservers in order until one answers with `NoError` or `NXDomain`. `None`
    /// if none does. `question` must be a valid DNS message.
    pub async fn ask(
        &self,
        question: &[u8],
        is_tcp: bool,
        servers: impl FnOnce() -> Vec<SocketAddr>,
    ) -> Option<Vec<u8>> {
        let (id, key) = question.split_at_checked(2)?;
        let kept = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((answer, _)) = kept().get(key).filter(|(_, expires)| !is_tcp && Instant::now() < *expires) {
            return Some([id, &answer[2..]].concat());
        }
        for server in servers() {
            let Ok(Ok(answer)) = tokio::time::timeout(PATIENCE, exchange(server, question, is_tcp)).await else {
                continue;
            };
            let is_final =
                |it: &Message| matches!(it.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
            let Some(message) = Message::from_vec(&answer).ok().filter(is_final) else { continue };
            let seconds = message.all_sections().map(|record| record.ttl).min().unwrap_or(0).min(KEPT_S);
            if !is_tcp {
                let mut kept = kept();
                if kept.len() >= KEPT_ANSWERS {
                    kept.clear();
                }
                kept.insert(key.to_vec(), (answer.clone(), Instant::now() + Duration::from_secs(seconds.into())));
            }
            return Some(answer);
        }
        None
    }
}

async fn exchange(server: SocketAddr, question: &[u8], is_tcp: bool) -> io::Result<Vec<u8>> {
    if is_tcp {
        let mut stream = TcpStream::connect(server).await?;
        send(&mut stream, question).await?;
        return receive(&mut stream).await;
    }
    // Each query gets a random source port, which makes answers hard to forge.
    let any: SocketAddr =
        if server.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    loop {
        let mut answer = Vec::with_capacity(DATAGRAM_BYTES);
        socket.recv_buf(&mut answer).await?;
        if answer.get(..2) == question.get(..2) {
            return Ok(answer);
        }
    }
}

/// Writes a message to a TCP connection, preceded by its length in two bytes.
pub(crate) async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}

pub(crate) async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}
