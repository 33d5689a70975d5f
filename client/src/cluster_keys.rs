//! Calls for the keys that all API servers of a cluster share.
//!
//! Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use std::time::Duration;

use minipod_proto::v1::cluster_keys_client::ClusterKeysClient;
use minipod_proto::v1::{ExportKeysRequest, RotateKeyRequest, RotateKeyResponse, SharedFilesResponse};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

/// Timeout for rotating the Secret encryption key. It is long, because the API server rewrites every Secret, and each
/// datastore replica rewrites its whole content.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(1_800);

impl Client {
    /// Encrypts all Secrets with a new key.
    ///
    /// # Errors
    /// `Refused`, with advice, when one of the API servers would be unable to read the Secrets after the change; and
    /// the errors common to all calls.
    pub async fn rotate_key(&self, request: RotateKeyRequest) -> Result<RotateKeyResponse, ClientError> {
        let call = |channel| async move { ClusterKeysClient::new(channel).rotate(request).await };
        self.call_for(ROTATION_TIMEOUT, Operation::new("rotate", "the key for Secrets"), Retry::NeverSent, call).await
    }

    /// Reads the cluster's CA and keys, for a backup.
    ///
    /// # Errors
    /// `Denied` for everybody but administrators, and the errors common to all calls.
    pub async fn export_keys(&self) -> Result<SharedFilesResponse, ClientError> {
        let call = |channel| async move { ClusterKeysClient::new(channel).export(ExportKeysRequest {}).await };
        self.call(Operation::new("export", "the cluster's keys"), Retry::Always, call).await
    }
}
