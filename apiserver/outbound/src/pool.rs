//! A keep-alive connection pool for webhooks and aggregated API servers.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use minipod_apiserver_tunnels::Tenant;
use minipod_identity::tls::Trust;
use tokio::sync::oneshot;
use tonic::{
    body::Body,
    codegen::http::{Request, Response},
};

use crate::dial::{CallError, Connection};

/// Maximum number of idle connections per peer: a small fraction of a node's per-tenant connection limit.
const MAX_IDLE_PER_PEER: usize = 16;
/// Maximum total number of idle connections. Each connection to a pod has about 100 KiB of buffers.
const MAX_IDLE: usize = 128;
/// Longer than the autoscalers' sync period, and shorter than firewalls' idle timeouts.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Older connections are not pooled, so that a host's address changes and certificate expiry take effect.
const MAX_AGE: Duration = Duration::from_secs(300);

/// The pool key: everything that must match for two requests to share a connection.
#[derive(PartialEq)]
pub(crate) struct Peer {
    /// The name that the server's certificate must have.
    pub host: String,
    pub port: String,
    /// The pod's uid, and the tenant (user or webhook) that the tunnel through its node is opened for. `None` for a
    /// URL. Only user connections present the front proxy certificate, so the tenant also keeps them apart from webhook
    /// connections.
    pub tunnel: Option<(String, Tenant)>,
    pub trust: Trust,
}

/// A request to a peer.
pub(crate) enum Outgoing {
    /// An idempotent request, which is safe to retry.
    Repeatable(Request<Bytes>),
    /// Any other request. It gets a new connection, because the peer may just be closing an idle one.
    Once(Request<Body>),
}

struct Link {
    sender: http1::SendRequest<Body>,
    opened: Instant,
}

struct Idle {
    peer: Peer,
    link: Link,
    /// Closed when the connection has been idle for too long. Dropping it cancels the timer.
    timer: oneshot::Sender<()>,
}

/// The idle connections, with the most recently used one last.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<Vec<Idle>>>);

impl Pool {
    /// Sends an HTTP/1.1 request. It awaits `connect` only if no pooled connection yields a response.
    pub async fn send(
        &self,
        peer: Peer,
        request: Outgoing,
        connect: BoxFuture<'_, Result<Box<dyn Connection>, CallError>>,
    ) -> Result<Response<Incoming>, CallError> {
        let with_body = |request: Request<Bytes>| request.map(|bytes| Body::new(Full::new(bytes)));
        let request = match request {
            Outgoing::Once(request) => request,
            Outgoing::Repeatable(request) => {
                if let Some(mut link) = self.take(&peer)
                    && let Ok(response) = link.sender.send_request(with_body(request.clone())).await
                {
                    tokio::spawn(self.clone().keep(peer, link));
                    return Ok(response);
                }
                with_body(request)
            }
        };

        let (mut sender, driver) = http1::handshake(TokioIo::new(connect.await?)).await?;
        // The task exits when the sender is dropped, or when an incomplete response is dropped.
        tokio::spawn(driver);
        sender.ready().await?;
        let opened = Instant::now();
        let response = sender.send_request(request).await?;
        tokio::spawn(self.clone().keep(peer, Link { sender, opened }));
        Ok(response)
    }

    /// The idle connections that can still be used.
    fn lock(&self) -> MutexGuard<'_, Vec<Idle>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|idle| !idle.timer.is_closed() && !idle.link.sender.is_closed());
        all
    }

    fn take(&self, peer: &Peer) -> Option<Link> {
        let mut all = self.lock();
        let position = all.iter().rposition(|idle| idle.peer == *peer)?;
        Some(all.remove(position).link)
    }

    /// Waits for the response to finish, and then pools the connection until it is reused or times out.
    async fn keep(self, peer: Peer, mut link: Link) {
        if link.sender.ready().await.is_err() || link.opened.elapsed() > MAX_AGE {
            return;
        }
        let (timer, taken) = oneshot::channel();
        self.add(Idle { peer, link, timer });
        let has_expired = tokio::time::timeout(IDLE_TIMEOUT, taken).await.is_err();
        if has_expired {
            drop(self.lock());
        }
    }

    fn add(&self, new: Idle) {
        let mut all = self.lock();
        if all.iter().filter(|idle| idle.peer == new.peer).count() < MAX_IDLE_PER_PEER {
            all.push(new);
        }
        if all.len() > MAX_IDLE {
            all.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};

    use super::*;

    /// Handles two requests, and closes the connection after it has read the third.
    async fn serve(stream: DuplexStream) {
        let mut stream = BufReader::new(stream);
        for response in ["HTTP/1.1 204 OK\r\n\r\n", "HTTP/1.1 204 OK\r\n\r\n", ""] {
            while stream.read_line(&mut String::new()).await.is_ok_and(|bytes| bytes > 2) {}
            let _ = stream.write_all(response.as_bytes()).await;
        }
    }

    fn peer(pod: usize, trust: Trust) -> Peer {
        Peer { host: "a".into(), port: "1".into(), tunnel: Some((pod.to_string(), Tenant::SERVER)), trust }
    }

    /// Returns the number of new connections.
    async fn ask(pool: &Pool, peer: Peer, is_repeatable: bool) -> usize {
        let opened = AtomicUsize::new(0);
        let connect = async {
            opened.fetch_add(1, SeqCst);
            let (near, far) = tokio::io::duplex(1 << 10);
            tokio::spawn(serve(far));
            Ok(Box::new(near) as Box<dyn Connection>)
        };

        let request = match is_repeatable {
            true => Outgoing::Repeatable(Request::default()),
            false => Outgoing::Once(Request::default()),
        };
        assert_eq!(pool.send(peer, request, Box::pin(connect)).await.expect("an answer").status(), 204);

        // All tasks run on this thread, and none waits for the kernel.
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        opened.into_inner()
    }

    #[tokio::test]
    async fn connections_are_per_peer_and_a_closed_one_fails_no_request() {
        let pool = Pool::default();
        for (case, peer, is_repeatable, opened) in [
            ("the first request", peer(0, Trust::Everybody), true, 1),
            ("another CA", peer(0, Trust::System), true, 1),
            ("another pod", peer(1, Trust::Everybody), true, 1),
            ("the same peer", peer(0, Trust::Everybody), true, 0),
            ("the peer closes", peer(0, Trust::Everybody), true, 1),
            ("a write", peer(0, Trust::Everybody), false, 1),
        ] {
            assert_eq!(ask(&pool, peer, is_repeatable).await, opened, "{case}");
        }
    }

    #[tokio::test]
    async fn idle_connections_are_bounded() {
        for (pods, want) in [(1, MAX_IDLE_PER_PEER), (50, MAX_IDLE)] {
            let pool = Pool::default();
            for number in 0..150 {
                ask(&pool, peer(number % pods, Trust::System), false).await;
            }
            assert_eq!(pool.lock().len(), want);
        }
    }
}
