//! Binds PersistentVolumes to PVCs and releases them. Each reconcile pass plans its writes from the cache, and skips a
//! write if its object has changed since.

use std::sync::Arc;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{
    Controller, ObjectChange, RunsOn, TaskOutcome, TaskQueue, writes::write_unless_changed,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{chain::WriteChain, registry::UpdateDecision};
use minipod_proto::Kind;

use super::{
    plan::{self, BindingPlan, BindingStep},
    reporter::NoticeReporter,
};

/// Reconciles each PersistentVolume and each PVC.
pub(crate) struct VolumeBindingController {
    chain: Arc<WriteChain>,
    reporter: NoticeReporter<(Kind, String)>,
    /// Serializes writes to volumes. Otherwise all PVCs of a class would pick the same free volume.
    turn: tokio::sync::Mutex<()>,
}

impl VolumeBindingController {
    pub fn new(chain: Arc<WriteChain>) -> VolumeBindingController {
        VolumeBindingController { chain, reporter: NoticeReporter::new(), turn: tokio::sync::Mutex::default() }
    }

    fn plan(&self, (kind, key): &(Kind, String)) -> BindingPlan {
        let registry = &self.chain.registry;
        if *kind == Kind::PersistentVolume {
            return plan::plan_volume(key, &*registry.cache, registry.now());
        }
        let stored = registry.cache.get(*kind, key);
        let Some(claim) = stored.as_ref().and_then(|entry| entry.object.as_claim()) else {
            return BindingPlan::default();
        };
        plan::plan_claim(claim, &registry.storage_index(), &*registry.cache)
    }
}

impl Controller for VolumeBindingController {
    type Key = (Kind, String);

    const NAME: &'static str = "volumes";

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::PersistentVolume | Kind::PersistentVolumeClaim | Kind::StorageClass | Kind::Node)
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<Self::Key>) {
        let all = listed.drain(..).map(|entry| (entry.object.stored_kind(), entry.key.clone()));
        queue.extend(all.filter(|(kind, _)| matches!(kind, Kind::PersistentVolume | Kind::PersistentVolumeClaim)));
        queue.extend(self.reporter.tasks());
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<Self::Key>) {
        if change.kind != Kind::Node || change.after.is_none() {
            let registry = &self.chain.registry;
            let [old, new] = [change.before, change.after].map(|state| state.map(|entry| entry.object.peek()));
            let states = (old.as_deref(), new.as_deref());
            queue.extend(plan::binding_tasks_after(states, &registry.storage_index(), &*registry.cache));
        }
    }

    async fn reconcile(&self, task: &Self::Key, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let mut plan = self.plan(task);
        let writes_other_kind =
            matches!(&plan.step, Some(BindingStep::Put(object)) if object.kind_of() != Some(task.0));
        let turn = if writes_other_kind { Some(self.turn.lock().await) } else { None };
        if turn.is_some() {
            plan = self.plan(task);
        }

        self.reporter.report(&self.chain.recorder, task, plan.notice);
        let registry = &self.chain.registry;
        match plan.step {
            Some(BindingStep::Create(volume)) => {
                self.chain.create_if_missing(volume).await?;
                registry.catch_up().await?;
            }
            Some(BindingStep::Put(object)) => _ = write_unless_changed(registry, object, UpdateDecision::put).await?,
            Some(BindingStep::Remove(volume)) => {
                _ = write_unless_changed(registry, volume, |_| UpdateDecision::Delete).await?
            }
            None => {}
        }

        Ok(TaskOutcome::DONE)
    }
}
