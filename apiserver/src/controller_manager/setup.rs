//! Prepares a cluster for the controllers, at each start of an API server and when the cluster's settings change.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::join_all,
    stream::{self, BoxStream},
};
use minipod_api_types::{Service, service_cidr::DEFAULT_SERVICE_CIDR};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue, retry::retry};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, UpdateDecision, addresses::API_SERVICE},
    request::{Operation, WriteRequest},
    settings::{ServiceRange, Settings},
};
use minipod_proto::{Kind, v1::Object};
use tokio::sync::SetOnce;

use super::built_in;

/// How long to wait before recreating a deleted Service, so that an administrator has time to replace `kube-dns`.
const TIME_TO_REPLACE: Duration = Duration::from_secs(10);

/// Creates the [`built_in`] objects.
pub(crate) struct SetupController {
    pub chain: Arc<WriteChain>,
    /// Set when [`SetupTask::Everything`] has first succeeded. The workload controllers wait for that.
    pub is_done: Arc<SetOnce<()>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum SetupTask {
    /// Runs only at startup and when the settings change, so that an administrator can delete a built-in object.
    Everything,
    /// Recreates the deleted built-in Service with this key, because pods find the API and their nameserver by these
    /// names.
    Service(&'static str),
}

impl Controller for SetupController {
    type Key = SetupTask;

    const NAME: &'static str = "setup";
    const WARNING: Option<&'static str> = Some("a deleted built-in Service is not back yet");

    fn watches(kind: Kind) -> bool {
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
        queue.extend(built_in::SERVICES.map(SetupTask::Service).into_iter().filter(|_| self.is_done.initialized()));
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<SetupTask>) {
        match built_in::SERVICES.into_iter().find(|key| change.after.is_none() && change.last.key == *key) {
            Some(API_SERVICE) => queue.push(SetupTask::Service(API_SERVICE)),
            Some(key) => queue.push_after(SetupTask::Service(key), TIME_TO_REPLACE),
            None => {}
        }
    }

    async fn reconcile(&self, task: &SetupTask, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        match task {
            SetupTask::Everything => {
                set_up(&self.chain).await;
                // Only the first call sets the value.
                let _ = self.is_done.set(());
            }
            SetupTask::Service(key) => {
                let service = built_in::services().find(|service| service.key() == *key);
                if let Some(service) = service {
                    create_unless_cached(&self.chain, service).await?;
                }
            }
        }

        Ok(TaskOutcome::DONE)
    }
}

/// Retries each step itself. The queue's back-off would be too slow, because all workloads wait for the setup.
async fn set_up(chain: &WriteChain) {
    let registry = &chain.registry;
    retry("the controllers wait for the datastore", || registry.catch_up()).await;
    retry("the address of the Service kubernetes is not checked yet", || delete_outdated_api_service(chain)).await;
    let services = registry.settings.until(|_| true).await.services;
    let create = |object: Object| async move {
        retry_while_unavailable(registry, &object.key(), || create_unless_cached(chain, object.clone())).await;
    };

    // The registry batches concurrent writes into one transaction.
    join_all(built_in::objects(services).into_iter().map(create)).await;
    retry_while_unavailable(registry, "the ServiceCIDR", || update_service_cidr(registry, services)).await;
}

/// Retries the write of a built-in object while the datastore is unavailable, and gives up on any other error.
async fn retry_while_unavailable<F: Future<Output = Result<(), ApiError>>>(
    registry: &Registry,
    object: &str,
    write: impl Fn() -> F,
) {
    // The controllers must not wait for space in the datastore, because it may be their deletions that free it.
    let attempt = || async {
        match write().await {
            Err(error @ (ApiError::Store(_) | ApiError::Unavailable(_)))
                if registry.space.unhealthy_reason().is_none() =>
            {
                Err(error)
            }
            result => Ok(result),
        }
    };
    if let Err(error) = retry("a built-in object waits for the datastore", attempt).await {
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

/// Sets the ServiceCIDR's status and current range. Bypasses the write chain (admission and validation), which rejects
/// changes to the range.
async fn update_service_cidr(registry: &Registry, services: ServiceRange) -> Result<(), ApiError> {
    let written = registry.modify_without_admission(Kind::ServiceCIDR, DEFAULT_SERVICE_CIDR, |old| {
        let new = built_in::ready_service_cidr(old, services, registry.now());
        Ok(if new == *old { UpdateDecision::Keep } else { UpdateDecision::put(new) })
    });
    written.await.map(drop)
}

/// Deletes the Service `kubernetes` if it has its address from a former range, so that it is created again. Its name
/// resolves to that address, but nodes and certificates know only the first address of the current range.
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

    use minipod_apiserver_runtime::QueueMetrics;
    use minipod_apiserver_test_chain::TestChain;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_relist_and_a_deletion_bring_back_only_the_built_in_services() {
        let test = TestChain::start().await;
        let chain = &test.chain;
        let registry = &test.chain.registry;
        let controller = SetupController { chain: Arc::clone(chain), is_done: Arc::default() };
        let mut queue = TaskQueue::new(QueueMetrics::default());
        controller.after_relist(&mut Vec::new(), &mut queue);
        assert_eq!(queue.next_timer(), None, "nothing comes before the setup");
        assert_eq!(controller.signals().next().await, Some(SetupTask::Everything));
        controller.reconcile(&SetupTask::Everything, None).await.expect("the setup");
        assert!(controller.is_done.initialized());

        let [api, dns] = built_in::SERVICES.map(|key| (Kind::Service, key));
        let objects = [api, dns, (Kind::ServiceCIDR, DEFAULT_SERVICE_CIDR)];
        // Each case: whether the controller misses the deletions, the time elapsed since, and which objects then exist.
        for (is_missed, later, want) in [
            (true, Duration::ZERO, [true, true, false]),
            (false, TIME_TO_REPLACE, [true, true, false]),
            (false, Duration::ZERO, [true, false, false]),
        ] {
            let mut queue = TaskQueue::new(QueueMetrics::default());
            registry.catch_up().await.expect("the datastore answers");
            for (kind, key) in objects {
                let Some(last) = registry.cache.get(kind, key) else { continue };
                let request = WriteRequest::by_server(Operation::Delete, kind);
                chain.delete(&request, key, &Default::default()).await.expect("a deletion");
                if is_missed {
                    controller.after_relist(&mut Vec::new(), &mut queue);
                } else {
                    controller
                        .on_change(&ObjectChange { kind, before: Some(&last), after: None, last: &last }, &mut queue);
                }
            }

            let now = Instant::now() + later;
            registry.catch_up().await.expect("the datastore answers");
            while let Some((task, _)) = queue.start_next(now) {
                controller.reconcile(&task, None).await.expect("a creation");
            }

            registry.catch_up().await.expect("the datastore answers");
            assert_eq!(objects.map(|(kind, key)| registry.cache.has(kind, key)), want, "{is_missed} {later:?}");
        }
    }
}
