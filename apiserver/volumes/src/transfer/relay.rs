//! The two ends of an import or export, and the forwarding of the tree between them. One end is always a node. The
//! other is the client or a second node.

use std::future::pending;

use bytes::Bytes;
use minipod_apiserver_tunnels::{Tenant, Tunnel, frame};
use minipod_proto::{
    v1::{
        VolumeTransferFrame, VolumeTransferReady, VolumeTransferResult, open_stream::Request, tunnel_frame::Frame,
        volume_transfer_frame::Frame as ClientFrame,
    },
    volume_transfer::{ClaimContent, TransferReport, TransferWork},
    volume_work::{self, Order},
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::{
    Cluster,
    decide::agenda::has_agent,
    job_error::{JobError, JobResult},
    jobs::node_task::unexpected_response,
};

/// The user's stream.
pub struct ClientEnd {
    pub incoming: Streaming<VolumeTransferFrame>,
    pub outgoing: mpsc::Sender<Result<VolumeTransferFrame, Status>>,
}

/// A running [`TransferWork`]. Dropping it cancels the work.
pub struct NodeEnd {
    tunnel: Tunnel,
}

enum NodeMessage {
    Data(Bytes),
    Report(TransferReport),
}

impl ClientEnd {
    async fn send(&mut self, frame: ClientFrame) -> JobResult<()> {
        self.outgoing.send(Ok(VolumeTransferFrame { frame: Some(frame) })).await.map_err(|_| client_gone())
    }

    /// Cancel safe.
    async fn next_data(&mut self) -> JobResult<Bytes> {
        loop {
            match self.incoming.message().await {
                Ok(Some(VolumeTransferFrame { frame: Some(ClientFrame::Data(chunk)) })) => return Ok(chunk),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return Err(client_gone()),
            }
        }
    }
}

fn client_gone() -> JobError {
    JobError::wait("the client has ended the transfer".to_owned())
}

impl NodeEnd {
    pub async fn open(cluster: &Cluster, tenant: &Tenant, node: &str, work: &TransferWork) -> JobResult<NodeEnd> {
        check_agent(cluster, node)?;
        let request = Request::VolumeTransfer(volume_work::encode(work));

        Ok(NodeEnd { tunnel: cluster.tunnels.open_for(tenant.clone(), node, request, "").await? })
    }

    pub fn unexpected(&self) -> JobError {
        unexpected_response(&self.tunnel.node)
    }

    /// The next report, at a time when the node sends no data.
    pub async fn report(&mut self) -> JobResult<TransferReport> {
        match self.next().await? {
            NodeMessage::Report(report) => Ok(report),
            NodeMessage::Data(_) => Err(self.unexpected()),
        }
    }

    /// Waits until a sender has opened its tree, and tells the client its size.
    ///
    /// An empty tree is marked in `origin`. It may be a disk that is not mounted, so it must not count as the source of
    /// an earlier copy, whose files it would delete.
    pub async fn until_measured(&mut self, client: &mut ClientEnd, origin: &mut String) -> JobResult<()> {
        let mut report = self.report().await?;
        if report == TransferReport::Examined(ClaimContent::Empty) {
            origin.insert_str(0, "empty ");
            report = self.report().await?;
        }

        match report {
            TransferReport::Measured { bytes } => client.send(ClientFrame::TotalBytes(bytes)).await,
            _ => Err(self.unexpected()),
        }
    }

    /// Waits until a receiver has passed its checks. Returns false if it wants no tree.
    pub async fn until_ready(&mut self) -> JobResult<bool> {
        match self.report().await? {
            TransferReport::Ready => Ok(true),
            TransferReport::Skipped => Ok(false),
            _ => Err(self.unexpected()),
        }
    }

    /// Makes the received tree the directory of this epoch, and returns its path.
    pub async fn seal(&mut self, epoch: u64) -> JobResult<String> {
        self.send(Frame::VolumeWork(volume_work::encode(&Order::Seal { epoch }))).await;

        match self.report().await? {
            TransferReport::Sealed { path } => Ok(path),
            _ => Err(self.unexpected()),
        }
    }

    /// If the work has ended, the frame is dropped, and the next read gives the reason.
    async fn send(&mut self, content: Frame) {
        let _ = self.tunnel.outbound.send(frame(content)).await;
    }

    /// Cancel safe.
    async fn next(&mut self) -> JobResult<NodeMessage> {
        loop {
            let next = self.tunnel.next().await;
            match next.map_err(|status| JobError::from(status).context(&format!("node {}", self.tunnel.node)))? {
                Some(Frame::Data(chunk)) => return Ok(NodeMessage::Data(chunk)),
                Some(Frame::VolumeWork(json)) => return Ok(NodeMessage::Report(volume_work::decode(&json)?)),
                Some(_) => {}
                None => return Err(self.unexpected()),
            }
        }
    }
}

/// Checks that a node is reachable, and has an agent.
pub fn check_agent(cluster: &Cluster, name: &str) -> JobResult<()> {
    cluster.check_node(name).map_err(|error| JobError::fail(error.message().to_owned()))?;

    if has_agent(cluster.cache(), name) {
        return Ok(());
    }
    Err(JobError::fail(format!("no agent has registered node {name}")))
}

/// Copies the tree. The client takes the place of the end that is `None`, and gets `ready` first. Only one side writes
/// at a time, so waiting for one write cannot block the other.
pub async fn relay(
    client: &mut ClientEnd,
    ready: VolumeTransferReady,
    mut sender: Option<&mut NodeEnd>,
    mut receiver: Option<&mut NodeEnd>,
) -> JobResult<VolumeTransferResult> {
    let has_client_end = sender.is_none() || receiver.is_none();
    if has_client_end {
        client.send(ClientFrame::Ready(ready)).await?;
    }

    let mut result = VolumeTransferResult::default();
    let mut is_sending = sender.is_some();
    let mut is_receiving = receiver.is_some();
    while is_sending || is_receiving {
        // All three reads are cancel safe. The receiver's error is the cause of the sender's, so it comes first.
        tokio::select! {
            biased;
            message = next_of(receiver.as_deref_mut()), if is_receiving => match message? {
                NodeMessage::Data(chunk) => forward(chunk, sender.as_deref_mut(), client).await?,
                NodeMessage::Report(TransferReport::Received { is_complete, aside }) => {
                    result.is_complete = is_complete;
                    result.aside_path = aside.unwrap_or_default();
                    is_receiving = false;
                }
                NodeMessage::Report(_) => {}
            },
            message = next_of(sender.as_deref_mut()), if is_sending => match message? {
                NodeMessage::Data(chunk) => forward(chunk, receiver.as_deref_mut(), client).await?,
                NodeMessage::Report(TransferReport::Progress { bytes }) => {
                    client.send(ClientFrame::DoneBytes(bytes)).await?;
                }
                NodeMessage::Report(TransferReport::Sent(sent)) => {
                    result.files = sent.files;
                    result.bytes = sent.bytes;
                    result.sent_bytes = sent.sent_bytes;
                    result.reduced_files = sent.reduced_files;
                    is_sending = false;
                }
                NodeMessage::Report(_) => {}
            },
            chunk = client.next_data() => {
                let chunk = chunk?;
                match (sender.as_deref_mut(), receiver.as_deref_mut()) {
                    (Some(node), None) | (None, Some(node)) => node.send(Frame::Data(chunk)).await,
                    _ => return Err(JobError::fail("a transfer between nodes takes no data from the client".to_owned())),
                }
            }
        }
    }

    Ok(result)
}

async fn next_of(end: Option<&mut NodeEnd>) -> JobResult<NodeMessage> {
    match end {
        Some(end) => end.next().await,
        None => pending().await,
    }
}

async fn forward(chunk: Bytes, node: Option<&mut NodeEnd>, client: &mut ClientEnd) -> JobResult<()> {
    let Some(node) = node else { return client.send(ClientFrame::Data(chunk)).await };

    node.send(Frame::Data(chunk)).await;
    Ok(())
}
