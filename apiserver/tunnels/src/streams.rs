//! Copies messages between a user's stream and a tunnel (the stream that a node agent opens for one request), with
//! backpressure in both directions.

use std::{sync::Arc, time::Duration};

use minipod_proto::v1::{
    CopyFrame, ExecFrame, PortFrame, TunnelEnd, TunnelFrame, copy_frame, exec_frame, port_frame, tunnel_frame::Frame,
};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::Status;

use crate::{Tunnel, frame};

/// Maximum number of messages queued for a user in this server. Additional messages wait in the connections' buffers,
/// and finally on the node.
pub const OUTPUT_QUEUE_CAPACITY: usize = 16;
/// Timeout for the first message of a user's stream. That message must be the `start` message.
pub const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The flow-control window: how many input bytes may be sent that the agent has not yet delivered to the process. The
/// agent's stream buffers more than this (1 MiB). So the end of the stream reaches the agent even if the process reads
/// nothing.
const INPUT_BYTES: usize = 256 << 10;
/// When an attach detaches at the end of its input, the process has this long to produce its last output.
const LAST_OUTPUT: Duration = Duration::from_secs(1);

/// The stream of messages from a user. An error ends the stream.
pub trait Input<T>: Stream<Item = Result<T, Status>> + Send + Unpin + 'static {}

impl<T, S: Stream<Item = Result<T, Status>> + Send + Unpin + 'static> Input<T> for S {}

/// The stream of messages for a user. Dropping it cancels the request on the node.
pub type Output<T> = ReceiverStream<Result<T, Status>>;

/// A type of message that flows in both directions between a user and an agent.
pub trait TwoWay: Sized + Send + 'static {
    /// Extracts the message from a tunnel frame, if it is of this type.
    fn from_agent(frame: Frame) -> Option<Self>;
    /// Creates a frame for the tunnel, if users may send this message.
    fn into_frame(self) -> Option<Frame>;
    /// Number of input bytes in the message.
    fn weight(&self) -> usize;
    /// The frame that signals the end of the user's input to the agent.
    fn closed() -> Frame;
}

impl TwoWay for ExecFrame {
    fn from_agent(frame: Frame) -> Option<Self> {
        if let Frame::Exec(exec) = frame { Some(exec) } else { None }
    }

    fn into_frame(self) -> Option<Frame> {
        use exec_frame::Frame::{Resize, Stdin, StdinClosed};
        matches!(self.frame, Some(Stdin(_) | StdinClosed(_) | Resize(_))).then_some(Frame::Exec(self))
    }

    fn weight(&self) -> usize {
        if let Some(exec_frame::Frame::Stdin(data)) = &self.frame { data.len() } else { 0 }
    }

    fn closed() -> Frame {
        Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::StdinClosed(true)) })
    }
}

impl TwoWay for PortFrame {
    fn from_agent(frame: Frame) -> Option<Self> {
        if let Frame::Port(port) = frame { Some(port) } else { None }
    }

    fn into_frame(self) -> Option<Frame> {
        use port_frame::Frame::{Closed, Data};
        matches!(self.frame, Some(Data(_) | Closed(_))).then_some(Frame::Port(self))
    }

    fn weight(&self) -> usize {
        if let Some(port_frame::Frame::Data(data)) = &self.frame { data.len() } else { 0 }
    }

    fn closed() -> Frame {
        Frame::Port(PortFrame { frame: Some(port_frame::Frame::Closed(true)) })
    }
}

impl TwoWay for CopyFrame {
    fn from_agent(frame: Frame) -> Option<Self> {
        if let Frame::Copy(copy) = frame { Some(copy) } else { None }
    }

    fn into_frame(self) -> Option<Frame> {
        use copy_frame::Frame::{Complete, Data, Entry, Left};
        matches!(self.frame, Some(Entry(_) | Data(_) | Left(_) | Complete(_))).then_some(Frame::Copy(self))
    }

    fn weight(&self) -> usize {
        prost::Message::encoded_len(self)
    }

    /// Returns `End` and not `Complete`: the user may have aborted, and the agent must not treat a partial copy as
    /// complete.
    fn closed() -> Frame {
        Frame::End(TunnelEnd::default())
    }
}

