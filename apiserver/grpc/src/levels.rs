//! The `ClusterLevels` gRPC service: reads and raises the cluster's level, which decides the stored formats in use.

use std::sync::Arc;

use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::level::raise;
use minipod_apiserver_storage::{
    error::ApiError,
    level::{self, FIRST_LEVEL},
};
use minipod_apiserver_tunnels::sessions::Identity;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    ClusterLevel, GetClusterLevelRequest, RaiseClusterLevelRequest, cluster_levels_server::ClusterLevels,
};
use tonic::{Request, Response, Status};

/// The `ClusterLevels` gRPC service.
pub struct ClusterLevelsApi {
    /// The datastore and its cache.
    pub registry: Arc<Registry>,
    /// This server.
    pub own: Identity,
    /// The datastore's members.
    pub members: Members,
}

grpc_service! {
    impl ClusterLevels for ClusterLevelsApi {
        fn get(GetClusterLevelRequest) -> ClusterLevel;
        fn raise(RaiseClusterLevelRequest) -> ClusterLevel;
    }
}

impl ClusterLevelsApi {
    async fn get(&self, _: Request<GetClusterLevelRequest>) -> Result<Response<ClusterLevel>, Status> {
        // A new cluster has its level only once the cache has started.
        self.registry.catch_up().await?;
        Ok(self.response(self.registry.cache.level().level))
    }

    async fn raise(&self, request: Request<RaiseClusterLevelRequest>) -> Result<Response<ClusterLevel>, Status> {
        let request = request.into_inner();
        if request.level < FIRST_LEVEL {
            let problem = format!("found {}: want a level, such as {}", request.level, self.own.levels.highest);
            return Err(ApiError::invalid_field("level", problem).into());
        }

        // The members of an etcd are not API servers, and store any format.
        let members = if self.members.is_embedded() { self.members.report().await? } else { Vec::new() };
        Ok(self.response(raise(&self.registry, &self.own, &members, request).await?))
    }

    fn response(&self, level: i32) -> Response<ClusterLevel> {
        Response::new(ClusterLevel { level, supported: Some(level::to_api(self.own.levels)) })
    }
}
