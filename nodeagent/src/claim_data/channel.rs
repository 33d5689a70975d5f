//! The blocking end of a work's tunnel. [`OperationFeed`] is the other end, which the tunnel's task holds.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use minipod_component_base::blocking_pipe::{Reader, Writer, closed};
use minipod_proto::claim_work::{self, FRAME_BYTES, Order, Report};
use minipod_proto::v1::{TunnelFrame, tunnel_frame::Frame};
use prost::bytes::Bytes;
use tokio::sync::mpsc;
use tonic::Status;

/// The frames that wait for the work's thread: 2 MiB, which keep it busy while the next ones arrive.
const QUEUED_FRAMES: usize = 8;
/// The API server sends an order only after the answer to the previous one, except for `Seal`.
const QUEUED_ORDERS: usize = 4;

/// The connection of one work.
#[derive(Debug)]
pub struct OperationChannel {
    /// The bytes from the other side.
    pub(super) input: Reader,
    /// The bytes to the other side, and the reports.
    pub(super) output: Output,
    /// The API server's orders.
    pub(super) orders: Orders,
    /// The bytes that are done. The tunnel's task reports each change.
    pub(super) progress: Arc<AtomicU64>,
    /// Set when the tunnel is gone.
    pub(super) stop: Arc<AtomicBool>,
}

/// Takes the frames from the API server. If it is dropped, the work's next read fails.
#[derive(Debug)]
pub struct OperationFeed {
    /// An empty piece marks the end of the data.
    pub data: mpsc::Sender<Bytes>,
    /// All orders but [`Order::EndOfData`].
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

/// Makes both ends. `frames` leads to the API server.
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

/// The answer for a failed operation of this node.
pub(super) fn failed(error: impl Error + 'static) -> Status {
    Status::internal(crate::report::chain(&error))
}

pub(super) fn report(output: &Output, report: &Report) -> Result<(), Status> {
    let frame = TunnelFrame { frame: Some(Frame::ClaimWork(claim_work::encode(report))) };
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

    /// Waits for [`Order::Seal`], and returns its epoch.
    pub(super) fn seal(&mut self) -> io::Result<u64> {
        match self.next()? {
            Order::Seal { epoch } => Ok(epoch),
            other => Err(io::Error::other(format!("found the order {other:?}: want Seal"))),
        }
    }
}
