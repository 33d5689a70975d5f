//! The task that owns the connection to a supervisor (shim), the process that runs one pod's containers. The task sends
//! requests, and receives responses and events. It also acknowledges events by their sequence number, so that the
//! supervisor can delete them.

use std::collections::HashMap;
use std::time::Duration;

use minipod_podshim::protocol::{
    HEAD_BYTES, Refused, Request, RequestKind, Response, ResponseKind, put_frame, take_frame,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::{Call, ShimError, ShimEvent};

/// How long the agent delays an acknowledgement.
const ACK_DELAY: Duration = Duration::from_millis(100);

/// Starts the task. It exits when the supervisor closes the connection, when the last [`super::Shim`] handle is
/// dropped, or when the receiver of `events` is dropped. Then `events` closes.
pub(super) fn serve(
    stream: UnixStream,
    calls: mpsc::Receiver<Box<Call>>,
    acks: watch::Receiver<u64>,
    events: mpsc::Sender<Box<ShimEvent>>,
) {
    tokio::spawn(async move {
        let (reader, writer) = stream.into_split();
        let task = Task { writer, waiting: HashMap::new(), next_id: 1 };
        if let Err(error) = task.run(Frames::new(reader), calls, acks, events).await {
            tracing::debug!(error = crate::report::chain(&error), "connection to a supervisor ended");
        }
    });
}

struct Task {
    writer: tokio::net::unix::OwnedWriteHalf,
    /// The channels for the responses to pending requests, by request id.
    waiting: HashMap<u64, oneshot::Sender<ResponseKind>>,
    next_id: u64,
}

impl Task {
    async fn run(
        mut self,
        mut frames: Frames<tokio::net::unix::OwnedReadHalf>,
        mut calls: mpsc::Receiver<Box<Call>>,
        mut acks: watch::Receiver<u64>,
        events: mpsc::Sender<Box<ShimEvent>>,
    ) -> Result<(), ShimError> {
        // The time of the next acknowledgement. It is delayed so that it covers several events. This saves the
        // supervisor disk writes, one per acknowledgement, at a time when it is often busy with pod startup.
        let mut ack_due = None;
        loop {
            tokio::select! {
                // Cancel safe: bytes that were read stay in `frames`.
                response = frames.next() => match response? {
                    Some(response) => {
                        if let Some(event) = self.dispatch(response)
                            && events.send(Box::new(event)).await.is_err()
                        {
                            return Ok(());
                        }
                    }
                    None => return Ok(()),
                },
                // Cancel safe: a call stays in its channel. `None` means that the last handle was dropped.
                call = calls.recv() => match call {
                    Some(call) => self.send(*call).await?,
                    None => return Ok(()),
                },
                // Cancel safe: the newest value stays in the channel.
                Ok(()) = acks.changed(), if ack_due.is_none() => ack_due = Some(Instant::now() + ACK_DELAY),
                () = sleep_until(ack_due.unwrap_or_else(Instant::now)), if ack_due.is_some() => {
                    ack_due = None;
                    let sequence = *acks.borrow_and_update();
                    let id = self.next_id();
                    self.write(&Request { id, kind: Some(RequestKind::Acknowledge(sequence)) }).await?;
                }
            }
        }
    }

    fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    async fn send(&mut self, call: Call) -> Result<(), ShimError> {
        let id = self.next_id();
        self.waiting.retain(|_, reply| !reply.is_closed());
        self.waiting.insert(id, call.reply);
        match self.write(&Request { id, kind: Some(call.request) }).await {
            // Nothing was sent, so only this request fails.
            Err(ShimError::Frame(error)) => {
                let refused =
                    Refused { step: "send the request".to_owned(), detail: error.to_string(), ..Default::default() };
                self.waiting.remove(&id).map(|reply| reply.send(ResponseKind::Refused(refused)));
                Ok(())
            }
            result => result,
        }
    }

    async fn write(&mut self, request: &Request) -> Result<(), ShimError> {
        let mut bytes = Vec::new();
        put_frame(request, &mut bytes)?;
        self.writer.write_all(&bytes).await.map_err(|error| ShimError::Gone(error.to_string()))
    }

    /// Passes a reply to the caller that waits for it. If the response is an event instead, returns the event.
    fn dispatch(&mut self, response: Response) -> Option<ShimEvent> {
        match response.kind? {
            // A newer supervisor may send a kind of event that this agent does not know.
            ResponseKind::Event(event) => event.kind.is_some().then_some(event),
            reply => {
                // An error means that the caller has stopped waiting.
                let _ = self.waiting.remove(&response.id)?.send(reply);
                None
            }
        }
    }
}

/// Reads responses from a stream.
#[derive(Debug)]
pub(super) struct Frames<R> {
    reader: R,
    bytes: Vec<u8>,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(super) fn new(reader: R) -> Self {
        Self { reader, bytes: Vec::with_capacity(HEAD_BYTES) }
    }

    /// The next response. `None` at the end of the stream. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Response>, ShimError> {
        loop {
            if let Some(response) = take_frame(&mut self.bytes)? {
                return Ok(Some(response));
            }
            let read = self.reader.read_buf(&mut self.bytes).await;
            if read.map_err(|error| ShimError::Gone(error.to_string()))? == 0 {
                return Ok(None);
            }
        }
    }
}
