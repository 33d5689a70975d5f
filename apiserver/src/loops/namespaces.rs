//! Creates the namespace `default`. Deletes the objects of deleted namespaces, and then removes the namespaces.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_daemon::backoff::Backoff;
use minipod_proto::Kind;

use crate::{
    cache::Filter,
    entry::Entry,
    error::ApiError,
    registry::{Registry, Verdict, namespace::ensure_default},
};

/// Pause between two checks of a deleted namespace. Its pods disappear when their nodes have ended them.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// Maximum number of objects that are deleted at the same time: about as many as fit into one transaction of the store.
const CONCURRENT_DELETIONS: usize = 128;

/// Creates `default` if it does not exist, and then empties deleted namespaces.
pub async fn run(registry: Arc<Registry>) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    while let Err(error) = ensure_default(&registry).await {
        tracing::debug!(%error, "namespace default is not there yet");
        tokio::time::sleep(backoff.next_wait()).await;
    }
    let Ok(filter) = Filter::everything(Kind::Namespace) else { return };
    loop {
        // With a watch, this task does not poll while no namespace is being deleted.
        let Ok(mut changes) = registry.cache.subscribe(Kind::Namespace, filter.clone(), 0) else { continue };
        loop {
            let terminating: Vec<Arc<Entry>> = {
                let (all, _) = registry.cache.list(Kind::Namespace, &filter);
                all.into_iter().filter(|entry| entry.object.meta().deletion_timestamp.is_some()).collect()
            };
            for entry in &terminating {
                if let Err(error) = empty(&registry, &entry.key, entry.revision).await {
                    tracing::warn!(namespace = entry.key, %error, "a namespace that is deleted cannot be emptied yet");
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

async fn empty(registry: &Registry, namespace: &str, marked_at: i64) -> Result<(), ApiError> {
    // The creation of an object fails if its namespace has changed meanwhile, so no object appears after the namespace
    // is marked for deletion. A cache that shows the mark therefore shows all objects of the namespace.
    registry.cache.reach(marked_at).await?;
    let mut failed = None;
    for kind in Kind::ALL.into_iter().filter(|kind| kind.namespaced()) {
        let (mut left, _) = registry.cache.list(kind, &Filter::parse(kind, namespace, "", "")?);
        left.retain(|entry| entry.object.meta().deletion_timestamp.is_none());
        let deletions =
            stream::iter(left).map(|entry| registry.delete_seen(kind, entry)).buffer_unordered(CONCURRENT_DELETIONS);
        // If one object cannot be deleted, the others still are.
        let errors: Vec<ApiError> = deletions.filter_map(std::future::ready).collect().await;
        failed = failed.or(errors.into_iter().next());
    }
    if let Some(error) = failed {
        return Err(error);
    }
    if registry.cache.namespace_in_use(namespace) {
        return Ok(());
    }
    let gone = registry
        .modify(Kind::Namespace, namespace, |object| {
            Ok(if object.meta().finalizers.is_empty() { Verdict::Remove } else { Verdict::Keep })
        })
        .await;
    match gone {
        Ok(_) | Err(ApiError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
