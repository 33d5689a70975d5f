//! Calls that read the actual state of the datastore and of the nodes, for `minictl check`. Every call can fail with
//! `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use std::time::Duration;

use minipod_proto::v1::inspections_client::InspectionsClient;
use minipod_proto::v1::{
    InspectMembersRequest, InspectNodeRequest, InspectStoreRequest, MembersInspection, NodeInspection, StorePiece,
};

use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;
use crate::transport::Transport;

/// Timeout for a response, or for the next chunk of one. The API server waits up to 15 s for a node or a datastore
/// replica (*member*).
const TIMEOUT: Duration = Duration::from_secs(30);

fn api(channel: Transport) -> InspectionsClient<Transport> {
    InspectionsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

impl Client {
    /// Reads all nodes, pods and node resource ledgers (each node's capacity and its pods' requests) from the datastore
    /// at one revision, and passes each chunk to `take`. There is at least one chunk.
    ///
    /// # Errors
    /// The errors common to all calls. After an error, `take` may have received only some of the chunks.
    pub async fn inspect_store(&self, take: impl FnMut(StorePiece)) -> Result<(), ClientError> {
        let operation = Operation::new("inspect", "the datastore");
        let call = |channel| async move { api(channel).store(InspectStoreRequest {}).await };
        let stream = self.call(operation.clone(), Retry::Always, call).await?;
        ResponseStream { stream, operation }.read_all(TIMEOUT, take).await
    }

    /// Reads the status of the datastore's members, and the hash of each member's content up to `revision`.
    ///
    /// # Errors
    /// The errors common to all calls. A member that does not respond is not an error.
    pub async fn inspect_members(&self, revision: i64) -> Result<MembersInspection, ClientError> {
        let call = |channel| async move { api(channel).members(InspectMembersRequest { revision }).await };
        self.call_for(TIMEOUT, Operation::new("inspect", "the members of the datastore"), Retry::Always, call).await
    }

    /// Lists the pod resources in a node's kernel and on its disk, such as processes, cgroups and directories.
    ///
    /// # Errors
    /// `Refused` when the node does not respond, and the errors common to all calls.
    pub async fn inspect_node(&self, node: &str) -> Result<NodeInspection, ClientError> {
        let request = InspectNodeRequest { node: node.to_owned() };
        let call = |channel| async { api(channel).node(request.clone()).await };
        self.call_for(TIMEOUT, Operation::new("inspect", format!("node {node}")), Retry::Always, call).await
    }
}
