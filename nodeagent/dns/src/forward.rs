//! Forwards DNS queries to the machine's nameservers, and caches their responses for a few seconds. Also reads and
//! writes DNS messages on TCP connections.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use hickory_proto::op::{Message, ResponseCode};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    sync::Semaphore,
};

use crate::{lock, upstream::UpstreamHealth};

/// How long to wait for one nameserver. The resolver of the client's C library gives up after 5 s.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of upstream queries in flight. Each needs a file descriptor.
const MAX_CONCURRENT_QUERIES: usize = 256;
/// The maximum time for which a response is cached, in seconds. It is so short that cached TTLs need no adjustment.
const MAX_CACHE_TTL_S: u32 = 5;
/// Maximum number of cached responses. A full cache is cleared.
const MAX_CACHE_ENTRIES: usize = 1_000;
/// The maximum size of a message over UDP.
pub(crate) const DATAGRAM_BYTES: usize = 4_096;
/// The TC (truncated) bit in the third byte of a message. Some servers truncate in the middle of a record, so the
/// message cannot be parsed.
const TRUNCATED: u8 = 0x02;

/// A response, and when it expires.
type CacheEntry = (Vec<u8>, Instant);

/// Forwards queries, and caches the responses.
pub(crate) struct Forwarder {
    /// The key is the query without its id (the first two bytes).
    cache: Mutex<HashMap<Vec<u8>, CacheEntry>>,
    upstream: Arc<Mutex<UpstreamHealth>>,
    waiting: Semaphore,
}

impl Forwarder {
    pub fn new() -> Self {
        Self { cache: Mutex::default(), upstream: Arc::default(), waiting: Semaphore::new(MAX_CONCURRENT_QUERIES) }
    }

    /// Returns a cached response, or queries the nameservers until one responds with `NoError` or `NXDomain`; `None` if
    /// none does. The response may be larger than a datagram. It is truncated only if no nameserver returns all of it,
    /// and then it still has some records. `question` must be a valid DNS message.
    pub async fn forward(
        &self,
        question: &[u8],
        is_tcp: bool,
        servers: impl FnOnce() -> Vec<SocketAddr>,
    ) -> Option<Vec<u8>> {
        let (id, key) = question.split_at_checked(2)?;
        if let Some((answer, _)) = lock(&self.cache).get(key).filter(|(_, expires)| Instant::now() < *expires) {
            return Some([id, &answer[2..]].concat());
        }

        let _permit = self.waiting.try_acquire().ok()?;
        let servers = servers();
        let plan = lock(&self.upstream).plan(&servers, Instant::now());
        for server in plan.probes {
            let upstream = Arc::clone(&self.upstream);
            let question = question.to_vec();
            tokio::spawn(async move { query_nameserver(&upstream, server, &question, is_tcp).await });
        }

        let mut partial = None;
        for server in plan.order {
            let Some(answer) = query_nameserver(&self.upstream, server, question, is_tcp).await else { continue };
            let is_final =
                |it: &Message| matches!(it.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
            let Some(message) = Message::from_vec(&answer).ok().filter(is_final) else { continue };
            if !message.metadata.truncation {
                self.cache_response(key, &answer, &message);
                return Some(answer);
            }
            if !message.answers.is_empty() {
                partial = Some(answer);
            }
        }

        partial
    }

    fn cache_response(&self, key: &[u8], answer: &[u8], message: &Message) {
        let seconds = message.all_sections().map(|record| record.ttl).min().unwrap_or(0).min(MAX_CACHE_TTL_S);
        if key.len().max(answer.len()) > DATAGRAM_BYTES {
            return;
        }
        let mut cache = lock(&self.cache);
        if cache.len() >= MAX_CACHE_ENTRIES {
            cache.clear();
        }
        cache.insert(key.to_vec(), (answer.to_vec(), Instant::now() + Duration::from_secs(seconds.into())));
    }
}

/// Queries one nameserver. Retries over TCP if the UDP response is truncated, because some clients never do that
/// themselves.
async fn query_nameserver(
    upstream: &Mutex<UpstreamHealth>,
    server: SocketAddr,
    question: &[u8],
    is_tcp: bool,
) -> Option<Vec<u8>> {
    let in_time = |is_tcp| tokio::time::timeout(UPSTREAM_TIMEOUT, exchange(server, question, is_tcp));
    lock(upstream).record_query(server, Instant::now());
    let answer = in_time(is_tcp).await.ok()?.ok()?;
    lock(upstream).record_response(server);

    // A datagram that fills the buffer may have been longer.
    let is_truncated = || answer.len() >= DATAGRAM_BYTES || answer.get(2).is_some_and(|flags| flags & TRUNCATED != 0);
    if !is_tcp
        && is_truncated()
        && let Ok(Ok(whole)) = in_time(true).await
    {
        return Some(whole);
    }

    Some(answer)
}

async fn exchange(server: SocketAddr, question: &[u8], is_tcp: bool) -> io::Result<Vec<u8>> {
    if is_tcp {
        let mut stream = TcpStream::connect(server).await?;
        send(&mut stream, question).await?;
        return receive(&mut stream).await;
    }

    // Each query gets a random source port, which makes responses hard to forge.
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
