//! Writes the default roles at the start, and gives [`Access`] the roles of the cluster after each change.

use std::{sync::Arc, time::Duration};

use futures_util::future::select_all;
use minipod_identity::rbac::{ClusterObjects, Objects, Policy, defaults, reconcile};
use minipod_proto::{
    Kind,
    v1::{CreateRequest, Document, Object, UpdateRequest, object},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    auth::Access,
    cache::{Cache, Cut, Filter, Subscription},
    error::ApiError,
    registry::{ANY_WRITE, Registry},
};

/// The kinds of roles and bindings.
const KINDS: [Kind; 4] = [Kind::Role, Kind::ClusterRole, Kind::RoleBinding, Kind::ClusterRoleBinding];
/// Pause after a failed attempt to write the default roles.
const RETRY: Duration = Duration::from_secs(1);

/// Writes the default roles, and then follows the changes of all roles.
pub async fn run(registry: Arc<Registry>, access: Arc<Access>) {
    while let Err(error) = write_defaults(&registry).await {
        tracing::debug!(%error, "the default roles are not there yet");
        tokio::time::sleep(RETRY).await;
    }
    loop {
        // If a watch is cut, new ones begin.
        if let Err(error) = follow(&registry.cache, &access).await {
            tracing::debug!(%error, "the roles are read again");
        }
    }
}

async fn follow(cache: &Arc<Cache>, access: &Access) -> Result<(), ApiError> {
    let mut watches = Vec::new();
    for kind in KINDS {
        watches.push(cache.subscribe(kind, Filter::everything(kind)?, cache.revision())?);
    }
    loop {
        // The objects are of this revision or a later one, so older changes need no new policy.
        let known = cache.revision();
        access.set_policy(Policy::new(&objects(cache)));
        while changed(&mut watches).await? <= known {}
    }
}

/// Waits for the next changes. Returns the revision of the last one.
async fn changed(watches: &mut [Subscription]) -> Result<i64, Cut> {
    let waiting = watches.iter_mut().map(|watch| Box::pin(watch.next()));
    let deliveries = select_all(waiting).await.0?;
    Ok(deliveries.iter().filter_map(|delivery| delivery.entry.as_ref()).map(|entry| entry.revision).max().unwrap_or(0))
}

fn objects(cache: &Cache) -> Objects {
    Objects {
        cluster: cluster_objects(cache),
        roles: read(cache, Kind::Role),
        bindings: read(cache, Kind::RoleBinding),
    }
}

fn cluster_objects(cache: &Cache) -> ClusterObjects {
    ClusterObjects { roles: read(cache, Kind::ClusterRole), bindings: read(cache, Kind::ClusterRoleBinding) }
}

fn read<T: DeserializeOwned>(cache: &Cache, kind: Kind) -> Vec<T> {
    let entries = cache.all(kind);
    let read = entries.iter().filter_map(|entry| match &entry.object.kind {
        Some(object::Kind::Document(document)) => {
            let read = document.read();
            read.inspect_err(|error| tracing::error!(kind = %kind, key = entry.key, %error, "no effect")).ok()
        }
        _ => None,
    });
    read.collect()
}

/// Creates and extends the default roles and bindings.
async fn write_defaults(registry: &Registry) -> Result<(), ApiError> {
    registry.cache.reach(registry.storage.revision().await?).await?;
    let changes = reconcile(&cluster_objects(&registry.cache), &defaults());
    for notice in changes.notices {
        tracing::warn!("{notice}");
    }
    for object in written(&changes.create) {
        match registry.create(CreateRequest { object: Some(object), dry_run: false }).await {
            // Another API server may have started at the same time.
            Ok(_) | Err(ApiError::Exists { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    for object in written(&changes.update) {
        registry.update(UpdateRequest { object: Some(object), dry_run: false }, ANY_WRITE).await?;
    }
    Ok(())
}

fn written(objects: &ClusterObjects) -> Vec<Object> {
    // These types always have a JSON form.
    fn all<T: Serialize>(objects: &[T]) -> impl Iterator<Item = Object> {
        objects.iter().filter_map(|one| Document::of(one).ok()).map(Object::from)
    }
    all(&objects.roles).chain(all(&objects.bindings)).collect()
}
