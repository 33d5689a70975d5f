//! Runs a data operation ([`Work`]), such as a volume copy or a backup, on a node. The API server opens a tunnel to the
//! node agent, sends it commands (`Order`), and receives its reports and data.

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
    v1::{TunnelFrame, open_stream::Request, tunnel_frame::Frame},
    volume_work::{self, CopyName, FRAME_BYTES, HostPathWork, Inspection, Order, PartRestore, Report, Work},
};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::Status;

use crate::job_error::{JobError, JobResult};

/// Maximum number of data frames queued for forwarding: 1 MiB, in addition to the connection's flow-control window.
const QUEUED_FRAMES: usize = 4;
/// An agent sends one report per command, and one when the task finishes.
const QUEUED_REPORTS: usize = 4;
/// Timeout for a task that copies no data. It may have to wait for an earlier task, and for a sync.
const SHORT_WORK_TIMEOUT: Duration = Duration::from_secs(120);

type Outbound = mpsc::Sender<Result<TunnelFrame, Status>>;

/// A data operation running on a node. Dropping it cancels the operation.
pub struct NodeTask {
    node: String,
    outbound: Outbound,
    /// `None` means that the task has finished.
    reports: mpsc::Receiver<JobResult<Option<Report>>>,
    /// The node's data stream, until a consumer takes it.
    data: Option<mpsc::Receiver<Bytes>>,
    /// The bytes that the node has reported as done.
    pub progress: Arc<AtomicU64>,
    /// After [`Report::Damaged`]: the parts of the repository that need to be verified.
    pub suspect_parts: Option<Vec<u8>>,
    tasks: JoinSet<()>,
}

