//! The `Encryption` gRPC service: reads and sets the rollout stage of WireGuard encryption between nodes.

use std::sync::Arc;

use minipod_apiserver_nodes::encryption_stage;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    ClusterEncryption, EncryptionStage, GetEncryptionStageRequest, SetEncryptionStageRequest,
    encryption_server::Encryption,
};
use tonic::{Request, Response, Status};

/// The `Encryption` gRPC service.
pub struct EncryptionApi(pub Arc<Registry>);

grpc_service! {
    impl Encryption for EncryptionApi {
        fn get_stage(GetEncryptionStageRequest) -> ClusterEncryption;
        fn set_stage(SetEncryptionStageRequest) -> ClusterEncryption;
    }
}

impl EncryptionApi {
    async fn get_stage(&self, _: Request<GetEncryptionStageRequest>) -> Result<Response<ClusterEncryption>, Status> {
        Ok(Response::new(ClusterEncryption { stage: encryption_stage::read(&self.0.storage).await?.stage.into() }))
    }

    async fn set_stage(
        &self,
        request: Request<SetEncryptionStageRequest>,
    ) -> Result<Response<ClusterEncryption>, Status> {
        let request = request.into_inner();
        if request.stage() == EncryptionStage::Unspecified {
            let problem = format!("found {}: want 1 (Off), 2 (Prepared), 3 (Sending) or 4 (On)", request.stage);
            return Err(ApiError::invalid_field("stage", problem).into());
        }
        encryption_stage::set(&self.0, request).await?;
        Ok(Response::new(ClusterEncryption { stage: request.stage }))
    }
}
