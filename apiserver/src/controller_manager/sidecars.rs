//! Rolls out Sidecar objects, which inject a container into the pods that they select. Each Sidecar has a work queue
//! task that computes and executes a *plan* (the writes of one reconcile pass), and keeps state between plans.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream};
use minipod_api_types::SharedObject;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{LeaderElection, TaskOutcome};
use minipod_component_base::lock;
use minipod_controllers::{
    ControllerTask,
    sidecar::{self, RolloutMemory, SidecarPlan},
    throttle::WriteThrottle,
};
use minipod_decisions::{
    ObjectRef, PlanContext,
    sidecar::{FailedSidecarChange, TemplateTrial, versions::SidecarChange},
};
use minipod_proto::Kind;

use super::{Controllers, perform::WRITES_AT_ONCE};

/// Maximum number of pods that one plan changes, so that a failure or a pause stops a large step soon.
const CHANGES_PER_PLAN: usize = 512;
/// Every pod status report triggers a plan, and every plan reads all pods. So a task cools down after each plan: for at
/// least this long, and for [`COOLDOWN_FACTOR`] times the plan's duration.
const MIN_COOLDOWN: Duration = Duration::from_millis(50);
const COOLDOWN_FACTOR: u32 = 10;
/// A machine that stalls during a plan must not delay a rollback.
const MAX_COOLDOWN: Duration = Duration::from_secs(2);

/// The state that the Sidecar tasks keep and share.
#[derive(Default)]
pub(super) struct SidecarRollouts {
    /// A task removes its entry while it runs.
    memories: Mutex<HashMap<ControllerTask, RolloutMemory>>,
    /// The workloads whose pods each running task changes. A task holds the lock while it plans, so that two Sidecars
    /// do not both use the limit of one workload.
    busy: tokio::sync::Mutex<HashMap<ControllerTask, HashSet<String>>>,
}

impl SidecarRollouts {
    /// Remembers a terminated pod for the task's next plan, in case it is deleted before then.
    pub fn note_ended(&self, task: &ControllerTask, pod: &Arc<CachedObject>) {
        lock(&self.memories).entry(task.clone()).or_default().note_pod(SharedObject(Arc::<CachedObject>::clone(pod)));
    }

    fn put_back(&self, task: &ControllerTask, mut memory: RolloutMemory) {
        let mut memories = lock(&self.memories);
        memory.take_pods_of(memories.remove(task).unwrap_or_default());
        if !memory.is_empty() {
            memories.insert(task.clone(), memory);
        }
    }
}

impl Controllers {
    /// Computes and executes the plan for a Sidecar.
    pub(super) async fn step_sidecar(&self, task: &ControllerTask, object: (Kind, &str)) -> TaskOutcome {
        let mut busy = self.rollouts.busy.lock().await;
        let mut memory = lock(&self.rollouts.memories).remove(task).unwrap_or_default();
        let began = Instant::now();
        let now = self.chain.registry.now();
        let of_others: HashSet<String> = busy.values().flatten().cloned().collect();
        let node_responses = &self.queries.responses(task);
        let mut plan =
            sidecar::plan(object, &mut memory, &of_others, &PlanContext { now, node_responses, ..self.context(None) });
        busy.insert(task.clone(), std::mem::take(&mut plan.workloads));
        drop(busy);
        self.query_nodes(task, std::mem::take(&mut plan.plan.node_queries));

        let rested_at = began + (began.elapsed() * COOLDOWN_FACTOR).clamp(MIN_COOLDOWN, MAX_COOLDOWN);
        let outcome = self.perform_sidecar(task, plan, &mut memory).await;
        self.rollouts.busy.lock().await.remove(task);
        self.rollouts.put_back(task, memory);
        tokio::time::sleep_until(rested_at.into()).await;
        outcome
    }

    async fn perform_sidecar(
        &self,
        task: &ControllerTask,
        planned: SidecarPlan,
        memory: &mut RolloutMemory,
    ) -> TaskOutcome {
        let SidecarPlan { plan, trials, mut changes, templates, .. } = planned;
        let outcome = self.perform_as_leader(task, plan, &mut WriteThrottle::default()).await;
        if (changes.is_empty() && templates.is_empty()) || !matches!(outcome, TaskOutcome::Done { .. }) {
            return outcome;
        }
        if !self.leader.confirm().await {
            return TaskOutcome::Outdated;
        }

        changes.truncate(CHANGES_PER_PLAN);
        let mut failed = self.change_sidecars(trials, true).await;
        failed.retain(|(_, failure)| failure.blames_revision);
        if failed.is_empty() {
            failed = self.change_sidecars(changes, false).await;
        }

        memory.failed_updates.extend(failed);
        for (trial, refusal) in self.try_templates(templates).await {
            memory.templates.note(trial, refusal);
        }

        super::until_cached(&self.chain.registry).await;
        // A failed pod update triggers no task, so run again to show it in the status.
        TaskOutcome::Done { again_at: Some(Instant::now()) }
    }

    async fn try_templates(&self, trials: Vec<TemplateTrial>) -> Vec<(TemplateTrial, Option<String>)> {
        let attempts = stream::iter(trials).map(|trial| async move {
            let refusal = self.chain.try_template(&trial).await;
            (trial, refusal)
        });
        attempts.buffer_unordered(WRITES_AT_ONCE).collect().await
    }

    /// Returns the failures, each with the uid of its pod.
    async fn change_sidecars(
        &self,
        changes: Vec<(ObjectRef, SidecarChange)>,
        dry_run: bool,
    ) -> Vec<(String, FailedSidecarChange)> {
        let attempts = stream::iter(changes).map(|(target, change)| async move {
            let failure = self.chain.change_sidecar(&target, change, dry_run).await.err()?;
            Some((target.uid, failure))
        });
        attempts.buffer_unordered(WRITES_AT_ONCE).filter_map(std::future::ready).collect().await
    }
}
