//! Binds PersistentVolumes to claims and releases them. A step does nothing if its object has changed since the plan.

use std::sync::Arc;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{chain::WriteChain, registry::Verdict};
use minipod_controllers::volumes::{self, BindingPlan, Step};
use minipod_proto::{Kind, v1::Object};

use super::reporter::Reporter;
use crate::controller_manager::{Controller, ObjectChange, Outcome, Queue, RunsOn};

/// Has a task for each volume and each claim.
pub(crate) struct VolumeBindingController {
    chain: Arc<WriteChain>,
    reporter: Reporter<(Kind, String)>,
    /// Claims take turns at writing volumes. Otherwise all claims of a class would choose the same free volume.
    turn: tokio::sync::Mutex<()>,
}

impl VolumeBindingController {
    pub fn new(chain: Arc<WriteChain>) -> VolumeBindingController {
        VolumeBindingController { chain, reporter: Reporter::new(), turn: tokio::sync::Mutex::default() }
    }

    fn plan(&self, (kind, key): &(Kind, String)) -> BindingPlan {
        let registry = &self.chain.registry;
        if *kind == Kind::PersistentVolume {
            return volumes::plan_volume(key, &*registry.cache, registry.now());
        }
        let stored = registry.cache.get(*kind, key);
        let Some(claim) = stored.as_ref().and_then(|entry| entry.object.as_claim()) else {
            return BindingPlan::default();
        };
        volumes::plan_claim(claim, &registry.storage_index(), &*registry.cache)
    }
}

impl Controller for VolumeBindingController {
    type Key = (Kind, String);

    const NAME: &'static str = "volumes";

    fn follows(kind: Kind) -> bool {
        matches!(kind, Kind::PersistentVolume | Kind::PersistentVolumeClaim | Kind::StorageClass | Kind::Node)
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, queue: &mut Queue<Self::Key>) {
        let all = listed.drain(..).map(|entry| (entry.object.stored_kind(), entry.key.clone()));
        queue.extend(all.filter(|(kind, _)| matches!(kind, Kind::PersistentVolume | Kind::PersistentVolumeClaim)));
        queue.extend(self.reporter.tasks());
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut Queue<Self::Key>) {
        if change.kind != Kind::Node || change.after.is_none() {
            let registry = &self.chain.registry;
            let [old, new] = [change.before, change.after].map(|state| state.map(|entry| entry.object.peek()));
            let states = (old.as_deref(), new.as_deref());
            queue.extend(volumes::binding_tasks_after(states, &registry.storage_index(), &*registry.cache));
        }
    }

    async fn reconcile(&self, task: &Self::Key, _: Option<String>) -> Result<Outcome, ApiError> {
        let mut plan = self.plan(task);
        let writes_other_kind = matches!(&plan.step, Some(Step::Put(object)) if object.kind_of() != Some(task.0));
        let turn = if writes_other_kind { Some(self.turn.lock().await) } else { None };
        if turn.is_some() {
            plan = self.plan(task);
        }
        self.reporter.report(&self.chain.recorder, task, plan.notice);
        if let Some(step) = plan.step {
            perform(&self.chain, step).await?;
        }
        Ok(Outcome::DONE)
    }
}

/// Performs a step, and waits until the cache shows it.
pub(super) async fn perform(chain: &WriteChain, step: Step) -> Result<(), ApiError> {
    let (object, is_removal) = match step {
        Step::Create(volume) => {
            chain.create_if_missing(volume).await?;
            return chain.registry.catch_up().await;
        }
        Step::Put(object) => (object, false),
        Step::Remove(volume) => (volume, true),
    };
    let Some(kind) = object.kind_of() else { return Ok(()) };
    let decide = |stored: &Object| {
        Ok(match stored.meta().resource_version == object.meta().resource_version {
            false => Verdict::Keep,
            true if is_removal => Verdict::Remove,
            true => Verdict::put(object.clone()),
        })
    };
    match chain.registry.modify_without_admission(kind, &object.key(), decide).await {
        Ok(written) => chain.registry.cache.reach(written.revision).await,
        Err(ApiError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
