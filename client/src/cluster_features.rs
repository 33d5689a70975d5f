//! The client call that finds the features that a cluster lacks during an upgrade.

use std::collections::BTreeSet;

use minipod_proto::features::CLUSTER_WIDE;
use minipod_proto::v1::ListClusterFeaturesRequest;
use minipod_proto::v1::cluster_features_client::ClusterFeaturesClient;

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// The entries of [`CLUSTER_WIDE`] that a node or an API server lacks. An older API server lacks all.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn missing_features(&self) -> Result<BTreeSet<String>, ClientError> {
        let call =
            |channel| async move { ClusterFeaturesClient::new(channel).list(ListClusterFeaturesRequest {}).await };
        let response = self.call(Operation::new("list", "the cluster's features"), Retry::Always, call).await;

        let present = match response.map_err(ClientError::or_unknown_call) {
            Ok(list) => list.features,
            Err(ClientError::Unsupported { .. }) => Vec::new(),
            Err(error) => return Err(error),
        };

        Ok(CLUSTER_WIDE.into_iter().map(str::to_owned).filter(|feature| !present.contains(feature)).collect())
    }
}
