//! Client calls for node-to-node encryption, which is turned on in stages (Off, Prepared, Sending, On). Every call can
//! fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use minipod_proto::Resource;
use minipod_proto::encryption::{CHOICE_ANNOTATION, CHOICE_NAMESPACE, EncryptionChoice};
use minipod_proto::v1::network_client::NetworkClient;
use minipod_proto::v1::{EncryptionStage, GetEncryptionStageRequest, Namespace, SetEncryptionStageRequest};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Reads whether the cluster is meant to encrypt. `None` if no valid choice is on record.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn encryption_choice(&self) -> Result<Option<EncryptionChoice>, ClientError> {
        match self.get::<Namespace>("", CHOICE_NAMESPACE).await {
            Ok(namespace) => Ok(EncryptionChoice::of(namespace.meta()).unwrap_or_default()),
            Err(ClientError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Records whether the cluster is meant to encrypt. This does not change its stage.
    ///
    /// # Errors
    /// `NotFound` in the first moments of a new cluster, and the errors common to all calls.
    pub async fn record_encryption_choice(&self, choice: EncryptionChoice) -> Result<(), ClientError> {
        let patch = format!(r#"{{"metadata":{{"annotations":{{"{CHOICE_ANNOTATION}":"{}"}}}}}}"#, choice.name());
        self.patch::<Namespace>("", CHOICE_NAMESPACE, &patch).await.map(drop)
    }

    /// Reads the cluster's encryption stage from the datastore.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn encryption_stage(&self) -> Result<EncryptionStage, ClientError> {
        let call = |channel| async move {
            NetworkClient::new(channel).get_encryption_stage(GetEncryptionStageRequest {}).await
        };
        Ok(self.call(Operation::new("read", "the stage of encryption"), Retry::Always, call).await?.stage())
    }

    /// Moves the cluster from the stage `present` to an adjacent `stage`, or a cluster without nodes to any stage. A
    /// cluster that is in `stage` already stays there. With `ignores_absent_nodes`, unreachable nodes need not have
    /// reached the current stage.
    ///
    /// # Errors
    /// `Refused`, with the remedy, when the cluster has left `present`, the stage is not adjacent, or a node
    /// has not reached the current stage; and the errors common to all calls.
    pub async fn set_encryption_stage(
        &self,
        present: EncryptionStage,
        stage: EncryptionStage,
        ignores_absent_nodes: bool,
    ) -> Result<(), ClientError> {
        let request = SetEncryptionStageRequest { stage: stage.into(), ignores_absent_nodes, present: present.into() };
        let call = |channel| async move { NetworkClient::new(channel).set_encryption_stage(request).await };
        self.call(Operation::new("set", "the stage of encryption"), Retry::Always, call).await.map(drop)
    }
}
