//! The API server's end of a [`Work`] on a node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use minipod_apiserver_tunnels::{Tenant, Tunnel, Tunnels, frame};
use minipod_component_base::blocking_pipe::{Reader, Writer};
use minipod_proto::{
    claim_work::{self, CopyName, FRAME_BYTES, Inspection, Order, Report, Work},
    v1::{TunnelFrame, open_stream::Request, tunnel_frame::Frame},
};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::{Code, Status};

use crate::error::{JobError, JobResult};

/// The frames of data that wait to be passed on: 1 MiB, beside the window of the connection.
const QUEUED_FRAMES: usize = 4;
/// An agent sends one report for each order, and one at the end.
const QUEUED_REPORTS: usize = 4;
/// Time limit for a work that copies nothing. It may have to wait for an earlier work, and for a sync.
const SHORT_WORK_TIMEOUT: Duration = Duration::from_secs(120);

type Outbound = mpsc::Sender<Result<TunnelFrame, Status>>;

/// A running work. Dropping it ends the work.
pub struct NodeTask {
    node: String,
    outbound: Outbound,
    /// `None` stands for the end of the work.
    reports: mpsc::Receiver<JobResult<Option<Report>>>,
    /// The bytes from the node, until somebody takes the stream.
    data: Option<mpsc::Receiver<Bytes>>,
    /// The bytes that the node has reported as done.
    pub progress: Arc<AtomicU64>,
    /// After [`Report::Damaged`]: the parts of the repository that a check has to read.
    pub suspect_parts: Option<Vec<u8>>,
    tasks: JoinSet<()>,
}

impl NodeTask {
    pub async fn start(tunnels: &Tunnels, node: &str, work: &Work) -> JobResult<NodeTask> {
        let tunnel = tunnels.open_for(tenant_of(work), node, Request::ClaimWork(claim_work::encode(work)), "").await?;
        let (data_sender, data) = mpsc::channel(QUEUED_FRAMES);
        let (report_sender, reports) = mpsc::channel(QUEUED_REPORTS);
        let progress = Arc::<AtomicU64>::default();
        let outbound = tunnel.outbound.clone();
        let mut tasks = JoinSet::new();
        let has_one_pass = matches!(work, Work::Restore { .. });
        tasks.spawn(dispatch_frames(tunnel, data_sender, report_sender, Arc::clone(&progress), has_one_pass));
        Ok(NodeTask {
            node: node.to_owned(),
            outbound,
            reports,
            data: Some(data),
            progress,
            suspect_parts: None,
            tasks,
        })
    }

    /// Does a work that needs no orders. Returns its report, if it has one.
    pub async fn ask(tunnels: &Tunnels, node: &str, work: &Work) -> JobResult<Option<Report>> {
        let answer = async { NodeTask::start(tunnels, node, work).await?.next().await };
        let late = |_| JobError::Wait(format!("node {node} has not answered in {} s", SHORT_WORK_TIMEOUT.as_secs()));
        tokio::time::timeout(SHORT_WORK_TIMEOUT, answer).await.map_err(late)?
    }

    /// See [`Work::Inspect`].
    pub async fn inspect(tunnels: &Tunnels, node: &str, claims: &[CopyName], measure_ms: u64) -> JobResult<Inspection> {
        match NodeTask::ask(tunnels, node, &Work::Inspect { claims: claims.to_vec(), measure_ms }).await? {
            Some(Report::Inspected(inspection)) if inspection.claims.len() == claims.len() => Ok(inspection),
            _ => Err(unexpected_response(node)),
        }
    }

    /// The next report; `None` when the work has ended without an error. Cancel safe.
    pub async fn next(&mut self) -> JobResult<Option<Report>> {
        self.reports.recv().await.unwrap_or(Ok(None))
    }

    /// Waits for [`Report::Passed`], and returns the bytes that were sent.
    pub async fn passed(&mut self) -> JobResult<u64> {
        match self.next().await? {
            Some(Report::Passed { sent_bytes }) => Ok(sent_bytes),
            Some(Report::Damaged { part }) => {
                self.suspect_parts = Some(Vec::from_iter(part));
                Err(self.failure().await)
            }
            _ => Err(unexpected_response(&self.node)),
        }
    }

    /// Waits for [`Report::Sealed`], and returns its path.
    pub async fn sealed(&mut self) -> JobResult<String> {
        sealed_path(self.next().await?, &self.node)
    }

    /// Ends only if the work ends, which it should not do now. Cancel safe.
    pub async fn failure(&mut self) -> JobError {
        self.next().await.err().unwrap_or_else(|| unexpected_response(&self.node))
    }

    /// An order to a work that has ended is dropped. The work's last report has the reason.
    pub async fn order(&self, order: Order) {
        let _ = self.outbound.send(frame(Frame::ClaimWork(claim_work::encode(&order)))).await;
    }

