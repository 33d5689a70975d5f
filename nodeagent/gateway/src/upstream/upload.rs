//! Streams a request body to an upstream endpoint, and buffers its start for retries.

use std::{
    cell::RefCell,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use minipod_routing::route::Protocol;
use tokio::time::Instant;

use super::{BodyError, request_body::RequestBody};

/// The maximum number of body bytes that are buffered for a retry. Only HTTP/2 can report that a request was sent but
/// not processed, so only its bodies are buffered.
const MAX_REPLAY_BYTES: u64 = 64 << 10;
/// The maximum number of body frames that are buffered for a retry.
const MAX_REPLAY_FRAMES: usize = 16;

/// Which side an upload is waiting for, or how it finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadPhase {
    /// The client must send more.
    Client,
    /// The endpoint has yet to read the last chunk.
    Backend,
    /// Nothing more goes to the endpoint.
    Sent,
    /// The body is larger than the route allows.
    TooLarge,
    /// The client has sent a malformed body, or has disconnected.
    Broken,
}

/// The body of a request, for all attempts to send it.
#[derive(Clone)]
pub struct Upload(Rc<RefCell<State>>);

struct State {
    incoming: RequestBody,
    length: Option<u64>,
    max_bytes: u64,
    read_bytes: u64,
    has_ended: bool,
    /// All frames so far, as long as they fit the replay limits.
    replay_buffer: Option<Vec<Bytes>>,
    attempt: u32,
    phase: (UploadPhase, Instant),
}

impl Upload {
    /// `None` for a request without a body.
    pub fn new(incoming: RequestBody, max_bytes: u64, protocol: Protocol) -> Option<Upload> {
        if incoming.has_ended() {
            return None;
        }

        Some(Upload(Rc::new(RefCell::new(State {
            length: incoming.length(),
            incoming,
            max_bytes,
            read_bytes: 0,
            has_ended: false,
            replay_buffer: matches!(protocol, Protocol::H2c | Protocol::H2).then(Vec::new),
            attempt: 0,
            phase: (UploadPhase::Backend, Instant::now()),
        }))))
    }

    /// The length that the client declared.
    pub fn length(&self) -> Option<u64> {
        self.0.borrow().length
    }

    /// The phase, and the time of the last progress.
    pub fn phase(&self) -> (UploadPhase, Instant) {
        self.0.borrow().phase
    }

    /// Whether another attempt can send the whole body.
    pub fn can_replay(&self) -> bool {
        let state = self.0.borrow();
        state.read_bytes == 0 || state.replay_buffer.is_some()
    }

    /// Frees the replay buffer, because an endpoint has responded.
    pub fn commit(&self) {
        let mut state = self.0.borrow_mut();
        // An endpoint may respond while the buffered frames are still being replayed to it.
        if state.attempt == 1 {
            state.replay_buffer = None;
        }
    }

    /// The body for a new attempt. The body of an earlier attempt fails from now on.
    pub fn start(&self) -> Outgoing {
        let mut state = self.0.borrow_mut();
        state.attempt += 1;
        state.phase = (UploadPhase::Backend, Instant::now());
        Outgoing { upload: Some(self.clone()), attempt: state.attempt, frames: 0, bytes: 0 }
    }
}

impl State {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyError>>> {
        let frame = if self.has_ended { Poll::Ready(None) } else { self.incoming.poll_data(cx) };
        let (phase, result) = match frame {
            Poll::Pending if self.phase.0 == UploadPhase::Client => return Poll::Pending,
            Poll::Pending => (UploadPhase::Client, Poll::Pending),
            Poll::Ready(Some(Err(error))) => (UploadPhase::Broken, Poll::Ready(Some(Err(error)))),
            Poll::Ready(Some(Ok(data))) if self.read_bytes + data.len() as u64 > self.max_bytes => {
                (UploadPhase::TooLarge, Poll::Ready(Some(Err("the body is too large".into()))))
            }
            Poll::Ready(Some(Ok(data))) => {
                self.read_bytes += data.len() as u64;
                self.has_ended = self.incoming.has_ended();
                match &mut self.replay_buffer {
                    Some(replay_buffer)
                        if self.read_bytes <= MAX_REPLAY_BYTES && replay_buffer.len() < MAX_REPLAY_FRAMES =>
                    {
                        replay_buffer.push(data.clone())
                    }
                    replay_buffer => *replay_buffer = None,
                }
                (UploadPhase::Backend, Poll::Ready(Some(Ok(data))))
            }
            Poll::Ready(None) => {
                self.has_ended = true;
                (UploadPhase::Sent, Poll::Ready(None))
            }
        };
        self.phase = (phase, Instant::now());
        result
    }
}

/// The body that hyper sends in one attempt. The default is empty.
#[derive(Default)]
pub struct Outgoing {
    upload: Option<Upload>,
    attempt: u32,
    frames: usize,
    bytes: u64,
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let Some(upload) = &this.upload else { return Poll::Ready(None) };
        let mut state = upload.0.borrow_mut();
        if state.attempt != this.attempt {
            return Poll::Ready(Some(Err("another endpoint gets the request".into())));
        }

        let data = match state.replay_buffer.as_ref().and_then(|replay_buffer| replay_buffer.get(this.frames)) {
            Some(replay_buffer) => Poll::Ready(Some(Ok(replay_buffer.clone()))),
            None => state.poll_data(cx),
        };
        data.map_ok(|data| {
            this.frames += 1;
            this.bytes += data.len() as u64;
            Frame::data(data)
        })
    }

    fn is_end_stream(&self) -> bool {
        self.upload.as_ref().is_none_or(|upload| {
            let state = upload.0.borrow();
            state.has_ended && state.read_bytes == self.bytes
        })
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.upload.as_ref().map_or(Some(0), Upload::length);
        length.map_or_else(SizeHint::new, |length| SizeHint::with_exact(length.saturating_sub(self.bytes)))
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        let Some(upload) = &self.upload else { return };
        let mut state = upload.0.borrow_mut();
        if state.attempt == self.attempt && matches!(state.phase.0, UploadPhase::Client | UploadPhase::Backend) {
            state.phase = (UploadPhase::Sent, Instant::now());
        }
    }
}
