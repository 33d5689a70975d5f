//! Connects the blocking thread of a volume operation, such as a move or a backup, to its tunnel: the gRPC stream to
//! the API server. The thread holds the `OperationChannel`, and the tunnel's async task holds the `OperationFeed`.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use minipod_component_base::blocking_pipe::{Reader, Writer, closed};
use minipod_proto::v1::{TunnelFrame, tunnel_frame::Frame};
use minipod_proto::volume_work::{self, FRAME_BYTES, Order, Report};
use prost::bytes::Bytes;
use tokio::sync::mpsc;
use tonic::Status;

/// How many frames are queued for the operation's thread: 2 MiB, which keep it busy while more arrive.
const QUEUED_FRAMES: usize = 8;
/// The API server sends a command (`Order`) only after the response to the previous one, except for `Seal`.
const QUEUED_ORDERS: usize = 4;
/// How often an operation with a deadline looks for its command. Pods are frozen meanwhile.
const ORDER_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// One operation's connection to the API server.
#[derive(Debug)]
pub struct OperationChannel {
    /// The data received through the tunnel.
    pub(super) input: Reader,
    /// The data and status reports to send through the tunnel.
    pub(super) output: Output,
    /// The API server's commands.
    pub(super) orders: Orders,
    /// The number of bytes processed. The tunnel's task reports each change.
    pub(super) progress: Arc<AtomicU64>,
    /// Set when the tunnel has closed.
    pub(super) stop: Arc<AtomicBool>,
}

/// Forwards the API server's frames to the operation. If it is dropped, the operation's next read fails.
#[derive(Debug)]
pub struct OperationFeed {
    /// An empty chunk marks the end of the data.
    pub data: mpsc::Sender<Bytes>,
    /// All commands except [`Order::EndOfData`].
    pub orders: mpsc::Sender<Order>,
    /// The same counter as in the [`OperationChannel`].
    pub progress: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl Drop for OperationFeed {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

pub(super) type Output = Writer<TunnelFrame>;

#[derive(Debug)]
pub(super) struct Orders(mpsc::Receiver<Order>);

/// Creates both ends. `frames` sends to the API server.
#[must_use]
pub fn pair(frames: mpsc::Sender<TunnelFrame>) -> (OperationFeed, OperationChannel) {
    let (data, chunks) = mpsc::channel(QUEUED_FRAMES);
    let (orders, ordered) = mpsc::channel(QUEUED_ORDERS);
    let progress = Arc::<AtomicU64>::default();
    let wrap = |chunk| TunnelFrame { frame: Some(Frame::Data(chunk)) };
    let output = Writer { messages: frames, wrap, chunk_bytes: FRAME_BYTES };
    let stop = Arc::<AtomicBool>::default();
    let feed = OperationFeed { data, orders, progress: progress.clone(), stop: stop.clone() };
    (feed, OperationChannel { input: Reader::new(chunks), output, orders: Orders(ordered), progress, stop })
}

/// The gRPC status for an operation that failed on this node.
pub(super) fn failed(error: impl Error + 'static) -> Status {
    Status::internal(crate::report::chain(&error))
}

/// The gRPC status for an operation that the node's files prevent. A retry would not help.
pub(super) fn refused(error: impl Error + 'static) -> Status {
    Status::failed_precondition(crate::report::chain(&error))
}

pub(super) fn report(output: &Output, report: &Report) -> Result<(), Status> {
    let frame = TunnelFrame { frame: Some(Frame::VolumeWork(volume_work::encode(report))) };
    output.messages.blocking_send(frame).map_err(|_| failed(closed()))
}

impl OperationChannel {
    pub(super) fn report(&self, content: &Report) -> Result<(), Status> {
        report(&self.output, content)
    }
}

impl Orders {
    pub(super) fn next(&mut self) -> io::Result<Order> {
        self.0.blocking_recv().ok_or_else(closed)
    }

    /// Waits for the command `wanted`, but not beyond the `deadline`.
    pub(super) fn expect(&mut self, wanted: Order, deadline: Option<Instant>) -> io::Result<()> {
        while let Some(deadline) = deadline.filter(|_| self.0.is_empty() && !self.0.is_closed()) {
            if Instant::now() >= deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            std::thread::sleep(ORDER_POLL_INTERVAL);
        }

        match self.next()? {
            order if order == wanted => Ok(()),
            other => Err(io::Error::other(format!("found the order {other:?}: want {wanted:?}"))),
        }
    }

    /// Waits for [`Order::Seal`], the command to finalize a copy. Returns the copy's epoch (its generation number).
    pub(super) fn seal(&mut self) -> io::Result<u64> {
        match self.next()? {
            Order::Seal { epoch } => Ok(epoch),
            other => Err(io::Error::other(format!("found the order {other:?}: want Seal"))),
        }
    }
}