/// Forwards a tunnel's data to a user, until the tunnel closes or the user disconnects. `chunk_of` converts a frame to
/// the user's message, and returns `None` for frames that are not for the user.
pub async fn pump_data<T>(mut tunnel: Tunnel, out: mpsc::Sender<Result<T, Status>>, chunk_of: fn(Frame) -> Option<T>) {
    loop {
        // Both arms are cancel safe. When the user disconnects, the tunnel closes, and the agent notices that.
        let next = tokio::select! {
            next = tunnel.next() => next,
            () = out.closed() => return,
        };
        let chunk = match next {
            Ok(Some(frame)) => match chunk_of(frame) {
                Some(chunk) => Ok(chunk),
                None => continue,
            },
            Ok(None) => return,
            Err(status) => Err(status),
        };
        let last = chunk.is_err();
        if out.send(chunk).await.is_err() || last {
            return;
        }
    }
}

/// Starts a task that forwards messages in both directions, until the agent or the user closes the stream.
pub fn connect<T: TwoWay>(tunnel: Tunnel, input: impl Input<T>) -> Output<T> {
    connect_with_final_frame(tunnel, input, None)
}

/// As [`connect`], for an attach. If the container's input stays open, the user gets `end` soon after the container has
/// received all of the user's input.
pub fn connect_with_final_frame<T: TwoWay>(tunnel: Tunnel, input: impl Input<T>, end: Option<T>) -> Output<T> {
    let (out, receiver) = mpsc::channel(OUTPUT_QUEUE_CAPACITY);
    tokio::spawn(pump(tunnel, input, out, end));
    ReceiverStream::new(receiver)
}

async fn pump<T: TwoWay>(
    mut tunnel: Tunnel,
    inbound: impl Input<T>,
    out: mpsc::Sender<Result<T, Status>>,
    mut end: Option<T>,
) {
    let to_agent = tunnel.outbound.clone();
    // The input has its own task, so that a process that does not read its input does not block its output. `credit`
    // counts the input bytes that may still be sent to the agent.
    let credit = Arc::new(Semaphore::new(INPUT_BYTES));
    let input = tokio::spawn(pump_input(inbound, to_agent, Arc::clone(&credit)));

    loop {
        // Both arms are cancel safe.
        let next = tokio::select! {
            next = tunnel.next() => next,
            () = out.closed() => break,
        };

        match next {
            Ok(Some(Frame::Taken(0))) => {
                if let Some(end) = end.take() {
                    let out = out.clone();
                    tokio::spawn(async move {
                        tokio::time::sleep(LAST_OUTPUT).await;
                        out.send(Ok(end)).await.ok()
                    });
                }
            }
            Ok(Some(Frame::Taken(bytes))) => {
                // The credit never exceeds `INPUT_BYTES`, whatever the agent reports.
                let missing = INPUT_BYTES.saturating_sub(credit.available_permits());
                credit.add_permits(usize::try_from(bytes).unwrap_or(usize::MAX).min(missing));
            }
            Ok(Some(frame)) => {
                if let Some(content) = T::from_agent(frame)
                    && out.send(Ok(content)).await.is_err()
                {
                    break;
                }
            }
            Ok(None) => break,
            Err(status) => {
                // Ignore the error if the user has disconnected.
                let _ = out.send(Err(status)).await;
                break;
            }
        }
    }

    input.abort();
}

async fn pump_input<T: TwoWay>(
    mut inbound: impl Input<T>,
    to_agent: mpsc::Sender<Result<TunnelFrame, Status>>,
    credit: Arc<Semaphore>,
) {
    while let Some(Ok(content)) = inbound.next().await {
        let weight = u32::try_from(content.weight().min(INPUT_BYTES)).unwrap_or(0);
        // The semaphore is never closed. This waits until the agent has delivered more input, or until the task is
        // aborted.
        let Ok(permit) = credit.acquire_many(weight).await else { return };
        permit.forget();
        if let Some(content) = content.into_frame()
            && to_agent.send(frame(content)).await.is_err()
        {
            return;
        }
    }

    // The user has finished sending, or has disconnected. A process that is still running gets EOF.
    let _ = to_agent.send(frame(T::closed())).await;
}
