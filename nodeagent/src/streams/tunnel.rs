//! A *tunnel* carries one user request, such as `exec`. It is a separate connection from the node agent to the API
//! server that forwarded the request. Its messages are called frames.

use minipod_proto::v1::nodes_client::NodesClient;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{TunnelEnd, TunnelFrame};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::api::dialer::Dialer;

/// Maximum number of frames queued for sending on a tunnel. Each frame has at most 64 KiB, so a user who reads slowly
/// costs at most 1 MiB of memory.
pub(super) const FRAME_QUEUE: usize = 16;

/// Both directions of a tunnel.
pub(super) struct Tunnel {
    pub sender: mpsc::Sender<TunnelFrame>,
    pub incoming: Streaming<TunnelFrame>,
}

impl Tunnel {
    /// Opens a tunnel on a connection of its own. A slow user's unread data fills the flow-control window of the
    /// connection. On the agent's main connection that would delay the node's heartbeats.
    pub(super) async fn dial(dialer: &Dialer, server: &str, id: String) -> Result<Self, Status> {
        let connected = dialer.connect(server).await;
        let mut client =
            NodesClient::new(connected.map_err(|error| Status::unavailable(crate::report::chain(&error)))?);
        let (sender, receiver) = mpsc::channel(FRAME_QUEUE);
        // The channel is new and empty, so this neither waits nor fails.
        let _ = sender.send(frame(Frame::Open(id))).await;
        let response = client.tunnel(ReceiverStream::new(receiver)).await?;
        Ok(Self { sender, incoming: response.into_inner() })
    }

    /// Acknowledges this many bytes of input as forwarded, so that the API server can send more.
    pub(super) async fn taken(&self, bytes: usize) -> Result<(), Status> {
        if bytes == 0 { Ok(()) } else { self.send(Frame::Taken(bytes as u64)).await }
    }

    pub(super) async fn send(&self, content: Frame) -> Result<(), Status> {
        self.sender.send(frame(content)).await.map_err(|_| Status::cancelled("the other side is gone"))
    }

    /// Sends the last frame, and waits until the API server has received all frames and closed its side. Dropping the
    /// incoming side earlier would cancel the stream, and any queued frames would be lost.
    pub(super) async fn close(self, end: TunnelEnd) -> Result<(), Status> {
        self.send(Frame::End(end)).await?;
        let Self { sender, mut incoming } = self;
        drop(sender);
        while let Ok(Some(_)) = incoming.message().await {}
        Ok(())
    }
}

pub(super) fn frame(content: Frame) -> TunnelFrame {
    TunnelFrame { frame: Some(content) }
}

/// Runs blocking work for a request in another thread.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Status::unavailable("the node's agent is ending"))
}
