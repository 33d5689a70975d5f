//! The `Versions` gRPC service: the version of this API server.

use minipod_component_base::grpc_service;
use minipod_proto::v1::{ServerVersion, VersionRequest, versions_server::Versions};
use tonic::{Request, Response, Status};

/// The `Versions` gRPC service.
pub struct VersionsApi;

grpc_service! {
    impl Versions for VersionsApi {
        fn get(VersionRequest) -> ServerVersion;
    }
}

impl VersionsApi {
    async fn get(&self, _: Request<VersionRequest>) -> Result<Response<ServerVersion>, Status> {
        Ok(Response::new(ServerVersion { version: minipod_component_base::version::full().to_owned() }))
    }
}
