//! Prepares a cluster for the controllers, at each start of an API server and when the cluster's settings change.

use std::{net::Ipv4Addr, sync::Arc};

use futures_util::{
    StreamExt,
    future::join_all,
    stream::{self, BoxStream},
};
use minipod_api_types::Service;
use minipod_apiserver_cache::{entry::CachedObject, uid_digest};
use minipod_apiserver_storage::{Guard, KeyWrite, error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, Verdict, addresses::API_SERVICE},
    request::{Operation, WriteRequest},
    settings::{ServiceRange, Settings},
};
use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta, Time},
};
use tokio::sync::SetOnce;

use super::{Controller, ObjectChange, TaskOutcome, TaskQueue, built_in};
use crate::tasks::retry::retry;

/// Records the objects whose owners the garbage collector must ignore, and creates the [`built_in`] objects.
pub(crate) struct SetupController {
    pub chain: Arc<WriteChain>,
    /// A time before this server took its first request.
    pub started: Time,
    /// Set when [`SetupTask::Everything`] has first succeeded. The controllers of the workloads wait for that.
    pub is_done: Arc<SetOnce<()>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum SetupTask {
    /// Runs only at the start and for new settings, so that an administrator can delete a built-in object.
    Everything,
    /// Creates the Service `kubernetes` again after its deletion, because pods find the API by its name.
    KubernetesService,
}

impl Controller for SetupController {
    type Key = SetupTask;

    const NAME: &'static str = "setup";
    const WARNING: Option<&'static str> = Some("the deleted Service kubernetes is not back yet");

    fn follows(kind: Kind) -> bool {
        kind == Kind::Service
    }

    fn signals(&self) -> BoxStream<'_, SetupTask> {
        let inputs = |settings: &Settings| Some((settings.has_controllers, settings.services));
        let changes = stream::unfold(None, move |known| async move {
            let settings = self.chain.registry.settings.until(|now| inputs(now) != known).await;
            Some((SetupTask::Everything, inputs(&settings)))
        });
        changes.boxed()
    }

    fn after_relist(&self, _: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<SetupTask>) {
        queue.extend(self.is_done.initialized().then_some(SetupTask::KubernetesService));
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<SetupTask>) {
        if change.after.is_none() && change.last.key == API_SERVICE {
            queue.push(SetupTask::KubernetesService);
        }
    }

    async fn reconcile(&self, task: &SetupTask, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        if *task == SetupTask::Everything {
            set_up(&self.chain, self.started).await;
            // Only the first call sets the value.
            let _ = self.is_done.set(());
        } else if let Some(service) = built_in::api_service() {
            create_unless_cached(&self.chain, service).await?;
        }
        Ok(TaskOutcome::DONE)
    }
}

/// Repeats each step by itself. The queue's pauses would be too long, because all workloads wait for the setup.
async fn set_up(chain: &WriteChain, started: Time) {
    let registry = &chain.registry;
    retry("the controllers wait for the store", || note_old_dependents(registry, started)).await;
    retry("the address of the Service kubernetes is not checked yet", || delete_outdated_api_service(chain)).await;
    let services = registry.settings.until(|_| true).await.services;
    let create = |object: Object| async move {
        persist(registry, &object.key(), || create_unless_cached(chain, object.clone())).await;
    };
    // The registry joins writes of the same moment into one transaction.
    join_all(built_in::objects(services).into_iter().map(create)).await;
    persist(registry, "the ServiceCIDR", || update_service_cidr(registry, services)).await;
}

/// Repeats the write of a built-in object while the store is unavailable, and gives up after any other error.
async fn persist<F: Future<Output = Result<(), ApiError>>>(registry: &Registry, object: &str, write: impl Fn() -> F) {
    // The controllers must not wait for space in the store, because it may be their deletions that free it.
    let attempt = || async {
        match write().await {
            Err(error @ (ApiError::Store(_) | ApiError::Unavailable(_))) if registry.space.trouble().is_none() => {
                Err(error)
            }
            result => Ok(result),
        }
    };
    if let Err(error) = retry("a built-in object waits for the store", attempt).await {
        tracing::debug!(object, %error, "a built-in object is missing, or not up to date");
    }
}

async fn create_unless_cached(chain: &WriteChain, object: Object) -> Result<(), ApiError> {
    match object.kind_of() {
        Some(kind) if chain.registry.cache.has(kind, &object.key()) => Ok(()),
        Some(Kind::Namespace) => chain.ensure_well_known_namespace(&object.meta().name).await,
        _ => chain.create_if_missing(object).await,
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

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::{controller_manager::QueueMetrics, test_chain::TestChain};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_relist_brings_back_only_the_service_kubernetes() {
        let test = TestChain::start().await;
        let (chain, registry) = (&test.chain, &test.chain.registry);
        let controller = SetupController { chain: Arc::clone(chain), started: registry.now(), is_done: Arc::default() };
        let mut queue = TaskQueue::new(QueueMetrics::default());
        controller.after_relist(&mut Vec::new(), &mut queue);
        assert_eq!(queue.next_timer(), None, "nothing comes before the setup");
        assert_eq!(controller.signals().next().await, Some(SetupTask::Everything));
        controller.reconcile(&SetupTask::Everything, None).await.expect("the setup");
        assert!(controller.is_done.initialized());

        let services = [API_SERVICE, "kube-system/kube-dns"];
        for key in services {
            let request = WriteRequest::by_server(Operation::Delete, Kind::Service);
            chain.delete(&request, key, &Default::default()).await.expect("the setup has created it");
        }
        registry.catch_up().await.expect("the store answers");
        controller.after_relist(&mut Vec::new(), &mut queue);
        while let Some((task, _)) = queue.start_next(Instant::now()) {
            controller.reconcile(&task, None).await.expect("a creation");
        }
        registry.catch_up().await.expect("the store answers");
        assert_eq!(services.map(|key| registry.cache.has(Kind::Service, key)), [true, false]);
    }
}
