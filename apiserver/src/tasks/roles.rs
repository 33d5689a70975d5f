//! Keeps the authorizer (`AccessControl`) up to date with RBAC changes. Also writes the default roles and the rules of
//! aggregated ClusterRoles.

use std::sync::Arc;

use futures_util::future::join_all;
use minipod_apiserver_auth::roles::{KINDS, cluster_objects, objects};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_identity::rbac::{ClusterObjects, ClusterRole, aggregate, applicable_defaults, reconcile};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use serde::Serialize;
use tokio::sync::OnceCell;

/// Reads and writes in separate tasks, so that authorization works even while the datastore rejects writes.
pub(crate) struct RoleController {
    pub chain: Arc<WriteChain>,
    /// Set when this server has written the default roles. It does so only once.
    pub has_defaults: OnceCell<()>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum RoleTask {
    Read,
    Write,
}

impl Controller for RoleController {
    type Key = RoleTask;

    const NAME: &'static str = "roles";
    const WARNING: Option<&'static str> = Some("the default roles or the aggregated roles are not written yet");

    fn watches(kind: Kind) -> bool {
        KINDS.contains(&kind)
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<RoleTask>) {
        listed.clear();
        queue.extend([RoleTask::Read, RoleTask::Write]);
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<RoleTask>) {
        queue.push(RoleTask::Read);
        queue.extend((change.kind == Kind::ClusterRole).then_some(RoleTask::Write));
    }

    async fn reconcile(&self, task: &RoleTask, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        match task {
            RoleTask::Read => self.chain.access.roles.refresh(),
            RoleTask::Write => {
                self.has_defaults.get_or_try_init(|| write_defaults(&self.chain)).await?;
                write_aggregated(&self.chain).await?;
            }
        }
        Ok(TaskOutcome::DONE)
    }
}

/// Creates the missing default roles and bindings, extends the existing ones, and waits until the cache has them.
async fn write_defaults(chain: &WriteChain) -> Result<(), ApiError> {
    // The cache's first list may be of an old revision.
    chain.registry.catch_up().await?;
    let existing = objects(&chain.registry.cache);
    let (due, withheld) = applicable_defaults(&existing);
    let changes = reconcile(&existing.cluster, &due);

    // The registry batches concurrent writes into one transaction.
    let create = |object| chain.create_if_missing(object);
    join_all(to_objects(&changes.create).into_iter().map(create)).await.into_iter().collect::<Result<(), _>>()?;
    let update = |object| chain.update_as_server(object);
    join_all(to_objects(&changes.update).into_iter().map(update)).await.into_iter().collect::<Result<(), _>>()?;
    for notice in changes.notices.into_iter().chain(withheld) {
        tracing::warn!("{notice}");
    }

    chain.registry.catch_up().await?;
    chain.access.roles.defaults_are_stored();
    Ok(())
}

/// Writes the collected rules into each aggregated role, so that users can read them. Authorization does not depend on
/// this write.
async fn write_aggregated(chain: &WriteChain) -> Result<(), ApiError> {
    let roles = cluster_objects(&chain.registry.cache).roles;
    let mut collected = aggregate(&roles);
    let outdated = roles.into_iter().filter_map(|role| {
        let rules = collected.remove(&role.metadata.name).filter(|rules| *rules != role.rules)?;
        Some(ClusterRole { rules, ..role })
    });
    let outdated = ClusterObjects { roles: outdated.collect(), bindings: Vec::new() };

    // Tools that compare roles with their manifests know this field manager.
    let apply = |role| chain.apply_as_server(role, "rules", "clusterrole-aggregation-controller");
    join_all(to_objects(&outdated).into_iter().map(apply)).await.into_iter().collect()
}

fn to_objects(objects: &ClusterObjects) -> Vec<Object> {
    // These types always have a JSON form.
    fn all<T: Serialize>(objects: &[T]) -> impl Iterator<Item = Object> {
        objects.iter().filter_map(|object| Document::of(object).ok()).map(Object::from)
    }
    all(&objects.roles).chain(all(&objects.bindings)).collect()
}
