//! Decides whether the containers of a new pod get environment variables such as `REDIS_PORT` for the Services of their
//! namespace.
//!
//! Such a variable breaks an application that expects a number under that name. Earlier releases set none. So the
//! namespaces that exist at the upgrade get an annotation which disables the variables.

use futures_util::{StreamExt, TryStreamExt, stream};
use minipod_apiserver_storage::{
    Guard, KeyWrite,
    error::{ApiError, ignore_not_found},
    keys,
};
use minipod_proto::{Kind, Resource as _, names, v1::Pod};

use crate::registry::{Registry, UpdateDecision};

const ANNOTATION: &str = "minipod.dev/service-links";
const OFF: &str = "off";
/// About as many writes as fit into one datastore transaction.
const CONCURRENT_WRITES: usize = 64;

/// Records the decision in the pod.
///
/// # Errors
/// When the datastore cannot be read or written.
pub async fn resolve(registry: &Registry, pod: &mut Pod) -> Result<(), ApiError> {
    // Validation reports a malformed namespace.
    if pod.spec().enable_service_links == Some(false) || names::dns_label(pod.namespace()).is_err() {
        return Ok(());
    }

    mark_old_namespaces(registry).await?;
    let namespace = registry.cached_or_stored(Kind::Namespace, pod.namespace()).await?;
    if namespace.is_some_and(|entry| entry.object.meta().annotations.get(ANNOTATION).is_none_or(|value| value != OFF)) {
        pod.spec_mut().additions.get_or_insert_default().service_links = true;
    }
    Ok(())
}

/// Annotates all namespaces, once in the lifetime of a cluster. A server creates no namespace before this call has
/// succeeded, so a new cluster has none to annotate.
///
/// # Errors
/// When the datastore cannot be read or written.
pub async fn mark_old_namespaces(registry: &Registry) -> Result<(), ApiError> {
    if registry.old_namespaces_marked.initialized() {
        return Ok(());
    }
    Box::pin(registry.old_namespaces_marked.get_or_try_init(|| mark_once(registry))).await.copied()
}

async fn mark_once(registry: &Registry) -> Result<(), ApiError> {
    // List the namespaces before reading the completion marker, so that the list has none that another server created
    // after it finished annotating.
    registry.catch_up().await?;
    let names: Vec<String> = registry.cache.all(Kind::Namespace).iter().map(|entry| entry.key.clone()).collect();
    let key = keys::service_links_decided();
    if registry.storage.get(key.clone()).await?.0.is_none() {
        let writes = stream::iter(names).map(|name| mark(registry, name));
        writes.buffer_unordered(CONCURRENT_WRITES).try_collect::<()>().await?;
        registry.storage.txn(vec![Guard::new(key.clone(), 0)], vec![KeyWrite::Put(key, b"decided".to_vec())]).await?;
    }

    // The next pod must find the annotations in the cache.
    registry.catch_up().await
}

async fn mark(registry: &Registry, name: String) -> Result<(), ApiError> {
    let written = registry.modify_without_admission(Kind::Namespace, &name, |stored| {
        if stored.meta().annotations.contains_key(ANNOTATION) {
            return Ok(UpdateDecision::Keep);
        }
        let mut marked = stored.clone();
        if let Some(meta) = marked.meta_mut() {
            meta.annotations.insert(ANNOTATION.to_owned(), OFF.to_owned());
        }
        Ok(UpdateDecision::put(marked))
    });
    ignore_not_found(written.await)
}
