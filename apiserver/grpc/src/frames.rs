//! Sends a stream of messages as the body of a gRPC response, without keeping a buffer between frames.
//!
//! tonic's own body keeps a buffer as large as its largest message until the stream ends. A node agent's control stream
//! starts with large messages and then lasts for months, and an API server has thousands of them. The format is that of
//! "gRPC over HTTP2" (github.com/grpc/grpc, doc/PROTOCOL-HTTP2.md).

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{StreamExt, stream::BoxStream};
use http_body::Frame;
use minipod_apiserver_cache::wire::{Encoded, FULL_CHUNK_BYTES};
use tonic::{Status, body::Body, codegen::http, metadata::GRPC_CONTENT_TYPE};

/// The size of each message's prefix: a one-byte compression flag (always off), and a four-byte length.
const PREFIX_BYTES: usize = 5;

/// Creates a response that streams `messages`. The first error ends the response.
pub fn response<E: Encoded>(messages: BoxStream<'static, Result<E, Status>>) -> http::Response<Body> {
    let mut response = http::Response::new(Body::new(Frames { messages: Some(messages), end: None }));
    response.headers_mut().insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

struct Frames<E> {
    /// `None` after the last message.
    messages: Option<BoxStream<'static, Result<E, Status>>>,
    /// The final status of the call. It is set after the last message, and taken when the trailers are sent.
    end: Option<Status>,
}

impl<E: Encoded> http_body::Body for Frames<E> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut data = Vec::new();
        while data.len() < FULL_CHUNK_BYTES
            && let Some(messages) = &mut self.messages
            && let Poll::Ready(next) = messages.poll_next_unpin(cx)
        {
            let next = next.unwrap_or_else(|| Err(Status::ok("")));
            if let Err(status) = next.and_then(|message| append(&mut data, &message)) {
                (self.messages, self.end) = (None, Some(status));
            }
        }

        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        if self.messages.is_some() {
            return Poll::Pending;
        }

        Poll::Ready(self.end.take().map(|status| {
            let mut trailers = http::HeaderMap::new();
            // This fails only for a message that is not a valid header value, and tonic escapes the message.
            let _ = status.add_header(&mut trailers);
            Ok(Frame::trailers(trailers))
        }))
    }
}

fn append(data: &mut Vec<u8>, message: &impl Encoded) -> Result<(), Status> {
    let start = data.len();
    data.extend([0; PREFIX_BYTES]);
    message.put(data);
    let Ok(length) = u32::try_from(data.len() - start - PREFIX_BYTES) else {
        data.truncate(start);
        return Err(Status::resource_exhausted("a message is larger than 4 GiB"));
    };
    data[start + 1..start + PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
