//! Client calls for single containers of running pods.

use minipod_proto::Kind;
use minipod_proto::v1::RestartContainerRequest;
use minipod_proto::v1::containers_client::ContainersClient;

use crate::calls::subject;
use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Restarts one container of a pod. Returns once its node has accepted the request. Set the request's container id:
    /// without it, a call that is repeated after a lost response may restart the container twice.
    ///
    /// # Errors
    /// `NotFound`, `Refused`, `Unsupported` from an older API server, and the errors common to all calls.
    pub async fn restart_container(&self, request: RestartContainerRequest) -> Result<(), ClientError> {
        let operation = Operation::new("restart a container of", subject(Kind::Pod, &request.namespace, &request.pod));
        let call = |channel| async { ContainersClient::new(channel).restart(request.clone()).await };
        self.call(operation, Retry::Always, call).await.map(drop)
    }
}
