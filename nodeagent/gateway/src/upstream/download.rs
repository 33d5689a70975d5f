//! Streams a response body from an upstream endpoint.

use std::{
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body, Frame};
use hyper::body::Incoming;
use tokio::time::Instant;

use super::{
    BodyError,
    connection::UpstreamConnection,
    pool::{PoolKey, Pools},
    upload::Upload,
};
use crate::{report::samples::OpenSample, socket::Tunnel, timer::DeadlineTimer};

/// The body of a response. It returns its connection to the pool when it is complete.
pub struct Download {
    incoming: Incoming,
    conn: Option<UpstreamConnection>,
    pools: Rc<Pools>,
    /// `None` if no other request may use the connection.
    key: Option<PoolKey>,
    /// The request's body, which may still be in flight.
    upload: Option<Upload>,
    idle_timeout: Duration,
    waiting_since: Option<Instant>,
    timer: DeadlineTimer,
    has_ended: bool,
    /// Set if the request is sampled. A gRPC call takes it over, because its trailers may still show a failure.
    pub sample: Option<Box<OpenSample>>,
}

impl Download {
    /// The body fails if no data moves in either direction for `idle_timeout`.
    pub fn new(
        incoming: Incoming,
        conn: UpstreamConnection,
        pools: Rc<Pools>,
        key: PoolKey,
        upload: Option<Upload>,
        idle_timeout: Duration,
    ) -> Download {
        let conn = Some(conn);
        let key = Some(key);
        let timer = DeadlineTimer::default();
        Download {
            incoming,
            conn,
            pools,
            key,
            upload,
            idle_timeout,
            waiting_since: None,
            timer,
            has_ended: false,
            sample: None,
        }
    }

    /// Closes the connection after this response.
    pub fn forbid_reuse(&mut self) {
        self.key = None;
    }

    /// The underlying hyper body.
    pub fn incoming(&self) -> &Incoming {
        &self.incoming
    }

    /// Takes the connection after a 101 response.
    pub fn take_tunnel(&mut self, idle_timeout: Duration) -> Option<Tunnel> {
        let UpstreamConnection::Http1(mut conn) = self.conn.take()? else { return None };
        conn.drive();
        let rest = conn.rest.take()?;
        Some(Tunnel { socket: rest.io.into_inner(), unread: Bytes::copy_from_slice(&rest.read_buf), idle_timeout })
    }

    /// Drops the body. If it is short and has already arrived, the connection stays reusable.
    pub fn discard(mut self) {
        for _ in 0..4 {
            if !matches!(self.poll_frame(&mut Context::from_waker(Waker::noop())), Poll::Ready(Some(Ok(_)))) {
                break;
            }
        }
    }

    /// The next frame.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut incoming = Pin::new(&mut self.incoming);
        let frame = match &mut self.conn {
            Some(UpstreamConnection::Http1(conn)) => conn.poll(cx, |cx| incoming.as_mut().poll_frame(cx)),
            _ => incoming.poll_frame(cx),
        };
        if let Poll::Ready(frame) = frame {
            self.waiting_since = None;
            self.has_ended = frame.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(Frame::is_trailers));
            return Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)));
        }

        let since = *self.waiting_since.get_or_insert_with(Instant::now);
        let since = self.upload.as_ref().map_or(since, |upload| since.max(upload.phase().1));
        ready!(self.timer.poll(since + self.idle_timeout, cx));
        Poll::Ready(Some(Err("the endpoint has sent nothing for too long".into())))
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        if let Some(conn) = self.conn.take().filter(|_| self.has_ended || self.incoming.is_end_stream())
            && let Some(key) = self.key
        {
            self.pools.check_in(key, conn);
        }
    }
}
