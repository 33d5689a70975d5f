//! Calls to the scrubbers, which reread and repair the files of each agent and API server. Every call can fail with a
//! [`ClientError`].

use std::time::Duration;

use minipod_proto::v1::inspections_client::InspectionsClient;
use minipod_proto::v1::scrub_request::{Action, Daemon};
use minipod_proto::v1::{ListScrubServersRequest, ScrubRequest, ScrubStatus};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

/// The API server waits up to 15 s for another daemon.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// The addresses of the API servers, as [`Daemon::Server`] takes them.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn scrub_servers(&self) -> Result<Vec<String>, ClientError> {
        let call = |channel| async move {
            InspectionsClient::new(channel).list_scrub_servers(ListScrubServersRequest {}).await
        };
        Ok(self.call(Operation::new("list", "the API servers"), Retry::Always, call).await?.addresses)
    }

    /// Sends a request to a daemon's scrubber, and returns its status without waiting for a pass.
    ///
    /// # Errors
    /// `Refused` when the daemon does not respond, and the errors common to all calls.
    pub async fn scrub(&self, daemon: &Daemon, action: Action) -> Result<ScrubStatus, ClientError> {
        let object = match daemon {
            Daemon::Node(node) => format!("node {node}"),
            Daemon::Server(address) => format!("API server {address}"),
        };

        let request = ScrubRequest { action: action.into(), daemon: Some(daemon.clone()) };
        let call = |channel| async { InspectionsClient::new(channel).scrub(request.clone()).await };
        self.call_for(TIMEOUT, Operation::new("scrub", object), Retry::Always, call).await
    }
}
