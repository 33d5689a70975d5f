//! Creates the PVCs of generic ephemeral volumes. Webhooks and quotas apply, as they do to users' PVCs.

use std::sync::Arc;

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
use minipod_proto::{
    Kind, Resource,
    v1::{Object, Pod},
};

use super::{
    plan::{
        StorageNotice,
        ephemeral::{self, EphemeralStep},
    },
    reporter::NoticeReporter,
};

/// Reconciles each pod with ephemeral volumes. `chain` runs the new PVCs through admission and validation.
pub(crate) struct EphemeralClaimController {
    chain: Arc<WriteChain>,
    reporter: NoticeReporter<String>,
}

impl EphemeralClaimController {
    pub fn new(chain: Arc<WriteChain>) -> EphemeralClaimController {
        EphemeralClaimController { chain, reporter: NoticeReporter::new() }
    }

    fn pod_with_volumes(&self, key: &str) -> Option<Arc<CachedObject>> {
        self.chain.registry.cache.get(Kind::Pod, key).filter(|pod| pod.summary.has_ephemeral_volumes)
    }

    async fn create(&self, claim: Object) -> Result<(), ApiError> {
        let request = WriteRequest::by_controller(Operation::Create, Kind::PersistentVolumeClaim);
        match self.chain.create(&request, claim).await {
            // The next reconcile pass must see the PVC, or it would go through webhooks and quotas a second time.
            Ok(_) | Err(ApiError::Exists { .. }) => self.chain.registry.catch_up().await,
            Err(ApiError::NamespaceTerminating { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Controller for EphemeralClaimController {
    /// The key of a pod.
    type Key = String;

    const NAME: &'static str = "ephemeral_claims";

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::Pod | Kind::PersistentVolumeClaim)
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<String>) {
        listed.retain(|entry| entry.summary.has_ephemeral_volumes);
        queue.extend(self.reporter.tasks());
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<String>) {
        let key = &change.last.key;
        if change.kind == Kind::PersistentVolumeClaim {
            // The PVC's name is `POD-VOLUME`, and both parts may have hyphens.
            let pods = key.match_indices('-').filter_map(|(position, _)| self.pod_with_volumes(&key[..position]));
            queue.extend(pods.map(|pod| pod.key.clone()));
        } else if change.last.summary.has_ephemeral_volumes {
            queue.push(key.clone());
        }
    }

    async fn reconcile(&self, key: &String, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let mut notices = Vec::new();
        let mut outcome = TaskOutcome::DONE;
        let stored = self.pod_with_volumes(key);
        if let Some(pod) = stored.as_ref().and_then(|entry| entry.object.as_pod()) {
            let registry = &self.chain.registry;
            for step in ephemeral::plan(pod, &*registry.cache) {
                let written = match step {
                    EphemeralStep::Create(claim) => self.create(claim.into()).await,
                    EphemeralStep::Put(claim) => {
                        write_unless_changed(registry, claim.into(), UpdateDecision::put).await.map(drop)
                    }
                    // Only a change to the PVC can resolve the conflict, so the task needs no retry.
                    EphemeralStep::Conflict(why) => {
                        notices.push(failure(pod, &why));
                        Ok(())
                    }
                };
                if let Err(error) = written {
                    notices.push(failure(pod, &error.to_string()));
                    outcome = TaskOutcome::Failed { refusal: None };
                }
            }
        }

        self.reporter.report(&self.chain.recorder, key, notices);
        Ok(outcome)
    }
}

fn failure(pod: &Pod, why: &str) -> StorageNotice {
    StorageNotice::warning(Kind::Pod, pod.meta(), "FailedBinding", format!("an ephemeral volume gets no PVC: {why}"))
}
