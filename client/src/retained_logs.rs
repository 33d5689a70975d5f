//! Client calls for the logs that nodes retain for deleted pods (`RetainedPod`).
//!
//! Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use minipod_proto::v1::pod_access_client::PodAccessClient;
use minipod_proto::v1::{FindRetainedPodsRequest, LogsRequest, RetainedPod, RetainedPodList, RetainedPodLogsRequest};

use crate::access::Logs;
use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;

impl Client {
    /// Queries all nodes for the deleted pods whose logs they keep. An unreachable node delays the response by a few
    /// seconds.
    ///
    /// # Errors
    /// `NotFound` for the namespace, `Invalid`, and the errors common to all calls.
    pub async fn find_gone_pods(&self, request: FindRetainedPodsRequest) -> Result<RetainedPodList, ClientError> {
        let operation = Operation::new("find", format!("the deleted pods of namespace {}", request.namespace));
        let call = |channel| async { PodAccessClient::new(channel).find_deleted_pods(request.clone()).await };
        self.call(operation, Retry::Always, call).await
    }

    /// Reads a retained log of a pod that [`Client::find_gone_pods`] has returned. `options` selects the container, the
    /// run and the lines. Its namespace, its pod and `follow` have no effect.
    ///
    /// # Errors
    /// The errors common to all calls. The first [`Logs::next`] returns `NotFound` if the node no longer keeps the log.
    pub async fn gone_pod_logs(&self, pod: &RetainedPod, options: LogsRequest) -> Result<Logs, ClientError> {
        let operation = Operation::new("read the kept logs of", format!("Pod {}/{}", pod.namespace, pod.name));
        let logs = LogsRequest { namespace: pod.namespace.clone(), pod: pod.name.clone(), ..options };
        let request = RetainedPodLogsRequest { logs: Some(logs), uid: pod.uid.clone(), node: pod.node.clone() };
        let call = |channel| async { PodAccessClient::new(channel).deleted_pod_logs(request.clone()).await };
        let stream = self.call(operation.clone(), Retry::Always, call).await?;
        Ok(Logs::new(ResponseStream { stream, operation }))
    }
}
