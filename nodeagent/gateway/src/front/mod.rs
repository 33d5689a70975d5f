//! Serves one connection of a client, and ends it at its deadline.

mod hello;
pub mod roster;
mod secure;
mod watched;

use std::{
    future::poll_fn,
    net::{self, IpAddr},
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use hyper::{
    rt::Executor,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::spawn_local,
    time::{Instant, timeout},
};

use self::{roster::Seat, watched::Watched};
use crate::{
    alarm::Alarm,
    client::{Client, Entrance, OpenRequest, Stage},
    limits::BUFFER_BYTES,
    request,
    socket::{Socket, Tunnel},
    worker::Worker,
};

/// The first bytes of HTTP/2. The rest of its preface is hyper's to check.
const H2_START: &[u8] = b"PRI * HTTP/2";
/// The time for which the gateway reads on after its last answer. Closing a socket with unread bytes sends a reset,
/// which can destroy the answer before the client has read it.
const LINGER: Duration = Duration::from_secs(2);
/// The bytes of requests that an HTTP/2 client may send ahead, for one stream and for the whole connection.
const H2_WINDOWS: (u32, u32) = (512 << 10, 1 << 20);

/// Serves a connection until it ends.
pub async fn serve(worker: Rc<Worker>, seat: Seat, stream: net::TcpStream, peer: IpAddr, entrance: Entrance) {
    seat.set_waker(waker().await);
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    let _ = stream.set_nodelay(true);
    let mut connection = Connection { worker, client: Rc::new(Client::new(peer, entrance)), alarm: Alarm::default() };
    // Each stage has a box of its own, so a connection that sends nothing takes little memory.
    if connection.before_deadline(stream.readable()).await.is_none() {
        return;
    }
    let Some(start) = Box::pin(connection.open(stream)).await else { return };
    let socket =
        Watched::new(start.socket, start.unread, Rc::clone(&connection.client), matches!(start.next, Next::Http1));
    match start.next {
        Next::Http1 => Box::pin(connection.http1(socket)).await,
        Next::Http2 => Box::pin(connection.http2(socket)).await,
        Next::Tunnel(tunnel) => Box::pin(connection.tunnel(socket, *tunnel)).await,
    }
}

/// The waker of the current task.
async fn waker() -> Waker {
    poll_fn(|cx| Poll::Ready(cx.waker().clone())).await
}

/// A connection whose protocol is known.
struct Start {
    socket: Socket,
    unread: Bytes,
    next: Next,
}

/// The protocol of the rest of a connection.
enum Next {
    Http1,
    Http2,
    /// The gateway passes the bytes on without reading them.
    Tunnel(Box<Tunnel>),
}

struct Connection {
    worker: Rc<Worker>,
    client: Rc<Client>,
    alarm: Alarm,
}

impl Connection {
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let limits = &self.worker.shared.limits;
        match self.client.deadline(limits, self.worker.pressure()) {
            Some(deadline) => self.alarm.poll(deadline, cx),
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

    async fn open(&mut self, mut stream: TcpStream) -> Option<Start> {
        if self.client.is_tls {
            return self.open_tls(stream).await;
        }
        let mut first = BytesMut::with_capacity(1024);
        while first.len() < H2_START.len() && H2_START.starts_with(&first) {
            self.before_deadline(stream.read_buf(&mut first)).await?.ok().filter(|bytes| *bytes > 0)?;
        }
        let next = if first.starts_with(H2_START) { Next::Http2 } else { Next::Http1 };
        Some(Start { socket: Box::new(stream), next, unread: first.freeze() })
    }

    async fn http1(mut self, socket: Watched) {
        let worker = Rc::clone(&self.worker);
        let client = Rc::clone(&self.client);
        let head_bytes = worker.shared.limits.head_bytes;
        // `poll_without_shutdown` needs a future that can move.
        let service = service_fn(move |request| {
            Box::pin(request::handle(Rc::clone(&worker), OpenRequest::new(Rc::clone(&client)), request))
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
            (Some(_), _) => {
                let linger = async {
                    socket.shutdown().await?;
                    io::copy(&mut socket, &mut io::sink()).await
                };
                let _ = timeout(LINGER, linger).await;
            }
        }
    }

    async fn tunnel(&mut self, mut socket: Watched, mut tunnel: Tunnel) {
        let silence = tunnel.silence;
        let mut copy = pin!(async move {
            socket.write_all(&std::mem::take(&mut tunnel.unread)).await?;
            socket.flush().await?;
            io::copy_bidirectional(&mut socket, &mut tunnel.socket).await
        });
        let mut deadline = Instant::now() + silence;
        poll_fn(|cx| {
            if copy.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            if self.client.has_traffic.take() {
                deadline = Instant::now() + silence;
            }
            self.alarm.poll(deadline, cx)
        })
        .await;
    }

    async fn http2(mut self, socket: Watched) {
        let shared = Arc::clone(&self.worker.shared);
        let limits = &shared.limits;
        let worker = Rc::clone(&self.worker);
        let client = Rc::clone(&self.client);
        let service = service_fn(move |request| {
            Box::pin(request::handle(Rc::clone(&worker), OpenRequest::new(Rc::clone(&client)), request))
        });
        let streams = Streams { client: Rc::clone(&self.client), stall: limits.stall, connection_task: waker().await };
        let mut builder = http2::Builder::new(streams);
        builder
            .max_concurrent_streams(limits.h2_streams)
            .max_pending_accept_reset_streams(limits.h2_streams as usize)
            .max_header_list_size(u32::try_from(limits.head_bytes).unwrap_or(u32::MAX))
            .initial_stream_window_size(H2_WINDOWS.0)
            .initial_connection_window_size(H2_WINDOWS.1)
            .max_send_buf_size(BUFFER_BYTES);
        let mut connection = builder.serve_connection(TokioIo::new(socket), service);
        let mut has_said_goodbye = false;
        poll_fn(|cx| {
            loop {
                if Pin::new(&mut connection).poll(cx).is_ready() || self.client.resets() > limits.h2_resets {
                    return Poll::Ready(());
                }
                let is_due = self.poll_deadline(cx).is_ready();
                if is_due && (has_said_goodbye || self.client.blocked_since.get().is_some()) {
                    return Poll::Ready(());
                }
                // Some clients fail if GOAWAY comes before their first request.
                let must_drain = self.worker.draining_since.get().is_some() && self.client.has_had_request();
                if has_said_goodbye || !(is_due || must_drain) {
                    return Poll::Pending;
                }
                Pin::new(&mut connection).graceful_shutdown();
                has_said_goodbye = true;
                // A request may be on its way. It gets the time of a head.
                self.client.stage.set((Stage::Head, Instant::now()));
            }
        })
        .await;
    }
}

/// Runs the streams of an HTTP/2 connection. It resets a stream whose client takes nothing of the answer.
#[derive(Clone)]
struct Streams {
    client: Rc<Client>,
    stall: Duration,
    connection_task: Waker,
}

impl<F: Future + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        let Streams { client, stall, connection_task } = self.clone();
        spawn_local(async move {
            let mut stream = Box::pin(stream);
            let mut alarm = Alarm::default();
            let mut deadline = None;
            poll_fn(|cx| {
                client.had_frame.set(None);
                if stream.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(());
                }
                // hyper asks for the next frame as soon as the client's window has room for the last one.
                if let Some(had_frame) = client.had_frame.take() {
                    deadline = had_frame.then(|| Instant::now() + stall);
                }
                deadline.map_or(Poll::Pending, |deadline| alarm.poll(deadline, cx))
            })
            .await;
            drop(stream);
            // The connection has a deadline again, or has had one reset too many.
            if !client.is_busy() || client.resets() > 0 {
                connection_task.wake();
            }
        });
    }
}
