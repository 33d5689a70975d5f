//! Client calls for single containers of running pods.

use minipod_proto::Kind;
use minipod_proto::v1::RestartContainerRequest;
use minipod_proto::v1::pod_access_client::PodAccessClient;

use crate::calls::subject;
use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Restarts one container of a pod. Returns once its node has accepted the request. Set the request's container id:
    /// without it, a call that is repeated after a lost response may restart the container twice.
    ///
    /// # Errors
    /// `NotFound`, `Refused`, and the errors common to all calls.
    pub async fn restart_container(&self, request: RestartContainerRequest) -> Result<(), ClientError> {
        let operation = Operation::new("restart a container of", subject(Kind::Pod, &request.namespace, &request.pod));
        let call = |channel| async { PodAccessClient::new(channel).restart_container(request.clone()).await };
        self.call(operation, Retry::Always, call).await.map(drop)
    }
}
