//! Calls about the encryption of the packets between nodes. Every call can fail with `Unsupported` if the API server is
//! too old, and with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use minipod_proto::v1::encryption_client::EncryptionClient;
use minipod_proto::v1::{EncryptionStage, GetEncryptionStageRequest, SetEncryptionStageRequest};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Reads the cluster's stage of encryption from the store.
    ///
    /// # Errors
    /// The errors that every call has.
    pub async fn encryption_stage(&self) -> Result<EncryptionStage, ClientError> {
        let call =
            |channel| async move { EncryptionClient::new(channel).get_stage(GetEncryptionStageRequest {}).await };
        Ok(self.call(Operation::new("read", "the stage of encryption"), Retry::Always, call).await?.stage())
    }

    /// Moves the cluster from the stage `present` to a neighbouring `stage`, or a cluster without nodes to any stage. A
    /// cluster that is in `stage` already stays there. With `ignores_absent_nodes`, nodes that are out of contact need
    /// not have the present stage.
    ///
    /// # Errors
    /// `Refused`, with the remedy, when the cluster has left `present`, the stage is no neighbour, a program of the
    /// cluster is too old, or a node has not reached the present stage; and the errors that every call has.
    pub async fn set_encryption_stage(
        &self,
        present: EncryptionStage,
        stage: EncryptionStage,
        ignores_absent_nodes: bool,
    ) -> Result<(), ClientError> {
        let request = SetEncryptionStageRequest { stage: stage.into(), ignores_absent_nodes, present: present.into() };
        let call = |channel| async move { EncryptionClient::new(channel).set_stage(request).await };
        self.call(Operation::new("set", "the stage of encryption"), Retry::Always, call).await.map(drop)
    }
}
