//! The client call that imports a directory tree into a PersistentVolumeClaim, or exports one from it.

use minipod_proto::v1::volume_transfer_frame::Frame;
use minipod_proto::v1::volumes_client::VolumesClient;
use minipod_proto::v1::{VolumeTransferFrame, VolumeTransferStart};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;
use crate::transport::Transport;

/// A data frame has up to 256 KiB.
const QUEUED_FRAMES: usize = 8;

/// A running import or export. Dropping it and its senders cancels the transfer.
#[derive(Debug)]
pub struct VolumeTransfer {
    frames: ResponseStream<VolumeTransferFrame>,
    sender: mpsc::Sender<VolumeTransferFrame>,
}

impl VolumeTransfer {
    /// A sender for the client's `data` frames.
    #[must_use]
    pub fn sender(&self) -> mpsc::Sender<VolumeTransferFrame> {
        self.sender.clone()
    }

    /// The server's next frame; `None` at the end. Cancel safe.
    ///
    /// # Errors
    /// When the transfer failed, or the connection broke.
    pub async fn next(&mut self) -> Result<Option<Frame>, ClientError> {
        while let Some(VolumeTransferFrame { frame }) = self.frames.next().await? {
            // This build skips frames of unknown kinds.
            if frame.is_some() {
                return Ok(frame);
            }
        }
        Ok(None)
    }
}

impl Client {
    /// Starts an import or an export.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn transfer_volume(&self, start: VolumeTransferStart) -> Result<VolumeTransfer, ClientError> {
        let what = format!("PersistentVolumeClaim {}/{}", start.namespace, start.claim);
        let operation = Operation::new(if start.is_export { "export" } else { "import into" }, what);
        let first = VolumeTransferFrame { frame: Some(Frame::Start(start)) };

        let call = |channel: Transport| {
            let (sender, receiver) = mpsc::channel(QUEUED_FRAMES);
            // The channel is new and empty, so it has room for the first frame.
            let _ = sender.try_send(first.clone());
            async move {
                let response = VolumesClient::new(channel).transfer(ReceiverStream::new(receiver)).await?;
                Ok(response.map(|frames| (frames, sender)))
            }
        };
        let (stream, sender) = self.call(operation.clone(), Retry::NeverSent, call).await?;

        Ok(VolumeTransfer { frames: ResponseStream { stream, operation }, sender })
    }
}
