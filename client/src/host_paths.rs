//! The client call that finds a path of this machine among the nodes.

use minipod_proto::v1::volumes_client::VolumesClient;
use minipod_proto::v1::{HostPathLocation, LocateHostPathRequest};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Says whether the caller may mount a path in a namespace, and on which nodes it is the caller's own file.
    ///
    /// # Errors
    /// The errors common to all calls. A missing permission is no error.
    pub async fn locate_host_path(&self, request: LocateHostPathRequest) -> Result<HostPathLocation, ClientError> {
        let operation = Operation::new("look among the nodes for", format!("the path {}", request.path));
        let call = |channel| async { VolumesClient::new(channel).locate_host_path(request.clone()).await };
        self.call(operation, Retry::Always, call).await
    }
}
