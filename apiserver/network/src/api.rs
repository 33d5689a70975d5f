//! The `Network` gRPC service. It reads and sets the stage of WireGuard encryption between the nodes, and lists the
//! [open ports](crate::open_ports).

use std::sync::Arc;

use minipod_apiserver_auth::Caller;
use minipod_apiserver_nodes::encryption_stage;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    ClusterEncryption, EncryptionStage, GetEncryptionStageRequest, ListOpenPortsRequest, OpenPortList,
    SetEncryptionStageRequest, network_server::Network,
};
use tonic::{Request, Response, Status};

use crate::open_ports::OpenPorts;

/// The `Network` gRPC service.
pub struct NetworkApi {
    pub registry: Arc<Registry>,
    pub open_ports: OpenPorts,
}

grpc_service! {
    impl Network for NetworkApi {
        fn get_encryption_stage(GetEncryptionStageRequest) -> ClusterEncryption;
        fn set_encryption_stage(SetEncryptionStageRequest) -> ClusterEncryption;
        fn list_open_ports(ListOpenPortsRequest) -> OpenPortList;
    }
}

impl NetworkApi {
    async fn get_encryption_stage(
        &self,
        _: Request<GetEncryptionStageRequest>,
    ) -> Result<Response<ClusterEncryption>, Status> {
        let stage = encryption_stage::read(&self.registry.storage).await?.stage;
        Ok(Response::new(ClusterEncryption { stage: stage.into() }))
    }

    async fn set_encryption_stage(
        &self,
        request: Request<SetEncryptionStageRequest>,
    ) -> Result<Response<ClusterEncryption>, Status> {
        let request = request.into_inner();
        if request.stage() == EncryptionStage::Unspecified {
            let problem = format!("found {}: want 1 (Off), 2 (Prepared), 3 (Sending) or 4 (On)", request.stage);
            return Err(ApiError::invalid_field("stage", problem).into());
        }
        encryption_stage::set(&self.registry, request).await?;
        Ok(Response::new(ClusterEncryption { stage: request.stage }))
    }

    async fn list_open_ports(&self, request: Request<ListOpenPortsRequest>) -> Result<Response<OpenPortList>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.open_ports.list(&user, request.into_inner()).await?))
    }
}
