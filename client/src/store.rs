//! Calls for the datastore: the database in which the API servers keep all objects. A *member* is one replica of the
//! datastore. Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see
//! [`ClientError`].

use std::time::Duration;

use minipod_proto::v1::store_admin_client::StoreAdminClient;
use minipod_proto::v1::stores_client::StoresClient;
use minipod_proto::v1::{
    DiscardSetAsideRequest, ListSetAsideRequest, SetAsideEntry, StoreAddMemberRequest, StoreMember,
    StoreRemoveMemberRequest, StoreSnapshotPiece, StoreSnapshotRequest, StoreStatus, StoreStatusRequest,
};

use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;

/// Timeout for the start of a snapshot. A multi-gigabyte datastore takes a while to produce the first chunk.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for adding or removing a member. The API server first asks all members for their status, and then waits
/// until the datastore confirms the change.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(30);

/// A snapshot of the datastore that is being received. Dropping it cancels the transfer.
#[derive(Debug)]
pub struct StoreSnapshot {
    stream: ResponseStream<StoreSnapshotPiece>,
}

impl StoreSnapshot {
    /// The next chunk; `None` when the snapshot is complete. Cancel safe.
    ///
    /// # Errors
    /// When the connection breaks, or the datastore cannot be read any more. Then the snapshot is incomplete and cannot
    /// be used.
    pub async fn next(&mut self) -> Result<Option<StoreSnapshotPiece>, ClientError> {
        self.stream.next().await
    }
}

impl Client {
    /// Reads the status of the current server's datastore.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn store_status(&self) -> Result<StoreStatus, ClientError> {
        let operation = Operation::new("ask for the status of", "the datastore");
        let call = |channel| async { StoresClient::new(channel).status(StoreStatusRequest {}).await };
        self.call(operation, Retry::Always, call).await
    }

    /// Starts a snapshot of the current server's datastore: its whole content at one revision.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn store_snapshot(&self) -> Result<StoreSnapshot, ClientError> {
        let operation = Operation::new("save a snapshot of", "the datastore");
        let call = |channel| async { StoreAdminClient::new(channel).snapshot(StoreSnapshotRequest {}).await };
        let stream = self.call_for(SNAPSHOT_TIMEOUT, operation.clone(), Retry::Always, call).await?;
        Ok(StoreSnapshot { stream: ResponseStream { stream, operation } })
    }

    /// Lists what a migration of the datastore has set aside.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn list_set_aside(&self) -> Result<Vec<SetAsideEntry>, ClientError> {
        let call = |channel| async {
            let mut api = StoreAdminClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            api.list_set_aside(ListSetAsideRequest {}).await
        };
        Ok(self.call(Operation::new("list", "the objects that were set aside"), Retry::Always, call).await?.entries)
    }

    /// Deletes an entry of [`Client::list_set_aside`].
    ///
    /// # Errors
    /// `NotFound`, and the errors common to all calls.
    pub async fn discard_set_aside(&self, id: &str) -> Result<(), ClientError> {
        let request = DiscardSetAsideRequest { id: id.to_owned() };
        let call = |channel| async { StoreAdminClient::new(channel).discard_set_aside(request.clone()).await };
        self.call(Operation::new("discard", id), Retry::NeverSent, call).await.map(drop)
    }

    /// Adds a member to the datastore and returns all members. For an embedded datastore, `member` is the member's name
    /// in `--peers` of the API servers. For etcd, it is the member's peer address.
    ///
    /// # Errors
    /// `Refused`, with advice, when the change is not possible now; and the errors common to all calls.
    pub async fn add_store_member(&self, member: &str) -> Result<Vec<StoreMember>, ClientError> {
        let operation = Operation::new("add", format!("member {member} to the datastore"));
        let request = StoreAddMemberRequest { member: member.to_owned() };
        let call = |channel| async { StoreAdminClient::new(channel).add_member(request.clone()).await };
        Ok(self.call_for(MEMBERS_TIMEOUT, operation, Retry::NeverSent, call).await?.members)
    }

    /// Removes a member from the datastore permanently, and returns the remaining members. `member` is its name or its
    /// id.
    ///
    /// # Errors
    /// `Refused`, with advice, when the change is not possible now; and the errors common to all calls.
    pub async fn remove_store_member(&self, member: &str) -> Result<Vec<StoreMember>, ClientError> {
        let operation = Operation::new("remove", format!("member {member} of the datastore"));
        let request = StoreRemoveMemberRequest { member: member.to_owned() };
        let call = |channel| async { StoreAdminClient::new(channel).remove_member(request.clone()).await };
        Ok(self.call_for(MEMBERS_TIMEOUT, operation, Retry::NeverSent, call).await?.members)
    }
}
