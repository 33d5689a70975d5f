//! The fake API server's `KeptLogs` service, which serves the retained logs of deleted pods (`RetainedPod`).

use futures_util::{stream, stream::BoxStream};
use minipod_component_base::grpc_service;
use minipod_proto::v1::kept_logs_server::KeptLogs;
use minipod_proto::v1::{FindRetainedPodsRequest, RetainedPodList, RetainedPodLogsRequest, LogChunk};
use tonic::{Request, Response, Status};

use super::{Fake, RpcResult, Shared};

type LogsStream = BoxStream<'static, Result<LogChunk, Status>>;

/// A separate type, because `PodAccess` also has a `logs` method.
#[derive(Debug)]
pub(super) struct FakeRetainedLogs(pub(super) Shared);

grpc_service! {
    impl KeptLogs for FakeRetainedLogs {
        type LogsStream;
        fn find(FindRetainedPodsRequest) -> RetainedPodList;
        fn logs(RetainedPodLogsRequest) -> LogsStream;
    }
}

impl FakeRetainedLogs {
    async fn find(&self, request: Request<FindRetainedPodsRequest>) -> RpcResult<RetainedPodList> {
        let request = request.into_inner();
        let mut list = self.0.call("find_gone_pods")?.gone_pods.clone();
        list.pods.retain(|pod| pod.namespace == request.namespace && request.selects(pod));
        list.shorten();
        Ok(Response::new(list))
    }

    async fn logs(&self, request: Request<RetainedPodLogsRequest>) -> RpcResult<LogsStream> {
        let RetainedPodLogsRequest { logs, uid, .. } = request.into_inner();
        let request = logs.unwrap_or_default();
        let mut state = self.0.call("gone_pod_logs")?;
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
