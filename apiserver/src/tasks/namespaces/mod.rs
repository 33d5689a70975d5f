//! Creates the namespace `default`. When a namespace or a CustomResourceDefinition is marked for deletion, this task
//! deletes its objects, and then removes the namespace or the definition itself.
//!
//! The pods of a namespace go first, because a running pod relies on the NetworkPolicies, Secrets and roles beside it.
//! A definition goes only after the dependents of its objects, because the garbage collector needs it to find them.

mod remains;

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::{Cache, Filter, entry::Entry};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::{Registry, Verdict, delete::waits_for_node, namespace::ensure_default};
use minipod_component_base::backoff::Backoff;
use minipod_controllers::JOB_TRACKING;
use minipod_proto::{Kind, v1::Object};
use remains::Remains;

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

/// The objects in the namespace `name`, or the custom resources of the definition `name`.
fn contents(cache: &Cache, kind: Kind, name: &str) -> Result<Vec<Arc<Entry>>, ApiError> {
    if kind == Kind::CustomResourceDefinition {
        let (plural, group) = name.split_once('.').unwrap_or_default();
        let filter = Filter { collection: format!("{group}/{plural}/"), ..Filter::everything(Kind::Custom)? };
        return Ok(cache.list(Kind::Custom, &filter).0);
    }
    Ok(cache.in_namespace(name).into_iter().flat_map(|(_, entries)| entries).collect())
}

/// Whether the other objects of a namespace must wait for this pod. They do not wait for a pod that has stopped and is
/// kept only for its Job, because the Job may keep the pod until its own deletion.
fn goes_first(pod: &Object) -> bool {
    let meta = pod.meta();
    meta.deletion_timestamp.is_none() || waits_for_node(pod) || meta.finalizers != [JOB_TRACKING]
}

/// The objects that are deleted now: the pods, or all objects when no pod has to go first.
fn next_to_go(mut left: Vec<Arc<Entry>>) -> Vec<Arc<Entry>> {
    let is_pod = |entry: &Arc<Entry>| entry.object.stored_kind() == Kind::Pod;
    if left.iter().any(|entry| is_pod(entry) && goes_first(&entry.object.peek())) {
        left.retain(is_pod);
    }
    left.retain(|entry| !entry.outline.is_terminating);
    left
}

/// Deletes the objects whose turn has come, and returns an error if there is one. If one object cannot be deleted, the
/// deletion of the others continues.
async fn delete_contents(registry: &Registry, kind: Kind, name: &str) -> Result<(), ApiError> {
    loop {
        let next = next_to_go(contents(&registry.cache, kind, name)?);
        if next.is_empty() {
            return Ok(());
        }
        let deletions = stream::iter(next).map(|entry| registry.delete_seen(entry.object.stored_kind(), entry));
        let errors: Vec<ApiError> =
            deletions.buffer_unordered(CONCURRENT_DELETIONS).filter_map(std::future::ready).collect().await;
        // The same errors must give the same status, in whichever order they come.
        if let Some(error) = errors.into_iter().min_by_key(ToString::to_string) {
            return Err(error);
        }
        registry.catch_up().await?;
    }
}

async fn empty(registry: &Registry, kind: Kind, marked: &Entry) -> Result<(), ApiError> {
    // The creation of an object fails if its namespace has changed meanwhile, so no object appears after the namespace
    // is marked for deletion. A cache that shows the mark therefore shows all objects of the namespace.
    registry.cache.reach(marked.revision).await?;
    let deleted = delete_contents(registry, kind, &marked.key).await;
    registry.catch_up().await?;
    let mut left = contents(&registry.cache, kind, &marked.key)?;
    // Without the controllers, no garbage collector of minipod would remove the dependents.
    if left.is_empty() && kind == Kind::CustomResourceDefinition && registry.settings.known().await?.has_controllers {
        let Some(dependents) = registry.cache.dependents_of_definition(&marked.key) else { return Ok(()) };
        left = dependents;
    }
    let is_in_use = !left.is_empty() || (kind == Kind::Namespace && registry.cache.namespace_in_use(&marked.key));
    let mut remains = Remains::default();
    left.iter().for_each(|entry| remains.add(entry.object.stored_kind(), &entry.key, entry.object.peek_head().meta()));
    remains.failure = deleted.as_ref().err().map(ToString::to_string);
    let now = registry.now();
    let written = registry.modify(kind, &marked.key, |object| {
        Ok(if object.meta().uid != marked.object.meta().uid {
            Verdict::Keep
        } else if !is_in_use && object.meta().finalizers.is_empty() {
            Verdict::Remove
        } else {
            remains.written_into(object, now).map_or(Verdict::Keep, Verdict::put)
        })
    });
    match written.await {
        Ok(_) | Err(ApiError::NotFound { .. }) => deleted,
        Err(error) => Err(error),
    }
}