    /// Passes the bytes of this work on to `other`. The future ends with this work's last bytes.
    pub fn bytes_to(&mut self, other: &NodeTask) -> impl Future<Output = ()> + Send + use<> {
        let data = self.data.take();
        let outbound = other.outbound.clone();
        async move {
            let Some(mut data) = data else { return };
            while let Some(chunk) = data.recv().await {
                let _ = outbound.send(frame(Frame::Data(chunk))).await;
            }
        }
    }

    /// Drops the bytes of this work as they arrive.
    pub fn discard_bytes(&mut self) {
        self.data = None;
    }

    /// Passes the bytes of two works on to each other, as long as both run.
    pub fn connect(&mut self, other: &mut NodeTask) {
        let there = self.bytes_to(other);
        let back = other.bytes_to(self);
        self.tasks.spawn(there);
        other.tasks.spawn(back);
    }

    /// The work's bytes in both directions, for a blocking thread.
    pub fn blocking_ends(&mut self) -> (Reader, Writer<Result<TunnelFrame, Status>>) {
        let reader = Reader::new(self.data.take().unwrap_or_else(|| mpsc::channel(1).1));
        let wrap = |chunk| frame(Frame::Data(chunk));
        (reader, Writer { messages: self.outbound.clone(), wrap, chunk_bytes: FRAME_BYTES })
    }

    /// Answers the work's requests for the files of a repository, until the work ends.
    pub fn serve(&mut self, storage: minipod_backup::SharedStorage) {
        let (input, output) = self.blocking_ends();
        // An error here breaks the node's next request, and the node reports that.
        tokio::task::spawn_blocking(move || drop(minipod_backup::serve(&*storage, input, output)));
    }
}

/// Nodes and servers limit the tunnels of each party. The short works of a promotion count for no namespace, so that
/// the namespace's other jobs cannot keep it waiting.
fn tenant_of(work: &Work) -> Tenant {
    let claim = match work {
        Work::Promote { .. }
        | Work::Inspect { measure_ms: 0, .. }
        | Work::CheckStandby { current_at_ms: None, .. }
        | Work::ServeDirectory { .. }
        | Work::ProvideImage(_) => None,
        Work::Inspect { claims, .. } | Work::Snapshot { claims, .. } => {
            claims.first().filter(|first| claims.iter().all(|claim| claim.namespace == first.namespace))
        }
        Work::Backup { claims, .. } => claims.first().map(|source| &source.claim),
        Work::Send { claim }
        | Work::Receive { claim }
        | Work::SendSnapshot { claim, .. }
        | Work::ReceiveSnapshot { claim, .. }
        | Work::CompareSnapshot { claim, .. }
        | Work::CheckStandby { claim, .. }
        | Work::VerifyStandby { claim }
        | Work::Restore { claim, .. }
        | Work::Retire { claim }
        | Work::Remove { claim, .. }
        | Work::Grow { claim }
        | Work::Revive { claim, .. } => Some(claim),
    };
    claim.map_or(Tenant::SERVER, |claim| Tenant::claims(&claim.namespace))
}

/// The agents of all releases refuse a tunnel beyond a party's share in these words, and with the code of a full disk.
fn is_busy(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted && status.message().starts_with("the node serves ")
}

pub fn unexpected_response(node: &str) -> JobError {
    JobError::Retry(format!("node {node} has given an unexpected answer"))
}

pub fn sealed_path(report: Option<Report>, node: &str) -> JobResult<String> {
    match report {
        Some(Report::Sealed { path }) => Ok(path),
        _ => Err(unexpected_response(node)),
    }
}

/// Reads a tunnel until its end. A receiver that is gone is no error: nobody needs those frames any more.
async fn dispatch_frames(
    mut tunnel: Tunnel,
    data: mpsc::Sender<Bytes>,
    reports: mpsc::Sender<JobResult<Option<Report>>>,
    progress: Arc<AtomicU64>,
    has_one_pass: bool,
) {
    let mut data = Some(data);
    let end = loop {
        match tunnel.next().await {
            Ok(Some(Frame::Data(chunk))) if !chunk.is_empty() => {
                if let Some(data) = &data {
                    let _ = data.send(chunk).await;
                }
            }
            Ok(Some(Frame::ClaimWork(bytes))) => match claim_work::decode(&bytes) {
                Ok(Report::Progress { bytes }) => progress.store(bytes, Ordering::Relaxed),
                Ok(report) => {
                    // This ends the thread that serves the repository. The work may then wait for days.
                    data.take_if(|_| has_one_pass);
                    let _ = reports.send(Ok(Some(report))).await;
                }
                Err(status) => break Err(status),
            },
            Ok(Some(_)) => {}
            Ok(None) => break Ok(None),
            Err(status) if is_busy(&status) => break Err(Status::unavailable(status.message())),
            Err(status) => break Err(status),
        }
    };
    let _ = reports.send(end.map_err(|status| JobError::from(status).context(&format!("node {}", tunnel.node)))).await;
}
