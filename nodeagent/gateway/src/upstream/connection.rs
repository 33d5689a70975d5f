//! One HTTP/1.1 or HTTP/2 connection from the proxy to an upstream endpoint.

use std::{
    cell::Cell,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    rc::Rc,
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker},
};

use hyper::{
    client::conn::{http1, http2},
    rt::Executor,
};
use hyper_util::rt::TokioIo;
use minipod_component_base::lock;
use minipod_routing::route::Protocol;
use tokio::{net::TcpStream, task::spawn_local, time::Instant};

use super::upload::Outgoing;
use crate::{limits::BUFFER_BYTES, socket::Socket, timer::DeadlineTimer, tls::Connectors};

/// The maximum number of headers in an HTTP/1 response.
const MAX_RESPONSE_HEADERS: usize = 200;
/// The maximum number of concurrent requests on an HTTP/2 connection. More requests open another connection.
const H2_STREAMS: usize = 100;
/// The HTTP/2 flow-control window for one response, in bytes.
const H2_WINDOW: u32 = 256 << 10;

/// A connection or, for HTTP/2, a reservation of one of its streams.
pub enum UpstreamConnection {
    /// HTTP/1.1.
    Http1(Box<Http1>),
    /// HTTP/2. The pool has one reference, and each open request has one.
    Http2(Rc<Http2>),
}

/// An HTTP/1.1 connection. It has no task of its own: the request that uses it drives it, which saves two task
/// switches.
pub struct Http1 {
    /// Sends a request.
    pub sender: http1::SendRequest<Outgoing>,
    /// The socket, once hyper has finished with the connection.
    pub rest: Option<http1::Parts<TokioIo<Socket>>>,
    /// The response timer. Extending its deadline is cheaper than a new timer for each request.
    pub timer: DeadlineTimer,
    connection: Option<http1::Connection<TokioIo<Socket>, Outgoing>>,
    wake_state: Arc<ConnectionWaker>,
    /// `wake_state` as a waker.
    waker: Waker,
}

/// An HTTP/2 connection.
pub struct Http2 {
    /// Sends requests.
    pub sender: http2::SendRequest<Outgoing>,
    /// When the last request finished.
    pub used_at: Cell<Instant>,
    /// How many concurrent requests the endpoint allows. 0: the connection accepts no more requests.
    pub max_streams: Rc<Cell<usize>>,
}

impl Http1 {
    /// Drives the connection until `result` is ready. `result` polls a response or a body of this connection. Those
    /// progress only when the connection is driven, so they get a no-op waker.
    pub fn poll<T>(&mut self, cx: &Context<'_>, mut result: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        let mut quiet = Context::from_waker(Waker::noop());
        lock(&self.wake_state.0).task = None;
        let mut poll = result(&mut quiet);
        if poll.is_pending() && self.drive() {
            poll = result(&mut quiet);
        }
        if poll.is_pending() {
            let mut wake_state = lock(&self.wake_state.0);
            if wake_state.is_due { cx.waker().wake_by_ref() } else { wake_state.task = Some(cx.waker().clone()) }
        }

        poll
    }

    /// Reads and writes as much as it can. Returns whether the connection had work.
    pub fn drive(&mut self) -> bool {
        let is_due = std::mem::take(&mut lock(&self.wake_state.0).is_due);
        let cx = &mut Context::from_waker(&self.waker);
        if is_due && self.connection.as_mut().is_some_and(|connection| connection.poll_without_shutdown(cx).is_ready())
        {
            // This also notifies the pending request or body that the connection has closed.
            self.rest = self.connection.take().map(http1::Connection::into_parts);
        }
        is_due
    }

    /// Whether the connection can take another request.
    pub fn is_ready(&mut self) -> bool {
        if !self.sender.is_ready() {
            self.drive();
        }
        self.connection.is_some() && self.sender.is_ready()
    }
}

/// The waker of an HTTP/1 connection. It wakes a task only while that task waits for the connection. With the task's
/// own waker, each frame of a body would make the task run once more for nothing.
struct ConnectionWaker(Mutex<WakerState>);

struct WakerState {
    is_due: bool,
    task: Option<Waker>,
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        let task = std::mem::replace(&mut *lock(&self.0), WakerState { is_due: true, task: None }).task;
        if let Some(task) = task {
            task.wake();
        }
    }
}

#[derive(Clone)]
struct LocalExecutor;

impl<F: Future<Output = ()> + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        spawn_local(future);
    }
}

/// Performs the TLS and HTTP handshakes on a new connection.
pub async fn open(
    stream: TcpStream,
    (address, protocol): (SocketAddr, Protocol),
    tls: &Connectors,
    head_bytes: usize,
) -> io::Result<UpstreamConnection> {
    stream.set_nodelay(true)?;
    let socket: Socket = match protocol {
        Protocol::Http | Protocol::H2c => Box::new(stream),
        Protocol::Https => Box::new(tls.http1.connect(address.ip().into(), stream).await?),
        Protocol::H2 => Box::new(tls.http2.connect(address.ip().into(), stream).await?),
    };

    if matches!(protocol, Protocol::Http | Protocol::Https) {
        let mut builder = http1::Builder::new();
        // One buffer for the head and the body allows `send`, which takes the kernel less time than `writev`.
        builder.writev(false);
        builder
            .max_headers(MAX_RESPONSE_HEADERS)
            .max_header_size(head_bytes)
            .max_buf_size(BUFFER_BYTES.max(head_bytes));
        let (sender, connection) = builder.handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
        let wake_state = Arc::new(ConnectionWaker(Mutex::new(WakerState { is_due: true, task: None })));
        let waker = Arc::clone(&wake_state).into();
        let conn = Http1 {
            sender,
            connection: Some(connection),
            rest: None,
            timer: DeadlineTimer::default(),
            wake_state,
            waker,
        };
        return Ok(UpstreamConnection::Http1(Box::new(conn)));
    }

    let mut builder = http2::Builder::new(LocalExecutor);
    // The connection's window has capacity for all streams, so that a slow client cannot block the responses of others.
    builder
        .initial_stream_window_size(H2_WINDOW)
        .initial_connection_window_size(H2_WINDOW * H2_STREAMS as u32)
        .max_header_list_size(u32::try_from(head_bytes).unwrap_or(u32::MAX))
        .max_send_buf_size(BUFFER_BYTES);

    let (sender, mut connection) = builder.handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
    let max_streams = Rc::new(Cell::new(H2_STREAMS));
    let conn = Http2 { sender, used_at: Cell::new(Instant::now()), max_streams: Rc::clone(&max_streams) };
    spawn_local(poll_fn(move |cx| {
        max_streams.set(max_streams.get().min(connection.current_max_send_streams()));
        Pin::new(&mut connection).poll(cx).map(drop)
    }));
    Ok(UpstreamConnection::Http2(Rc::new(conn)))
}
