//! Runs an operation on PersistentVolumeClaim data, such as a move or a backup, on its own thread. Connects that thread
//! to the tunnel, the gRPC stream to the API server for this request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use minipod_proto::v1::TunnelFrame;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::volume_work::{self, Order, Report, Work};
use prost::bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

use super::tunnel::{Tunnel, frame};
use crate::pod::images::Images;
use crate::volume_data::ClaimData;
use crate::volume_data::channel::{self, OperationChannel, OperationFeed};

/// The interval between progress reports.
const PROGRESS_EVERY: Duration = Duration::from_millis(250);

pub(super) async fn serve(
    tunnel: &mut Tunnel,
    data: &Arc<ClaimData>,
    images: &Images,
    work: &[u8],
) -> Result<(), Status> {
    let work: Work = volume_work::decode(work)?;
    if let Work::ProvideImage(wanted) = &work {
        return super::images::provide(images, tunnel, wanted).await;
    }

    let data = data.clone();
    run_on_thread(tunnel, move |link| data.perform(work, link)).await
}

/// Runs blocking work whose channel is connected to the tunnel.
pub(super) async fn run_on_thread(
    tunnel: &mut Tunnel,
    work: impl FnOnce(OperationChannel) -> Result<(), Status> + Send + 'static,
) -> Result<(), Status> {
    let (feed, link) = channel::pair(tunnel.sender.clone());
    let progress = feed.progress.clone();
    let (done, outcome) = oneshot::channel();

    // Use a dedicated thread: a copy may take hours, and the runtime would wait for its blocking pool when the agent
    // exits.
    let thread = std::thread::Builder::new().name("claim-work".to_owned());
    let started = thread.spawn(move || drop(done.send(work(link))));
    started.map_err(|error| Status::unavailable(format!("start a thread: {error}")))?;

    // Whichever branch completes first makes the others unnecessary. Dropping the feed makes the thread's next read
    // fail.
    tokio::select! {
        outcome = outcome => outcome.unwrap_or_else(|_| Err(Status::internal("the work's thread has ended early"))),
        ended = forward_frames(&mut tunnel.incoming, feed) => ended,
        ended = report_progress(&tunnel.sender, &progress) => ended,
    }
}

/// Forwards incoming messages (frames) to the thread, and returns only on an error. Frames for a thread that has exited
/// are dropped, because its own result is more informative.
async fn forward_frames(incoming: &mut Streaming<TunnelFrame>, feed: OperationFeed) -> Result<(), Status> {
    while let Ok(Some(TunnelFrame { frame })) = incoming.message().await {
        match frame {
            Some(Frame::Data(chunk)) if !chunk.is_empty() => drop(feed.data.send(chunk).await),
            Some(Frame::VolumeWork(order)) => match volume_work::decode(&order)? {
                Order::EndOfData => drop(feed.data.send(Bytes::new()).await),
                order => drop(feed.orders.send(order).await),
            },
            _ => {}
        }
    }

    Err(Status::cancelled("the API server has ended the work"))
}

async fn report_progress(sender: &mpsc::Sender<TunnelFrame>, progress: &AtomicU64) -> Result<(), Status> {
    let mut reported = 0;
    loop {
        tokio::time::sleep(PROGRESS_EVERY).await;
        let bytes = progress.load(Ordering::Relaxed);
        if std::mem::replace(&mut reported, bytes) != bytes {
            let report = frame(Frame::VolumeWork(volume_work::encode(&Report::Progress { bytes })));
            sender.send(report).await.map_err(|_| Status::cancelled("the API server has ended the work"))?;
        }
    }
}
