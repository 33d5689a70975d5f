//! The `Usage` gRPC service: asks the nodes for their current CPU and memory usage, for `minictl top`.

use std::sync::Arc;

use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{UsageReport, UsageRequest, usage_server::Usage};
use tonic::{Request, Response, Status};

/// The `Usage` gRPC service.
pub struct UsageApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

grpc_service! {
    impl Usage for UsageApi {
        fn nodes(UsageRequest) -> UsageReport;
        fn pods(UsageRequest) -> UsageReport;
    }
}

impl UsageApi {
    async fn nodes(&self, request: Request<UsageRequest>) -> Result<Response<UsageReport>, Status> {
        Ok(Response::new(self.tunnels.usage_of_nodes(&self.registry.storage, request.get_ref()).await?))
    }

    async fn pods(&self, request: Request<UsageRequest>) -> Result<Response<UsageReport>, Status> {
        Ok(Response::new(self.tunnels.usage_of_pods(&self.registry.storage, request.get_ref()).await?))
    }
}
