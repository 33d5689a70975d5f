//! Prepares a cluster for the controllers, at each start of an API server and when the cluster's settings change.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use minipod_api_types::Service;
use minipod_apiserver_cache::uid_digest;
use minipod_apiserver_storage::{Guard, KeyWrite, error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, Verdict, addresses::API_SERVICE},
    request::{Operation, WriteRequest},
    settings::ServiceRange,
};
use minipod_component_base::backoff::Backoff;
use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta, Time},
};

use super::{Controller, ObjectChange, TaskOutcome, TaskQueue, built_in};
use crate::tasks::retry::retry;

/// Records the objects whose owners the garbage collector must ignore, and creates the built-in objects. Retries while
/// the store is unavailable. `started` is a time before this server took its first request.
pub(super) async fn run(chain: &WriteChain, started: Time) {
    let registry = &chain.registry;
    retry("the controllers wait for the store", || note_old_dependents(registry, started)).await;
    retry("the address of the Service kubernetes is not checked yet", || delete_outdated_api_service(chain)).await;
    let services = registry.settings.until(|_| true).await.services;
    // The registry joins writes of the same moment into one transaction.
    join_all(built_in::objects(services).into_iter().map(|object| create(chain, object))).await;
    persist(registry, "the ServiceCIDR is not up to date yet", || update_service_cidr(registry, services)).await;
}

/// Creates the Service `kubernetes` again after its deletion, because pods find the API by its name.
pub(crate) struct KubernetesServiceController(pub Arc<WriteChain>);

impl Controller for KubernetesServiceController {
    type Key = ();

    const NAME: &'static str = "kubernetes_service";
    const WARNING: Option<&'static str> = Some("the deleted Service kubernetes is not back yet");

    fn follows(kind: Kind) -> bool {
        kind == Kind::Service
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<()>) {
        if change.after.is_none() && change.last.key == API_SERVICE {
            queue.push(());
        }
    }

    async fn reconcile(&self, (): &(), _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let objects = built_in::objects(self.0.registry.settings.known().await?.services);
        if let Some(service) = objects.into_iter().find(|object| object.key() == API_SERVICE) {
            self.0.create_if_missing(service).await?;
        }
        Ok(TaskOutcome::DONE)
    }
}

async fn create(chain: &WriteChain, object: Object) {
    let attempt = || async {
        match object.kind_of() {
            Some(kind) if chain.registry.cache.has(kind, &object.key()) => Ok(()),
            Some(Kind::Namespace) => chain.ensure_well_known_namespace(&object.meta().name).await,
            _ => chain.create_if_missing(object.clone()).await,
        }
    };
    persist(&chain.registry, &format!("the built-in object {} is not there yet", object.key()), attempt).await;
}

/// Repeats a write while the store is unavailable.
async fn persist<F: Future<Output = Result<(), ApiError>>>(registry: &Registry, note: &str, attempt: impl Fn() -> F) {
    let mut pauses = Backoff::new(Duration::from_millis(10), Duration::from_secs(2));
    while let Err(error) = attempt().await {
        tracing::debug!(%error, "{note}");
        // The controllers must not wait for space in the store, because it may be their deletions that free it.
        if !matches!(error, ApiError::Store(_) | ApiError::Unavailable(_)) || registry.space.trouble().is_some() {
            return;
        }
        tokio::time::sleep(pauses.next_wait()).await;
    }
}

/// Gives the ServiceCIDR its status, and the present range. The write chain would refuse a change of the range.
async fn update_service_cidr(registry: &Registry, services: ServiceRange) -> Result<(), ApiError> {
    let written = registry.modify_without_admission(Kind::ServiceCIDR, built_in::SERVICE_CIDR, |old| {
        let new = built_in::ready_service_cidr(old, services, registry.now());
        Ok(if new == *old { Verdict::Keep } else { Verdict::put(new) })
    });
    written.await.map(drop)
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
        let (guard, write) = (Guard::new(keys::old_dependents(), 0), KeyWrite::Put(keys::old_dependents(), list));
        registry.storage.txn(vec![guard], vec![write]).await?;
    }
}

/// Deletes the Service `kubernetes` if it has its address from a former range, so that it is created again. Its name
/// leads to that address, but nodes and certificates know only the first address of the present range.
async fn delete_outdated_api_service(chain: &WriteChain) -> Result<(), ApiError> {
    let registry = &chain.registry;
    let wanted = registry.settings.known().await?.services.api_address();
    let Some(stored) = registry.read(Kind::Service, API_SERVICE).await? else { return registry.catch_up().await };
    let address = stored.typed::<Service>().and_then(|service| service.spec.cluster_ip.parse::<Ipv4Addr>().ok());
    if address.is_none_or(|address| address == wanted) {
        return Ok(());
    }
    chain.delete_entry(WriteRequest::by_server(Operation::Delete, Kind::Service), stored.into()).await?;
    registry.catch_up().await
}
