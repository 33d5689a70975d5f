//! The `KeptLogs` gRPC service: the retained logs of deleted pods (*gone pods* in the API). [`DeletedPodLogs`]
//! implements the calls.

use minipod_apiserver_auth::Caller;
use minipod_apiserver_nodes::deleted_pods::DeletedPodLogs;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{FindRetainedPodsRequest, RetainedPodList, RetainedPodLogsRequest, LogChunk, kept_logs_server::KeptLogs};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// The `KeptLogs` gRPC service.
pub struct RetainedLogsApi(pub DeletedPodLogs);

type LogsStream = ReceiverStream<Result<LogChunk, Status>>;

grpc_service! {
    impl KeptLogs for RetainedLogsApi {
        type LogsStream;
        fn find(FindRetainedPodsRequest) -> RetainedPodList;
        fn logs(RetainedPodLogsRequest) -> LogsStream;
    }
}

impl RetainedLogsApi {
    async fn find(&self, request: Request<FindRetainedPodsRequest>) -> Result<Response<RetainedPodList>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.0.find(&user, request.into_inner()).await?))
    }

    async fn logs(&self, request: Request<RetainedPodLogsRequest>) -> Result<Response<LogsStream>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.0.open_logs(&user, request.into_inner()).await?))
    }
}
