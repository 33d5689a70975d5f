//! Peeks at the first message of a gRPC request so that it can be authorized, and leaves the body intact for the
//! service.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body as _, Frame, SizeHint};
use minipod_apiserver_cache::wire::REQUEST_LIMIT_BYTES;
use tonic::{
    Status,
    body::Body,
    codegen::http::{HeaderMap, header::CONTENT_TYPE},
};

/// Size of the prefix of each gRPC message: one byte that says whether it is compressed, and four for its length.
pub const PREFIX_BYTES: usize = 5;

/// Whether the content type of a request is gRPC.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Reads a request's body up to the end of the first message. Returns that message, and a body that yields all bytes of
/// the original one, including the message. For an empty body, the message is empty.
///
/// # Errors
/// When the message is compressed, too large or incomplete, or the request is aborted.
pub async fn first_message(body: Body) -> Result<(Bytes, Body), Status> {
    first_message_if(body, |_| Ok(())).await
}

/// Like [`first_message`]. It first asks `accept` whether to read a message of this length.
///
/// # Errors
/// Those of [`first_message`] and of `accept`.
pub async fn first_message_if(
    mut body: Body,
    mut accept: impl FnMut(usize) -> Result<(), Status>,
) -> Result<(Bytes, Body), Status> {
    let mut read = BytesMut::new();
    let mut wanted = PREFIX_BYTES;
    while read.len() < wanted {
        let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|error| Status::cancelled(format!("the request broke off: {error}")))?;

        // A request has no trailers in gRPC.
        let Ok(data) = frame.into_data() else { break };
        read.extend_from_slice(&data);
        if wanted == PREFIX_BYTES && read.len() >= PREFIX_BYTES {
            let mut head = read.get(..PREFIX_BYTES).unwrap_or_default();
            if head.get_u8() != 0 {
                return Err(Status::unimplemented("this server takes no compressed messages"));
            }

            let length = usize::try_from(head.get_u32()).unwrap_or(usize::MAX);
            if length > REQUEST_LIMIT_BYTES {
                let text = format!("the message has {length} bytes, {REQUEST_LIMIT_BYTES} at the most");
                return Err(Status::out_of_range(text));
            }
            accept(length)?;
            wanted = PREFIX_BYTES + length;
            read.reserve(wanted.saturating_sub(read.len()));
        }
    }

    let read = read.freeze();
    let message = match read.len() {
        0 => Bytes::new(),
        length if length < wanted => return Err(Status::invalid_argument("the first message is incomplete")),
        _ => read.slice(PREFIX_BYTES..wanted),
    };
    Ok((message, Body::new(Replay { read, rest: body })))
}

/// A body that replays the bytes that were already read, followed by the rest.
struct Replay {
    read: Bytes,
    rest: Body,
}

impl http_body::Body for Replay {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.read.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.read)))));
        }
        Pin::new(&mut self.rest).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.read.is_empty() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.size_hint();
        let read = self.read.len() as u64;
        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower() + read);
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper + read);
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A body that arrives in these chunks.
    struct Chunks(Vec<Bytes>);

    impl http_body::Body for Chunks {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            let next = if self.0.is_empty() { None } else { Some(Ok(Frame::data(self.0.remove(0)))) };
            Poll::Ready(next)
        }
    }

    async fn all(mut body: Body) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            all.extend_from_slice(&frame.expect("a frame").into_data().expect("data"));
        }
        all
    }

    #[tokio::test]
    async fn the_body_stays_whole_however_it_arrives() {
        let whole: Vec<u8> = [&[0, 0, 0, 0, 3][..], b"abc", &[0, 0, 0, 0, 1], b"d"].concat();
        for size in 1..=whole.len() {
            let chunks = Chunks(whole.chunks(size).map(Bytes::copy_from_slice).collect());
            let (message, body) = first_message(Body::new(chunks)).await.expect("a message");
            assert_eq!((&message[..], all(body).await), (&b"abc"[..], whole.clone()), "pieces of {size}");
        }
        let (message, body) = first_message(Body::empty()).await.expect("nothing");
        assert!(message.is_empty() && all(body).await.is_empty());
    }

    #[tokio::test]
    async fn wrong_messages_are_refused() {
        for (bytes, why) in [
            (&[1, 0, 0, 0, 1, 0][..], "compressed"),
            (&[0, 255, 0, 0, 0], "4278190080 bytes"),
            (&[0, 0, 0], "incomplete"),
            (&[0, 0, 0, 0, 2, 7], "incomplete"),
        ] {
            let chunks = Chunks(vec![Bytes::copy_from_slice(bytes)]);
            let status = first_message(Body::new(chunks)).await.expect_err("refused");
            assert!(status.message().contains(why), "{status}");
        }
    }
}
