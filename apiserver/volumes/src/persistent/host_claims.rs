//! Writes the PVCs that stand for the host paths of a namespace. Quotas, policies and webhooks do not apply, because a
//! refusal would let an app start on an empty directory.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{
    Controller, ObjectChange, RunsOn, TaskOutcome, TaskQueue, writes::write_unless_changed,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::UpdateDecision,
    request::{Operation, WriteRequest},
};
use minipod_proto::{Kind, Resource, templates, v1::Pod};
use minipod_volume_binding::{
    anchor::AUTOMATIC,
    host_claims::{HostClaim, SHARED_HOST_PATHS},
};

use super::plan::host_claims::{self, HostClaimStep};

/// How often to check whether a deleted workload may be forgotten.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// Reconciles each namespace that has host paths or `local` volumes.
pub(crate) struct HostClaimController {
    pub chain: Arc<WriteChain>,
}

impl HostClaimController {
    async fn perform(&self, step: HostClaimStep) -> Result<(), ApiError> {
        let registry = &self.chain.registry;
        match step {
            HostClaimStep::Create(claim) => {
                let request = WriteRequest::by_server(Operation::Create, Kind::PersistentVolumeClaim);
                match self.chain.create(&request, claim.into()).await {
                    Ok(_) | Err(ApiError::Exists { .. } | ApiError::NamespaceTerminating { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            HostClaimStep::Put(claim) => drop(write_unless_changed(registry, claim.into(), UpdateDecision::put).await?),
            HostClaimStep::Share(pod) => {
                write_unless_changed(registry, (*pod).into(), UpdateDecision::put).await?;
            }
            HostClaimStep::Delete(kind, key) => {
                if let Some(entry) = registry.cache.get(kind, &key) {
                    self.chain.delete_entry(WriteRequest::by_server(Operation::Delete, kind), entry).await?;
                }
            }
        }

        registry.catch_up().await
    }

    /// Most pods have only PVCs of the built-in class.
    fn concerns(&self, pod: &Pod) -> bool {
        let has_other_storage = |name: &str| {
            let stored =
                self.chain.registry.cache.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
            stored.is_some_and(|entry| entry.object.as_claim().is_some_and(|claim| !claim.is_directory()))
        };

        pod.spec().volumes.iter().any(|volume| {
            let claim = volume.persistent_volume_claim.as_ref();
            volume.host_path.is_some() || claim.is_some_and(|source| has_other_storage(&source.claim_name))
        })
    }

    fn is_relevant(&self, change: &ObjectChange) -> bool {
        let entry = change.last;
        match change.kind {
            Kind::Pod => {
                entry.summary.may_have_host_paths && entry.object.as_pod().is_some_and(|pod| self.concerns(pod))
            }
            Kind::PersistentVolumeClaim => entry
                .object
                .as_claim()
                .is_some_and(|claim| !claim.is_directory() || claim.meta().labels.contains_key(AUTOMATIC)),
            // Most changes of a workload also change its pods.
            _ => match change.before.zip(change.after) {
                Some((before, after)) => shared_paths(before) != shared_paths(after),
                None => !HostClaim::list(&*self.chain.registry.cache, entry.namespace()).is_empty(),
            },
        }
    }
}

fn shared_paths(workload: &CachedObject) -> Option<String> {
    workload.object.peek_metadata().meta().annotations.get(SHARED_HOST_PATHS).cloned()
}

impl Controller for HostClaimController {
    /// A namespace.
    type Key = String;

    const NAME: &'static str = "host_claims";
    const WARNING: Option<&'static str> = Some("the PVC for a namespace's host paths is not written");

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::Pod | Kind::PersistentVolumeClaim) || templates::KINDS.contains(&kind)
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<String>) {
        if self.is_relevant(change) {
            queue.push(change.last.namespace().to_owned());
        }
    }

    async fn reconcile(&self, namespace: &String, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let registry = &self.chain.registry;
        let is_wanted = |entry: &CachedObject| entry.summary.may_have_host_paths && entry.namespace() == namespace;
        let make_plan = || {
            let entries = registry.cache.all_where(Kind::Pod, is_wanted);
            let mut pods: Vec<&Pod> = entries.iter().filter_map(|entry| entry.object.as_pod()).collect();
            pods.retain(|pod| self.concerns(pod));
            host_claims::plan(namespace, &pods, &*registry.cache, registry.now())
        };

        let mut plan = make_plan();
        if !plan.steps.is_empty() {
            // Every API server runs this, and one whose cache lags must not undo the work of the others.
            registry.catch_up().await?;
            plan = make_plan();
        }

        for step in plan.steps {
            self.perform(step).await?;
        }
        Ok(TaskOutcome::Done { again_at: plan.awaits_expiry.then(|| Instant::now() + EXPIRY_INTERVAL) })
    }
}
