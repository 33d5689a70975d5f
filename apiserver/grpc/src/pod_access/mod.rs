//! The `PodAccess` gRPC service: what users do with a pod's containers.
//!
//! | implemented by | calls |
//! |---|---|
//! | [`PodStreams`] | logs, exec, attach, copy and port-forward |
//! | [`DeletedPodLogs`] | the retained logs of deleted pods |
//! | `restart`, `restart_refusal` | restarts one container |
//! | `wake` | wakes a sleeping workload |

mod restart;
mod restart_refusal;
mod wake;

use std::sync::Arc;

use minipod_apiserver_auth::Caller;
use minipod_apiserver_nodes::{
    deleted_pods::DeletedPodLogs,
    pod_streams::{Detach, Outputs, PodStreams},
};
use minipod_apiserver_runtime::{Runtime, grpc::first_message};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    CopyFrame, ExecFrame, FindRetainedPodsRequest, LogChunk, LogsRequest, Object, PortFrame, RestartContainerRequest,
    RestartContainerResponse, RetainedPodList, RetainedPodLogsRequest, WakeWorkloadRequest, copy_frame, exec_frame,
    pod_access_server, port_frame,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The `PodAccess` gRPC service.
pub struct PodAccessApi {
    registry: Arc<Registry>,
    tunnels: Arc<Tunnels>,
    streams: PodStreams,
    deleted_pods: DeletedPodLogs,
}

type LogsStream = ReceiverStream<Result<LogChunk, Status>>;
type DeletedPodLogsStream = LogsStream;
type ExecStream = ReceiverStream<Result<ExecFrame, Status>>;
type AttachStream = ReceiverStream<Result<ExecFrame, Status>>;
type CopyStream = ReceiverStream<Result<CopyFrame, Status>>;
type PortForwardStream = ReceiverStream<Result<PortFrame, Status>>;

grpc_service! {
    impl pod_access_server::PodAccess for PodAccessApi {
        type LogsStream;
        type DeletedPodLogsStream;
        type ExecStream;
        type AttachStream;
        type CopyStream;
        type PortForwardStream;
        fn logs(LogsRequest) -> LogsStream;
        fn exec(Streaming<ExecFrame>) -> ExecStream;
        fn attach(Streaming<ExecFrame>) -> AttachStream;
        fn copy(Streaming<CopyFrame>) -> CopyStream;
        fn port_forward(Streaming<PortFrame>) -> PortForwardStream;
        fn find_deleted_pods(FindRetainedPodsRequest) -> RetainedPodList;
        fn deleted_pod_logs(RetainedPodLogsRequest) -> DeletedPodLogsStream;
        fn restart_container(RestartContainerRequest) -> RestartContainerResponse;
        fn wake(WakeWorkloadRequest) -> Object;
    }
}

impl PodAccessApi {
    /// Creates the service.
    #[must_use]
    pub fn new(runtime: &Runtime) -> PodAccessApi {
        let Runtime { chain, registry, tunnels, .. } = runtime;
        PodAccessApi {
            registry: Arc::clone(registry),
            tunnels: Arc::clone(tunnels),
            streams: PodStreams::new(Arc::clone(chain), Arc::clone(tunnels)),
            deleted_pods: DeletedPodLogs { registry: Arc::clone(registry), tunnels: Arc::clone(tunnels) },
        }
    }

    async fn logs(&self, request: Request<LogsRequest>) -> Result<Response<LogsStream>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.streams.open_logs(&user, request.into_inner()).await?))
    }

    async fn exec(&self, request: Request<Streaming<ExecFrame>>) -> Result<Response<ExecStream>, Status> {
        let user = Caller::of(&request).user;
        let mut inbound = request.into_inner();
        let Some(exec_frame::Frame::Start(start)) = first_message(&mut inbound).await.frame else {
            return Err(ApiError::invalid_field("frame", "an exec begins with start").into());
        };
        let outputs = Outputs::all(start.tty);
        Ok(Response::new(self.streams.open_exec(&user, start, outputs, inbound).await?))
    }

    async fn attach(&self, request: Request<Streaming<ExecFrame>>) -> Result<Response<AttachStream>, Status> {
        let user = Caller::of(&request).user;
        let mut inbound = request.into_inner();
        let Some(exec_frame::Frame::Attach(start)) = first_message(&mut inbound).await.frame else {
            return Err(ApiError::invalid_field("frame", "an attach begins with attach").into());
        };
        let outputs = Outputs::all(start.size.is_some());
        Ok(Response::new(self.streams.open_attach(&user, start, outputs, Detach::Never, inbound).await?))
    }

    async fn copy(&self, request: Request<Streaming<CopyFrame>>) -> Result<Response<CopyStream>, Status> {
        let user = Caller::of(&request).user;
        let mut inbound = request.into_inner();
        let Some(copy_frame::Frame::Start(start)) = first_message(&mut inbound).await.frame else {
            return Err(ApiError::invalid_field("frame", "a copy begins with start").into());
        };
        Ok(Response::new(self.streams.open_copy(&user, start, inbound).await?))
    }

    async fn port_forward(
        &self,
        request: Request<Streaming<PortFrame>>,
    ) -> Result<Response<PortForwardStream>, Status> {
        let user = Caller::of(&request).user;
        let mut inbound = request.into_inner();
        let Some(port_frame::Frame::Start(start)) = first_message(&mut inbound).await.frame else {
            return Err(ApiError::invalid_field("frame", "a connection begins with start").into());
        };
        Ok(Response::new(self.streams.open_port(&user, start, inbound).await?))
    }

    async fn find_deleted_pods(
        &self,
        request: Request<FindRetainedPodsRequest>,
    ) -> Result<Response<RetainedPodList>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.deleted_pods.find(&user, request.into_inner()).await?))
    }

    async fn deleted_pod_logs(
        &self,
        request: Request<RetainedPodLogsRequest>,
    ) -> Result<Response<DeletedPodLogsStream>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.deleted_pods.open_logs(&user, request.into_inner()).await?))
    }
}
