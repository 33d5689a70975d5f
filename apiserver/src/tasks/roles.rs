//! Tells `Access`, which authorizes requests, of each change of the RBAC roles. Writes the default roles, and the
//! rules of aggregated roles (ClusterRoles that collect the rules of other roles).

use std::sync::Arc;

use futures_util::future::{join_all, select_all};
use minipod_apiserver_auth::roles::{KINDS, Roles, cluster_objects, objects};
use minipod_apiserver_cache::{Cache, Filter};
use minipod_apiserver_storage::{Guard, Write, error::ApiError, keys};
use minipod_apiserver_write::chain::WriteChain;
use minipod_identity::rbac::{ClusterObjects, ClusterRole, aggregate, due_defaults, external_ips_for_all, reconcile};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use serde::Serialize;

use super::retry::retry;

/// Watches the roles in one loop, and writes roles in a concurrent one. So authorization works even while the store
/// refuses writes.
pub async fn run(chain: Arc<WriteChain>) {
    let access = &chain.access;
    chain.registry.cache.passed(0).await;
    let following = async {
        // The cache ends a watch that falls behind. The next call of `follow` opens new watches.
        while let Err(error) = follow(&chain.registry.cache, &access.roles).await {
            tracing::debug!(%error, "the roles are read again");
        }
    };
    let writing = async {
        let mut changes = access.roles.changes();
        retry("the default roles wait for the store", || keep_external_ips(&chain)).await;
        retry("the default roles are not written yet", || write_defaults(&chain)).await;
        access.roles.defaults_are_stored();
        while changes.changed().await.is_ok() {
            retry("the aggregated roles are not written yet", || write_aggregated(&chain)).await;
        }
    };
    tokio::join!(following, writing);
}

async fn follow(cache: &Arc<Cache>, roles: &Roles) -> Result<(), ApiError> {
    let mut watches = Vec::new();
    for kind in KINDS {
        watches.push(cache.subscribe(kind, Filter::everything(kind)?, cache.revision())?);
    }
    loop {
        roles.refresh();
        select_all(watches.iter_mut().map(|watch| Box::pin(watch.next()))).await.0?;
    }
}

/// Version 0.1.1 needed no right for `externalIPs`, so the users of an upgraded cluster get that right, once. A server
/// writes the key before the default roles. So a cluster that has roles without the key is an upgraded one.
async fn keep_external_ips(chain: &WriteChain) -> Result<(), ApiError> {
    // The cache's first list may be of an old revision.
    chain.registry.catch_up().await?;
    let has_roles = chain.registry.cache.get(Kind::ClusterRole, "system:aggregate-to-edit").is_some();
    let key = keys::external_ips_decided();
    if chain.registry.storage.get(key.clone()).await?.0.is_some() {
        return Ok(());
    }
    if has_roles {
        for binding in to_objects(&ClusterObjects { roles: Vec::new(), bindings: vec![external_ips_for_all()] }) {
            chain.create_if_missing(binding).await?;
        }
    }
    chain.registry.storage.txn(vec![Guard::new(key.clone(), 0)], vec![Write::Put(key, b"decided".to_vec())]).await?;
    Ok(())
}

/// Creates the missing default roles and bindings, extends the existing ones, and waits until the cache has them.
async fn write_defaults(chain: &WriteChain) -> Result<(), ApiError> {
    let existing = objects(&chain.registry.cache);
    let (due, withheld) = due_defaults(&existing);
    let changes = reconcile(&existing.cluster, &due);
    // The registry joins writes of the same moment into one transaction.
    let create = |object| chain.create_if_missing(object);
    join_all(to_objects(&changes.create).into_iter().map(create)).await.into_iter().collect::<Result<(), _>>()?;
    update(chain, &changes.update).await?;
    for notice in changes.notices.into_iter().chain(withheld) {
        tracing::warn!("{notice}");
    }
    chain.registry.cache.reach(chain.registry.storage.revision().await?).await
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
    // Tools that compare roles with their manifests know this manager.
    let apply = |role| chain.apply_as_server(role, "rules", "clusterrole-aggregation-controller");
    join_all(to_objects(&outdated).into_iter().map(apply)).await.into_iter().collect()
}

async fn update(chain: &WriteChain, objects: &ClusterObjects) -> Result<(), ApiError> {
    let update = |object| chain.update_as_server(object);
    join_all(to_objects(objects).into_iter().map(update)).await.into_iter().collect()
}

fn to_objects(objects: &ClusterObjects) -> Vec<Object> {
    // These types always have a JSON form.
    fn all<T: Serialize>(objects: &[T]) -> impl Iterator<Item = Object> {
        objects.iter().filter_map(|one| Document::of(one).ok()).map(Object::from)
    }
    all(&objects.roles).chain(all(&objects.bindings)).collect()
}
