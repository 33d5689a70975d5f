//! The body of a request as it comes from the client.

use std::{
    cell::RefCell,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::RecvStream;
use http_body::Body;
use hyper::body::Incoming;
use tokio::sync::oneshot;

use super::BodyError;

/// The body of a request.
pub enum RequestBody {
    /// An HTTP/1 body.
    Http1(Incoming),
    /// An HTTP/2 body.
    Http2 {
        /// The stream.
        stream: Rc<RefCell<RecvStream>>,
        /// The declared `Content-Length`, which h2 enforces.
        length: Option<u64>,
        /// Dropping it tells the stream's task that the body has no reader left.
        _in_use: oneshot::Sender<()>,
    },
}

impl RequestBody {
    /// The length that the client declared. It is accurate only before the first read.
    pub fn length(&self) -> Option<u64> {
        match self {
            RequestBody::Http1(incoming) => incoming.size_hint().exact(),
            RequestBody::Http2 { length, .. } => *length,
        }
    }

    /// Whether the body is known to be complete.
    pub fn has_ended(&self) -> bool {
        match self {
            RequestBody::Http1(incoming) => incoming.is_end_stream(),
            RequestBody::Http2 { stream, .. } => stream.borrow().is_end_stream(),
        }
    }

    /// The next bytes. It drops trailers, because no access rule has seen them.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyError>>> {
        match self {
            RequestBody::Http1(incoming) => {
                let frame = ready!(Pin::new(incoming).poll_frame(cx)?);
                Poll::Ready(frame.and_then(|frame| frame.into_data().ok()).map(Ok))
            }
            RequestBody::Http2 { stream, .. } => poll_stream(&mut stream.borrow_mut(), cx).map_err(BodyError::from),
        }
    }
}

/// Reads the next chunk of a stream, and releases as much flow-control capacity to the client.
pub fn poll_stream(stream: &mut RecvStream, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
    stream.poll_data(cx).map_ok(|data| {
        // This fails only for a stream that has ended.
        let _ = stream.flow_control().release_capacity(data.len());
        data
    })
}
