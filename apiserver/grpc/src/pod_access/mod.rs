//! The `PodAccess` gRPC service: logs, exec, attach, copy and port-forward. [`PodStreams`] implements them.

use minipod_apiserver_auth::Caller;
use minipod_apiserver_nodes::pod_streams::{Detach, Outputs, PodStreams};
use minipod_apiserver_storage::error::ApiError;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    CopyFrame, ExecFrame, LogChunk, LogsRequest, PortFrame, copy_frame, exec_frame, pod_access_server, port_frame,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::decode::first_message;

/// The `PodAccess` gRPC service.
pub struct PodAccessApi(pub PodStreams);

type LogsStream = ReceiverStream<Result<LogChunk, Status>>;
type ExecStream = ReceiverStream<Result<ExecFrame, Status>>;
type AttachStream = ReceiverStream<Result<ExecFrame, Status>>;
type CopyStream = ReceiverStream<Result<CopyFrame, Status>>;
type PortForwardStream = ReceiverStream<Result<PortFrame, Status>>;

grpc_service! {
    impl pod_access_server::PodAccess for PodAccessApi {
        type LogsStream;
        type ExecStream;
        type AttachStream;
        type CopyStream;
        type PortForwardStream;
        fn logs(LogsRequest) -> LogsStream;
        fn exec(Streaming<ExecFrame>) -> ExecStream;
        fn attach(Streaming<ExecFrame>) -> AttachStream;
        fn copy(Streaming<CopyFrame>) -> CopyStream;
        fn port_forward(Streaming<PortFrame>) -> PortForwardStream;
    }
}

impl PodAccessApi {
    async fn logs(&self, request: Request<LogsRequest>) -> Result<Response<LogsStream>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.0.open_logs(&user, request.into_inner()).await?))
    }

    async fn exec(&self, request: Request<Streaming<ExecFrame>>) -> Result<Response<ExecStream>, Status> {
        let user = Caller::of(&request).user;
        let mut inbound = request.into_inner();
        let Some(exec_frame::Frame::Start(start)) = first_message(&mut inbound).await.frame else {
            return Err(ApiError::invalid_field("frame", "an exec begins with start").into());
        };
        let outputs = Outputs::all(start.tty);
        Ok(Response::new(self.0.open_exec(&user, start, outputs, inbound).await?))
    }

    async fn attach(&self, request: Request<Streaming<ExecFrame>>) -> Result<Response<AttachStream>, Status> {
        let user = Caller::of(&request).user;
        let mut inbound = request.into_inner();
        let Some(exec_frame::Frame::Attach(start)) = first_message(&mut inbound).await.frame else {
            return Err(ApiError::invalid_field("frame", "an attach begins with attach").into());
        };
        let outputs = Outputs::all(start.size.is_some());
        Ok(Response::new(self.0.open_attach(&user, start, outputs, Detach::Never, inbound).await?))
    }

    async fn copy(&self, request: Request<Streaming<CopyFrame>>) -> Result<Response<CopyStream>, Status> {
        let user = Caller::of(&request).user;
        let mut inbound = request.into_inner();
        let Some(copy_frame::Frame::Start(start)) = first_message(&mut inbound).await.frame else {
            return Err(ApiError::invalid_field("frame", "a copy begins with start").into());
        };
        Ok(Response::new(self.0.open_copy(&user, start, inbound).await?))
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
        Ok(Response::new(self.0.open_port(&user, start, inbound).await?))
    }
}
