//! The downstream side of the gateway (the node's ingress proxy): serves one client connection, and closes it at its
//! deadline.

mod balancer;
mod handshake;
mod hello;
mod http2;
mod monitored_socket;
mod stream;
pub mod tracker;

use std::{
    future::poll_fn,
    net::{self, IpAddr},
    pin::pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use bytes::{Bytes, BytesMut};
use http::{Request, StatusCode};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};

use self::{
    monitored_socket::{MonitoredSocket, ProtocolState},
    tracker::Registration,
};
use crate::{
    client::{Client, EntryPoint, OpenRequest},
    interim::InterimResponses,
    limits::BUFFER_BYTES,
    message::{
        forwarded::is_in,
        local_reply::LocalReply,
        malformed,
        proxy_protocol::{self, Header},
    },
    request,
    socket::{Socket, Tunnel},
    timer::DeadlineTimer,
    upstream::request_body::RequestBody,
    worker::Worker,
};

/// The start of the HTTP/2 connection preface. h2 checks the rest.
const H2_START: &[u8] = b"PRI * HTTP/2";

/// Serves a connection until it closes.
pub async fn serve(
    worker: Rc<Worker>,
    registration: Registration,
    stream: net::TcpStream,
    peer: IpAddr,
    entry_point: EntryPoint,
) {
    registration.set_waker(waker().await);
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    let _ = stream.set_nodelay(true);
    let Ok(local) = stream.local_addr().map(|local| local.ip().to_canonical()) else { return };
    let table = worker.shared.table.get();
    if table.settings.foreign_addresses.contains(&local) {
        return;
    }

    let is_balancer = is_in(&table.settings.proxy_protocol, peer);
    drop(table);
    let client = Rc::new(Client::new(local, peer, entry_point));
    let mut connection = Connection { worker, client, timer: DeadlineTimer::default() };

    // Each stage is boxed separately, so a connection that sends nothing takes little memory.
    if connection.before_deadline(stream.readable()).await.is_none() {
        return;
    }

    let Some(start) = Box::pin(connection.open(stream, is_balancer)).await else { return };
    let client = Rc::clone(&connection.client);
    let socket = |watch| MonitoredSocket::new(start.socket, start.unread, client, watch);
    match start.next {
        NextProtocol::Http1 => {
            let interim = InterimResponses::default();
            let watch = ProtocolState::Http1 { head: Vec::new(), interim: interim.clone() };
            Box::pin(connection.http1(socket(watch), interim)).await;
        }
        NextProtocol::Http2 => Box::pin(connection.http2(socket(ProtocolState::Http2(Default::default())))).await,
        NextProtocol::Tunnel(tunnel) => Box::pin(connection.tunnel(socket(ProtocolState::Tunnel), *tunnel)).await,
    }
}

/// The waker of the current task.
async fn waker() -> Waker {
    poll_fn(|cx| Poll::Ready(cx.waker().clone())).await
}

/// A connection whose protocol is known.
struct Negotiated {
    socket: Socket,
    unread: Bytes,
    next: NextProtocol,
}

/// The protocol of the rest of a connection.
enum NextProtocol {
    Http1,
    Http2,
    /// The gateway relays the bytes without parsing them.
    Tunnel(Box<Tunnel>),
}

struct Connection {
    worker: Rc<Worker>,
    client: Rc<Client>,
    timer: DeadlineTimer,
}

impl Connection {
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let limits = &self.worker.shared.limits;
        match self.client.deadline(limits, self.worker.pressure()) {
            Some(deadline) => self.timer.poll(deadline, cx),
            None => Poll::Pending,
        }
    }

    async fn before_deadline<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => self.poll_deadline(cx).map(|()| None),
        })
        .await
    }

    async fn open(&mut self, mut stream: TcpStream, is_balancer: bool) -> Option<Negotiated> {
        if is_balancer {
            self.read_client_address(&mut stream).await?;
        }
        if self.client.is_tls {
            return self.open_tls(stream).await;
        }

        let mut first = BytesMut::with_capacity(1024);
        while first.len() < H2_START.len() && H2_START.starts_with(&first) {
            self.before_deadline(stream.read_buf(&mut first)).await?.ok().filter(|bytes| *bytes > 0)?;
        }

        let next = if first.starts_with(H2_START) { NextProtocol::Http2 } else { NextProtocol::Http1 };
        Some(Negotiated { socket: Box::new(stream), next, unread: first.freeze() })
    }

    async fn http1(mut self, socket: MonitoredSocket, interim: InterimResponses) {
        let worker = Rc::clone(&self.worker);
        let client = Rc::clone(&self.client);
        let head_bytes = worker.shared.limits.head_bytes;

        // `poll_without_shutdown` needs an `Unpin` future.
        let service = service_fn(move |request: Request<_>| {
            let (head, body) = request.into_parts();
            let open = OpenRequest::new(Rc::clone(&client));
            Box::pin(request::handle(Rc::clone(&worker), open, head, RequestBody::Http1(body), interim.clone()))
        });

        let mut builder = http1::Builder::new();
        builder.header_read_timeout(None).max_header_size(head_bytes).max_buf_size(BUFFER_BYTES.max(head_bytes));
        let mut connection = builder.serve_connection(TokioIo::new(socket), service);
        let outcome = self.before_deadline(poll_fn(|cx| connection.poll_without_shutdown(cx))).await;
        let parts = connection.into_parts();
        let mut socket = parts.io.into_inner();

        match (outcome, self.client.tunnel.take()) {
            (None, _) => {}
            (Some(Ok(())), Some(tunnel)) => {
                socket.become_tunnel(&parts.read_buf);
                drop(parts.read_buf);
                Box::pin(self.tunnel(socket, tunnel)).await;
            }
            (Some(result), _) => {
                if let Some(error) = result.err().filter(hyper::Error::is_parse) {
                    self.record_unreadable(socket.last_head(), &error);
                }
                let linger = async {
                    socket.shutdown().await?;
                    io::copy(&mut socket, &mut io::sink()).await
                };
                let _ = timeout(self.worker.shared.limits.linger, linger).await;
            }
        }
    }

    /// Records a request that hyper has refused.
    fn record_unreadable(&self, head: &[u8], error: &hyper::Error) {
        let local_reply = if error.is_parse_too_large() {
            LocalReply::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, malformed::TOO_LARGE)
        } else if matches!(proxy_protocol::parse(head), Header::Complete(..)) {
            LocalReply::bad("the sender uses the PROXY protocol, but the setting proxy-protocol does not name it")
        } else {
            LocalReply::bad(malformed::MALFORMED)
        };
        self.worker.shared.record_early(&self.client, malformed::outline(&String::from_utf8_lossy(head)), &local_reply);
    }

    async fn tunnel(&mut self, mut socket: MonitoredSocket, mut tunnel: Tunnel) {
        let idle_timeout = tunnel.idle_timeout;
        let mut copy = pin!(async move {
            socket.write_all(&std::mem::take(&mut tunnel.unread)).await?;
            socket.flush().await?;
            io::copy_bidirectional(&mut socket, &mut tunnel.socket).await
        });

        let mut deadline = Instant::now() + idle_timeout;
        poll_fn(|cx| {
            if copy.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            if self.client.has_traffic.take() {
                deadline = Instant::now() + idle_timeout;
            }
            self.timer.poll(deadline, cx)
        })
        .await;
    }
}
