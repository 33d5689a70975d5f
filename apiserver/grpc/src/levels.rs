//! The `ClusterLevels` gRPC service: reads and raises the cluster's level, which decides the stored formats in use.

use std::{collections::BTreeSet, sync::Arc};

use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::level::raise;
use minipod_apiserver_problem_rules::data::AccessChange;
use minipod_apiserver_storage::{
    error::ApiError,
    level::{self, FIRST_LEVEL},
};
use minipod_apiserver_tunnels::sessions::Identity;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::{grpc_service, hash::fnv1a};
use minipod_proto::publishing::CLOSED_LEVEL;
use minipod_proto::v1::{
    ClusterLevel, GetClusterLevelRequest, RaiseClusterLevelRequest, cluster_levels_server::ClusterLevels,
};
use tonic::{Request, Response, Status};

/// The most changes in an error message, which travels in a header. `minictl problems` has all.
const MAX_LISTED: usize = 12;

/// The `ClusterLevels` gRPC service.
pub struct ClusterLevelsApi {
    /// The datastore and its cache.
    pub registry: Arc<Registry>,
    /// This server.
    pub own: Identity,
    /// The datastore's members.
    pub members: Members,
    /// Finds how the level that closes the cluster by default changes who reaches it.
    pub changes_of_finish: fn(&Registry) -> BTreeSet<AccessChange>,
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

        self.registry.catch_up().await?;
        if request.level >= CLOSED_LEVEL {
            let registry = Arc::clone(&self.registry);
            let changes_of_finish = self.changes_of_finish;
            let changes = tokio::task::spawn_blocking(move || changes_of_finish(&registry)).await;
            require_acknowledgement(
                &changes.map_err(|error| Status::internal(error.to_string()))?,
                request.acknowledged,
            )?;
        }

        // The members of an etcd are not API servers, and store any format.
        let members = if self.members.is_embedded() { self.members.report().await? } else { Vec::new() };
        Ok(self.response(raise(&self.registry, &self.own, &members, request).await?))
    }

    fn response(&self, level: i32) -> Response<ClusterLevel> {
        Response::new(ClusterLevel { level, supported: Some(level::to_api(self.own.levels)) })
    }
}

/// Fails unless `acknowledged` is the digest of exactly these changes, or there are none.
fn require_acknowledgement(changes: &BTreeSet<AccessChange>, acknowledged: u32) -> Result<(), ApiError> {
    let hash = fnv1a(changes.iter().flat_map(|change| change.description.bytes()));
    // 0 stands for no acknowledgement.
    let digest = u32::try_from(hash >> 32).unwrap_or_default() | 1;
    if changes.is_empty() || acknowledged == digest {
        return Ok(());
    }

    let listed = Vec::from_iter(changes.iter().take(MAX_LISTED).map(|change| change.description.as_str())).join("; ");
    Err(ApiError::Precondition(format!(
        "finishing changes who reaches the cluster: {listed}. `minictl problems -A` lists all {} changes, each with the \
         command that keeps its clients. Then run, with the new release's minictl: minictl upgrade finish \
         --acknowledge={digest}",
        changes.len()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_holds_only_for_the_list_that_was_shown() {
        let list = |texts: &[&str]| {
            let change = |text: &&str| AccessChange { description: (*text).to_owned(), ..AccessChange::default() };
            texts.iter().map(change).collect()
        };
        require_acknowledgement(&list(&[]), 0).expect("nothing changes");

        let refusal = require_acknowledgement(&list(&["port 80"]), 0).expect_err("not acknowledged").to_string();
        assert!(refusal.contains("port 80"), "{refusal}");
        let digest = refusal.rsplit('=').next().and_then(|number| number.parse().ok()).expect("a digest");

        require_acknowledgement(&list(&["port 80"]), digest).expect("acknowledged");
        require_acknowledgement(&list(&["port 80", "port 81"]), digest).expect_err("the list has grown");
    }
}
