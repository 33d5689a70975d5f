//! Calls for `minictl upgrade`: the releases on each machine, and the cluster's level. Every call can fail with a
//! [`ClientError`].

use std::time::Duration;

use minipod_proto::v1::cluster_levels_client::ClusterLevelsClient;
use minipod_proto::v1::machine_request::{Action, Daemon};
use minipod_proto::v1::upgrades_client::UpgradesClient;
use minipod_proto::v1::{
    ClusterLevel, GetClusterLevelRequest, ListUpgradeServersRequest, MachineRequest, MachineStatus,
    RaiseClusterLevelRequest,
};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

/// The API server waits up to 15 s for another daemon's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);
/// It waits up to 300 s for the other actions.
const ACTION_TIMEOUT: Duration = Duration::from_secs(330);

impl Client {
    /// The addresses of the API servers, as [`Daemon::Server`] takes them.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn upgrade_servers(&self) -> Result<Vec<String>, ClientError> {
        let call =
            |channel| async move { UpgradesClient::new(channel).list_servers(ListUpgradeServersRequest {}).await };
        let response = self.call(Operation::new("list", "the API servers"), Retry::Always, call).await;
        Ok(response?.addresses)
    }

    /// Performs an action on a daemon's machine, and returns the machine's status afterwards.
    ///
    /// # Errors
    /// `Refused` when the daemon does not respond or its machine refuses, and the errors common to all calls.
    pub async fn call_machine(&self, daemon: &Daemon, action: Action) -> Result<MachineStatus, ClientError> {
        let object = match daemon {
            Daemon::Node(node) => format!("node {node}"),
            Daemon::Server(address) => format!("API server {address}"),
        };
        let (verb, timeout) = match action {
            Action::Status(_) => ("read the releases of", STATUS_TIMEOUT),
            Action::Verify(_) => ("verify the release on", ACTION_TIMEOUT),
            Action::Chunk(_) => ("send the release to", ACTION_TIMEOUT),
            Action::Switch(_) => ("switch the release of", ACTION_TIMEOUT),
            Action::Keys(_) => ("give the release keys to", STATUS_TIMEOUT),
            Action::Prune(_) => ("remove the earlier releases of", ACTION_TIMEOUT),
        };

        let request = MachineRequest { daemon: Some(daemon.clone()), action: Some(action) };
        let call = |channel| async { UpgradesClient::new(channel).call(request.clone()).await };
        self.call_for(timeout, Operation::new(verb, object), Retry::Always, call).await
    }

    /// The cluster's level, which decides which stored formats are in use.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn cluster_level(&self) -> Result<ClusterLevel, ClientError> {
        let call = |channel| async move { ClusterLevelsClient::new(channel).get(GetClusterLevelRequest {}).await };
        self.call(Operation::new("read", "the cluster's level"), Retry::Always, call).await
    }

    /// Raises the cluster's level. Releases below that level no longer work afterwards.
    ///
    /// # Errors
    /// `Refused` when a daemon does not support the level, and the errors common to all calls.
    pub async fn raise_cluster_level(&self, request: RaiseClusterLevelRequest) -> Result<ClusterLevel, ClientError> {
        let call = |channel| async move { ClusterLevelsClient::new(channel).raise(request).await };
        self.call(Operation::new("raise", "the cluster's level"), Retry::Always, call).await
    }
}