impl NodeTask {
    pub async fn start(tunnels: &Tunnels, node: &str, work: &Work) -> JobResult<NodeTask> {
        let tunnel =
            tunnels.open_for(tenant_of(work), node, Request::VolumeWork(volume_work::encode(work)), "").await?;
        let (data_sender, data) = mpsc::channel(QUEUED_FRAMES);
        let (report_sender, reports) = mpsc::channel(QUEUED_REPORTS);
        let progress = Arc::<AtomicU64>::default();
        let outbound = tunnel.outbound.clone();
        let mut tasks = JoinSet::new();
        let has_one_pass = matches!(
            work,
            Work::Restore { .. } | Work::HostPaths(HostPathWork::Restore { .. } | HostPathWork::RestorePart(_))
        );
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

    /// Runs a task that needs no commands. Returns its report, if any.
    pub async fn ask(tunnels: &Tunnels, node: &str, work: &Work) -> JobResult<Option<Report>> {
        let response = async { NodeTask::start(tunnels, node, work).await?.next().await };
        let late = |_| JobError::wait(format!("node {node} has not responded in {} s", SHORT_WORK_TIMEOUT.as_secs()));
        tokio::time::timeout(SHORT_WORK_TIMEOUT, response).await.map_err(late)?
    }

    /// See [`Work::Inspect`].
    pub async fn inspect(tunnels: &Tunnels, node: &str, claims: &[CopyName], measure_ms: u64) -> JobResult<Inspection> {
        match NodeTask::ask(tunnels, node, &Work::Inspect { claims: claims.to_vec(), measure_ms }).await? {
            Some(Report::Inspected(inspection)) if inspection.claims.len() == claims.len() => Ok(inspection),
            _ => Err(unexpected_response(node)),
        }
    }

    /// The next report; `None` once the task has finished successfully. Cancel safe.
    pub async fn next(&mut self) -> JobResult<Option<Report>> {
        self.reports.recv().await.unwrap_or(Ok(None))
    }

    /// Waits for a copy pass to finish ([`Report::Passed`]), and returns the number of bytes sent.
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

    /// Waits until the new directory is complete and durable ([`Report::Sealed`]), and returns its path.
    pub async fn sealed(&mut self) -> JobResult<String> {
        sealed_path(self.next().await?, &self.node)
    }

    /// Completes only if the task terminates, which is unexpected at this point. Cancel safe.
    pub async fn failure(&mut self) -> JobError {
        self.next().await.err().unwrap_or_else(|| unexpected_response(&self.node))
    }

    /// Sends a command. If the task has terminated, the command is dropped, and the last report gives the reason.
    pub async fn order(&self, order: Order) {
        let _ = self.outbound.send(frame(Frame::VolumeWork(volume_work::encode(&order)))).await;
    }

    /// Forwards this task's output to `other`. The future completes after the last byte.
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

    /// Discards this task's output as it arrives.
    pub fn discard_bytes(&mut self) {
        self.data = None;
    }

    /// Connects the data streams of two tasks to each other for as long as both run.
    pub fn connect(&mut self, other: &mut NodeTask) {
        let there = self.bytes_to(other);
        let back = other.bytes_to(self);
        self.tasks.spawn(there);
        other.tasks.spawn(back);
    }

    /// A blocking reader and writer for the task's data stream.
    pub fn blocking_reader_and_writer(&mut self) -> (Reader, Writer<Result<TunnelFrame, Status>>) {
        let reader = Reader::new(self.data.take().unwrap_or_else(|| mpsc::channel(1).1));
        let wrap = |chunk| frame(Frame::Data(chunk));
        (reader, Writer { messages: self.outbound.clone(), wrap, chunk_bytes: FRAME_BYTES })
    }

    /// Serves the task's requests for backup repository files until the task finishes.
    pub fn serve(&mut self, storage: minipod_backup::SharedStorage) {
        let (input, output) = self.blocking_reader_and_writer();
        // An error here breaks the node's next request, and the node reports that.
        tokio::task::spawn_blocking(move || drop(minipod_backup::serve(&*storage, input, output)));
    }
}

/// Nodes and servers limit tunnels per tenant. The short tasks that promote a standby copy (a volume replica) to
/// primary are not charged to the namespace, so that its other jobs cannot delay the promotion.
fn tenant_of(work: &Work) -> Tenant {
    let claim = match work {
        Work::Promote { .. }
        | Work::Inspect { measure_ms: 0, .. }
        | Work::CheckStandby { current_at_ms: None, .. }
        | Work::CheckHealth { .. }
        | Work::ServeDirectory { .. }
        | Work::DescribeDirectory { .. }
        | Work::HostPaths(HostPathWork::Locate { .. })
        | Work::ProvideImage(_) => None,
        Work::Inspect { claims, .. } | Work::Snapshot { claims, .. } => {
            claims.first().filter(|first| claims.iter().all(|claim| claim.namespace == first.namespace))
        }
        Work::Backup { claims, .. } => claims.first().map(|source| &source.claim),
        Work::Send { claim }
        | Work::Receive { claim }
        | Work::ReceiveIntoDisk { claim }
        | Work::SendSnapshot { claim, .. }
        | Work::ReceiveSnapshot { claim, .. }
        | Work::CompareSnapshot { claim, .. }
        | Work::CheckStandby { claim, .. }
        | Work::VerifyStandby { claim }
        | Work::Restore { claim, .. }
        | Work::Retire { claim }
        | Work::Remove { claim, .. }
        | Work::Recover { claim, .. }
        | Work::Grow { claim }
        | Work::HostPaths(
            HostPathWork::Inspect { claim, .. }
            | HostPathWork::Restore { claim, .. }
            | HostPathWork::RestorePart(PartRestore { claim, .. })
            | HostPathWork::Undo { claim, .. }
            | HostPathWork::UndoPart { claim, .. }
            | HostPathWork::Move { claim, .. }
            | HostPathWork::Finish { claim },
        )
        | Work::Revive { claim, .. } => Some(claim),
    };
    claim.map_or(Tenant::SERVER, |claim| Tenant::claims(&claim.namespace))
}

pub fn unexpected_response(node: &str) -> JobError {
    JobError::retry(format!("node {node} has given an unexpected response"))
}

pub fn sealed_path(report: Option<Report>, node: &str) -> JobResult<String> {
    match report {
        Some(Report::Sealed { path }) => Ok(path),
        _ => Err(unexpected_response(node)),
    }
}

/// Routes a tunnel's frames to their channels until it closes. A dropped receiver is not an error: nobody needs those
/// frames any more.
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
            Ok(Some(Frame::VolumeWork(bytes))) => match volume_work::decode(&bytes) {
                Ok(Report::Progress { bytes }) => progress.store(bytes, Ordering::Relaxed),
                Ok(report) => {
                    // This stops the thread that serves the repository. The task itself may go on waiting for days.
                    data.take_if(|_| has_one_pass);
                    let _ = reports.send(Ok(Some(report))).await;
                }
                Err(status) => break Err(status),
            },
            Ok(Some(_)) => {}
            Ok(None) => break Ok(None),
            Err(status) => break Err(status),
        }
    };
    let _ = reports.send(end.map_err(|status| JobError::from(status).context(&format!("node {}", tunnel.node)))).await;
}
