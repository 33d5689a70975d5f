//! The client call that reopens a cluster after its datastore was restored.

use minipod_proto::v1::ReopenClusterRequest;
use minipod_proto::v1::store_admin_client::StoreAdminClient;

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Lets outside clients and users into a restored cluster again. Returns whether it was closed.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn reopen_cluster(&self) -> Result<bool, ClientError> {
        let call = |channel| async move { StoreAdminClient::new(channel).reopen(ReopenClusterRequest {}).await };
        Ok(self.call(Operation::new("reopen", "the cluster"), Retry::Always, call).await?.was_closed)
    }
}
