//! The `Routing` gRPC service, which tells an agent when no node sends new connections to its deleted pod any more.

use std::time::Duration;

use minipod_apiserver_tunnels::routing::RoutingBarrier;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{AwaitRoutingRequest, AwaitRoutingResponse, routing_server::Routing};
use tonic::{Request, Response, Status};

/// No pod waits longer for its stop signal.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The `Routing` gRPC service.
pub struct RoutingApi(pub RoutingBarrier);

grpc_service! {
    impl Routing for RoutingApi {
        fn await_loaded(AwaitRoutingRequest) -> AwaitRoutingResponse;
    }
}

impl RoutingApi {
    async fn await_loaded(&self, _: Request<AwaitRoutingRequest>) -> Result<Response<AwaitRoutingResponse>, Status> {
        match tokio::time::timeout(TIMEOUT, self.0.wait()).await {
            Ok(response) => Ok(Response::new(response)),
            Err(_) => Err(Status::deadline_exceeded("some ready nodes have not loaded the newest endpoints")),
        }
    }
}
