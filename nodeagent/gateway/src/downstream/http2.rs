//! Serves an HTTP/2 client connection. It uses h2 directly, because hyper's server can neither send 1xx responses nor
//! grow a flow-control window.

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::poll_fn,
    rc::{Rc, Weak},
    sync::Arc,
    task::{Poll, Waker},
};

use bytes::Bytes;
use h2::{RecvStream, server::SendResponse};
use http::Request;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::spawn_local,
    time::Instant,
};

use super::{Connection, monitored_socket::MonitoredSocket, stream};
use crate::{
    client::{ConnectionStage, OpenRequest},
    limits::BUFFER_BYTES,
    message::{local_reply::LocalReply, malformed::MALFORMED},
};

/// The flow-control window for one request body, in bytes.
const STREAM_WINDOW: u32 = 512 << 10;

/// The connection-level flow-control window. It grows while uploads wait for their endpoints, so that they do not block
/// other streams. HTTP/2 cannot shrink this window, so the growth stays reserved until the connection closes.
struct Window<'a> {
    bodies: Vec<Weak<RefCell<RecvStream>>>,
    spare: &'a Semaphore,
    growth: Vec<SemaphorePermit<'a>>,
}

impl Window<'_> {
    fn bytes(&self) -> u32 {
        (2 + self.growth.len() as u32) * STREAM_WINDOW
    }

    /// Grows the window by one stream's share if necessary. Returns whether it grew.
    fn grow(&mut self) -> bool {
        self.bodies.retain(|body| body.strong_count() > 0);
        let unread = |body: Rc<RefCell<RecvStream>>| body.borrow_mut().flow_control().used_capacity();
        let unread: usize = self.bodies.iter().filter_map(Weak::upgrade).map(unread).sum();
        unread > (self.bytes() - STREAM_WINDOW) as usize
            && self.spare.try_acquire_many(STREAM_WINDOW).map(|more| self.growth.push(more)).is_ok()
    }
}

impl Connection {
    pub(super) async fn http2(mut self, socket: MonitoredSocket) {
        let shared = Arc::clone(&self.worker.shared);
        let limits = &shared.limits;
        let mut window = Window { bodies: Vec::new(), spare: &shared.spare_window, growth: Vec::new() };
        let handshake = h2::server::Builder::new()
            .max_concurrent_streams(limits.h2_streams)
            .max_pending_accept_reset_streams(limits.h2_streams as usize)
            // The request handler enforces the real limit, so that the rejection is logged.
            .max_header_list_size(u32::try_from(2 * limits.head_bytes).unwrap_or(u32::MAX))
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(window.bytes())
            .max_send_buffer_size(BUFFER_BYTES)
            .handshake(socket);
        let Some(Ok(mut connection)) = Box::pin(self.before_deadline(handshake)).await else { return };
        let mut has_sent_goaway = false;

        // The most recently accepted streams. They already have access log entries, even if a client aborts its upload.
        let mut accepted = VecDeque::new();
        poll_fn(|cx| {
            while self.client.resets() <= limits.h2_resets {
                let next = connection.poll_accept(cx);
                let is_broken = matches!(&next, Poll::Ready(Some(Err(error))) if error.is_library());
                let unseen = self.client.malformed.take().iter().filter(|id| !accepted.contains(*id)).count();
                for _ in 0..unseen + usize::from(is_broken) {
                    shared.record_early(&self.client, [""; 3], &LocalReply::bad(MALFORMED));
                }

                match next {
                    Poll::Ready(Some(Ok((request, reply)))) => {
                        accepted.push_front(reply.stream_id().as_u32());
                        accepted.truncate(limits.h2_streams as usize);
                        self.start_stream(request, reply, &mut window, cx.waker().clone());
                    }
                    Poll::Ready(_) => break,
                    Poll::Pending if window.grow() => connection.set_target_window_size(window.bytes()),
                    Poll::Pending => {
                        let is_due = self.poll_deadline(cx).is_ready();
                        if is_due && (has_sent_goaway || self.client.blocked_since.get().is_some()) {
                            break;
                        }

                        // Some clients fail if GOAWAY comes before their first request.
                        let must_drain = self.worker.draining_since.get().is_some() && self.client.has_had_request();
                        if has_sent_goaway || !(is_due || must_drain) {
                            return Poll::Pending;
                        }

                        connection.graceful_shutdown();
                        has_sent_goaway = true;

                        // A request may be in flight, so allow it the request head timeout.
                        self.client.stage.set((ConnectionStage::Head, Instant::now()));
                    }
                }
            }
            Poll::Ready(())
        })
        .await;
    }

    fn start_stream(
        &self,
        request: Request<RecvStream>,
        reply: SendResponse<Bytes>,
        window: &mut Window<'_>,
        task: Waker,
    ) {
        let request = request.map(|body| Rc::new(RefCell::new(body)));
        if !request.body().borrow().is_end_stream() {
            window.bodies.push(Rc::downgrade(request.body()));
        }
        let open = OpenRequest::new(Rc::clone(&self.client));
        spawn_local(stream::serve(Rc::clone(&self.worker), open, request, reply, task));
    }
}
