//! Creates the namespace `default`. When a namespace or a CustomResourceDefinition is marked for deletion, this task
//! deletes its objects, and then removes the namespace or the definition itself.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_daemon::backoff::Backoff;
use minipod_proto::Kind;

use crate::{
    cache::{Cache, Filter, OfKind},
    entry::Entry,
    error::ApiError,
    registry::{Registry, Verdict, namespace::ensure_default},
};

/// Pause between two checks of a deleted namespace. Its pods disappear when their nodes have ended them.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// Maximum number of objects that are deleted at the same time: about as many as fit into one transaction of the store.
const CONCURRENT_DELETIONS: usize = 128;

/// Creates `default` if it does not exist, and then empties deleted namespaces and CustomResourceDefinitions.
pub async fn run(registry: Arc<Registry>) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    while let Err(error) = ensure_default(&registry).await {
        tracing::debug!(%error, "namespace default is not there yet");
        tokio::time::sleep(backoff.next_wait()).await;
    }
    tokio::join!(follow(&registry, Kind::Namespace), follow(&registry, Kind::CustomResourceDefinition));
}

/// Empties and removes the objects of `kind` (namespaces or definitions) that are marked for deletion.
async fn follow(registry: &Registry, kind: Kind) {
    let Ok(filter) = Filter::everything(kind) else { return };
    loop {
        // With a watch, this task does not poll while nothing is being deleted.
        let Ok(mut changes) = registry.cache.subscribe(kind, filter.clone(), 0) else { continue };
        loop {
            let mut terminating = registry.cache.all(kind);
            terminating.retain(|entry| entry.object.meta().deletion_timestamp.is_some());
            for entry in &terminating {
                if let Err(error) = empty(registry, kind, entry).await {
                    tracing::warn!(%kind, name = entry.key, %error, "an object that is deleted cannot be emptied yet");
                }
            }
            if terminating.is_empty() {
                // If the watch is cut, the outer loop opens a new one.
                if changes.next().await.is_err() {
                    break;
                }
            } else {
                tokio::time::sleep(CHECK_PAUSE).await;
            }
        }
    }
}

/// The objects in the namespace `name`, or the custom resources of the definition `name`, grouped by kind.
fn contents(cache: &Cache, kind: Kind, name: &str) -> Result<Vec<OfKind>, ApiError> {
    if kind == Kind::CustomResourceDefinition {
        let (plural, group) = name.split_once('.').unwrap_or_default();
        let filter = Filter { collection: format!("{group}/{plural}/"), ..Filter::everything(Kind::Custom)? };
        return Ok(vec![(Kind::Custom, cache.list(Kind::Custom, &filter).0)]);
    }
    Ok(cache.in_namespace(name))
}

async fn empty(registry: &Registry, kind: Kind, marked: &Entry) -> Result<(), ApiError> {
    // The creation of an object fails if its namespace has changed meanwhile, so no object appears after the namespace
    // is marked for deletion. A cache that shows the mark therefore shows all objects of the namespace.
    registry.cache.reach(marked.revision).await?;
    let mut failed = None;
    for (kind, mut left) in contents(&registry.cache, kind, &marked.key)? {
        left.retain(|entry| entry.object.meta().deletion_timestamp.is_none());
        let deletions =
            stream::iter(left).map(|entry| registry.delete_seen(kind, entry)).buffer_unordered(CONCURRENT_DELETIONS);
        // If one object cannot be deleted, the deletion of the others continues.
        let errors: Vec<ApiError> = deletions.filter_map(std::future::ready).collect().await;
        failed = failed.or(errors.into_iter().next());
    }
    if let Some(error) = failed {
        return Err(error);
    }
    registry.catch_up().await?;
    let is_in_use = match kind {
        Kind::Namespace => registry.cache.namespace_in_use(&marked.key),
        _ => contents(&registry.cache, kind, &marked.key)?.iter().any(|(_, left)| !left.is_empty()),
    };
    if is_in_use {
        return Ok(());
    }
    let gone = registry.modify(kind, &marked.key, |object| {
        let is_done = object.meta().uid == marked.object.meta().uid && object.meta().finalizers.is_empty();
        Ok(if is_done { Verdict::Remove } else { Verdict::Keep })
    });
    match gone.await {
        Ok(_) | Err(ApiError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
