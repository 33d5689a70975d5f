//! The methods of the fake API server's `PodAccess` service that serve the retained logs of deleted pods.

use futures_util::{stream, stream::BoxStream};
use minipod_proto::v1::{FindRetainedPodsRequest, LogChunk, RetainedPodList, RetainedPodLogsRequest};
use tonic::{Request, Response, Status};

use super::{Fake, RpcResult, Shared};

pub(super) type DeletedPodLogsStream = BoxStream<'static, Result<LogChunk, Status>>;

impl Shared {
    pub(super) async fn find_deleted_pods(
        &self,
        request: Request<FindRetainedPodsRequest>,
    ) -> RpcResult<RetainedPodList> {
        let request = request.into_inner();
        let mut list = self.call("find_gone_pods")?.gone_pods.clone();
        list.pods.retain(|pod| pod.namespace == request.namespace && request.selects(pod));
        list.shorten();
        Ok(Response::new(list))
    }

    pub(super) async fn deleted_pod_logs(
        &self,
        request: Request<RetainedPodLogsRequest>,
    ) -> RpcResult<DeletedPodLogsStream> {
        let RetainedPodLogsRequest { logs, uid, .. } = request.into_inner();
        let request = logs.unwrap_or_default();
        let mut state = self.call("gone_pod_logs")?;
        let key = format!("{}/{uid}/{}", request.namespace, request.container);
        state.log_requests.push(request);
        let data = state.logs.get(&key).cloned().ok_or_else(|| Status::not_found(format!("no kept log of {key}")))?;
        Ok(Response::new(Box::pin(stream::iter([Ok(LogChunk { data, missed_lines: 0 })]))))
    }
}

impl Fake {
    /// Sets the deleted pods of all namespaces. [`Fake::log`] sets their logs, by `namespace/uid/container`.
    pub fn gone_pods(&self, list: RetainedPodList) {
        self.shared.lock().gone_pods = list;
    }
}
