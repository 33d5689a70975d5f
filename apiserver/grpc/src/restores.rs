//! The `Restores` gRPC service: reopens a cluster that a restore of its datastore has closed.

use std::sync::Arc;

use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{ReopenClusterRequest, ReopenClusterResponse, restores_server::Restores};
use tonic::{Request, Response, Status};

/// The `Restores` gRPC service.
pub struct RestoresApi(pub Arc<Registry>);

grpc_service! {
    impl Restores for RestoresApi {
        fn reopen(ReopenClusterRequest) -> ReopenClusterResponse;
    }
}

impl RestoresApi {
    async fn reopen(&self, _: Request<ReopenClusterRequest>) -> Result<Response<ReopenClusterResponse>, Status> {
        let was_closed = self.0.storage.reopen_cluster().await.map_err(ApiError::from)?;
        self.0.catch_up().await?;

        Ok(Response::new(ReopenClusterResponse { was_closed }))
    }
}
