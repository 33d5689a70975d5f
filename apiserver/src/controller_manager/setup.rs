//! Prepares a cluster for the controllers, at each start of an API server and when the cluster's settings change.

use std::{net::Ipv4Addr, time::Duration};

use minipod_apiserver_cache::uid_digest;
use minipod_apiserver_storage::{Guard, Write, error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, addresses::API_SERVICE},
    request::{Operation, WriteRequest},
};
use minipod_component_base::backoff::Backoff;
use minipod_proto::{
    Kind, claims,
    v1::{Document, Object, ObjectMeta, Time},
};
use serde_json::json;

/// Records the objects whose owners the garbage collector must ignore, and creates the built-in objects. Retries while
/// the store is unavailable. `started` is a time before this server took its first request.
pub(super) async fn run(chain: &WriteChain, started: Time) {
    let registry = &chain.registry;
    let mut pauses = Backoff::new(Duration::from_millis(10), Duration::from_secs(2));
    while let Err(error) = note_old_dependents(registry, started).await {
        tracing::debug!(%error, "the controllers wait for the store");
        tokio::time::sleep(pauses.next_wait()).await;
    }
    while let Err(error) = delete_outdated_api_service(chain).await {
        tracing::debug!(%error, "the address of the Service kubernetes is not checked yet");
        tokio::time::sleep(pauses.next_wait()).await;
    }
    for object in built_in() {
        let is_missing = || object.kind_of().is_some_and(|kind| registry.cache.get(kind, &object.key()).is_none());
        while is_missing()
            && let Err(error) = chain.create_if_missing(object.clone()).await
        {
            tracing::debug!(%error, object = object.key(), "a built-in object is not there yet");
            // The controllers must not wait for space in the store, because it may be their deletions that free it.
            if !matches!(error, ApiError::Store(_) | ApiError::Unavailable(_)) || registry.space.trouble().is_some() {
                break;
            }
            tokio::time::sleep(pauses.next_wait()).await;
        }
    }
}

/// Version 0.1.0 stored `ownerReferences` without effect, for example those of a pod that was exported from Kubernetes.
/// An upgrade must not delete such a pod. So the first server with a garbage collector stores a list of all existing
/// objects that have owners. Every server loads this list into its cache.
async fn note_old_dependents(registry: &Registry, started: Time) -> Result<(), ApiError> {
    loop {
        registry.catch_up().await?;
        if let (Some(list), _) = registry.storage.get(keys::old_dependents()).await? {
            registry.cache.set_old_dependents(list.value.as_chunks().0.iter().copied().collect());
            return Ok(());
        }
        let all = registry.cache.in_namespace("").into_iter().flat_map(|(_, entries)| entries);
        let own_time = started.unix_ms()..=registry.now().unix_ms();
        let is_new = |meta: &ObjectMeta| meta.creation_timestamp.is_some_and(|time| own_time.contains(&time.unix_ms()));
        let old = all.filter(|entry| !is_new(entry.object.meta()) && !entry.object.meta().owner_references.is_empty());
        let list = old.flat_map(|entry| uid_digest(&entry.object.meta().uid)).collect();
        let (guard, write) = (Guard::new(keys::old_dependents(), 0), Write::Put(keys::old_dependents(), list));
        registry.storage.txn(vec![guard], vec![write]).await?;
    }
}

/// Deletes the Service `kubernetes` if it has its address from a former range, so that it is created again. Its name
/// leads to that address, but nodes and certificates know only the first address of the present range.
async fn delete_outdated_api_service(chain: &WriteChain) -> Result<(), ApiError> {
    let registry = &chain.registry;
    let wanted = registry.settings.known().await?.services.api_address();
    let Some(stored) = registry.read(Kind::Service, API_SERVICE).await? else { return registry.catch_up().await };
    let address = stored.object.to_json()["spec"]["clusterIP"].as_str().and_then(|text| text.parse::<Ipv4Addr>().ok());
    if address.is_none_or(|address| address == wanted) {
        return Ok(());
    }
    chain.delete_entry(WriteRequest::by_server(Operation::Delete, Kind::Service), stored.into()).await?;
    registry.catch_up().await
}

/// The built-in objects: the Service `kubernetes`, and the default StorageClass for volumes on nodes.
fn built_in() -> impl Iterator<Item = Object> {
    let service = json!({
        "kind": Kind::Service.name(),
        "metadata": {"namespace": "default", "name": "kubernetes", "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {"ports": [{"name": "https", "port": 443, "targetPort": 6443}]},
    });
    let class = json!({
        "kind": Kind::StorageClass.name(),
        "metadata": {"name": claims::CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "minipod.dev/local-path",
        "volumeBindingMode": "WaitForFirstConsumer",
    });
    [service, class].into_iter().filter_map(|json| Document::from_json(json).ok()).map(Object::from)
}
