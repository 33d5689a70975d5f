//! The `ClusterKeys` gRPC service: rotates the key that encrypts Secrets, and exports the cluster's keys for a backup.

use std::sync::Arc;

use minipod_apiserver_members::cluster_keys::KeyManager;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    ExportKeysRequest, RotateKeyRequest, RotateKeyResponse, SharedFilesResponse, cluster_keys_server::ClusterKeys,
};
use tonic::{Request, Response, Status};

/// The `ClusterKeys` gRPC service.
pub struct ClusterKeysApi(pub Arc<KeyManager>);

grpc_service! {
    impl ClusterKeys for ClusterKeysApi {
        fn rotate(RotateKeyRequest) -> RotateKeyResponse;
        fn export(ExportKeysRequest) -> SharedFilesResponse;
    }
}

impl ClusterKeysApi {
    async fn rotate(&self, request: Request<RotateKeyRequest>) -> Result<Response<RotateKeyResponse>, Status> {
        Ok(Response::new(self.0.rotate(request.into_inner().discard_lost).await?))
    }

    async fn export(&self, _: Request<ExportKeysRequest>) -> Result<Response<SharedFilesResponse>, Status> {
        Ok(Response::new(self.0.export()?))
    }
}
