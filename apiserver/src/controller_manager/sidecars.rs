//! Performs the plans for Sidecars, and remembers the changes of pods that have failed.

use std::{
    sync::PoisonError,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream};
use minipod_controllers::{
    Context, ObjectRef, Task,
    brake::Brake,
    sidecar::{self, Setback, Setbacks, SidecarPlan, versions::HelperChange},
};
use minipod_proto::Kind;

use super::{Controllers, perform::WRITES_AT_ONCE, queue::Outcome};

/// Maximum number of pods that one plan changes, so that a failure or a pause stops a large step soon.
const CHANGES_PER_PLAN: usize = 512;
/// Each report of a pod triggers a plan, and each plan reads all pods. So a task rests after a plan: for at least this
/// time, and for [`REST_FACTOR`] times as long as the plan took.
const SHORTEST_REST: Duration = Duration::from_millis(50);
const REST_FACTOR: u32 = 10;
/// A machine that stalls during a plan must not delay a rollback.
const LONGEST_REST: Duration = Duration::from_secs(2);

impl Controllers {
    /// Makes the plan for a Sidecar and performs it.
    pub(super) async fn step_sidecar(&self, task: &Task, object: (Kind, &str)) -> Outcome {
        let all_setbacks = || self.setbacks.lock().unwrap_or_else(PoisonError::into_inner);
        let mut setbacks = all_setbacks().remove(task).unwrap_or_default();
        let began = Instant::now();
        let now = self.chain.registry.now();
        let plan = sidecar::plan(object, &mut setbacks, &Context { view: self.cache(), now, refusal: None });
        let rested_at = began + (began.elapsed() * REST_FACTOR).clamp(SHORTEST_REST, LONGEST_REST);
        let outcome = self.perform_sidecar(task, plan, &mut setbacks).await;
        if !setbacks.is_empty() {
            all_setbacks().insert(task.clone(), setbacks);
        }
        tokio::time::sleep_until(rested_at.into()).await;
        outcome
    }

    async fn perform_sidecar(&self, task: &Task, planned: SidecarPlan, setbacks: &mut Setbacks) -> Outcome {
        let SidecarPlan { plan, trials, mut changes } = planned;
        let outcome = self.perform_as_leader(task, plan, &mut Brake::default()).await;
        if changes.is_empty() || !matches!(outcome, Outcome::Done { .. }) {
            return outcome;
        }
        if !self.leader.confirm().await {
            return Outcome::Outdated;
        }
        changes.truncate(CHANGES_PER_PLAN);
        let mut failed = self.change_helpers(trials, true).await;
        failed.retain(|(_, setback)| setback.blames_revision);
        if failed.is_empty() {
            failed = self.change_helpers(changes, false).await;
        }
        setbacks.extend(failed);
        self.until_cached().await;
        // A failed change triggers nothing, and the status has to show it.
        Outcome::Done { again_at: Some(Instant::now()) }
    }

    /// Returns the failures, each with the uid of its pod.
    async fn change_helpers(&self, changes: Vec<(ObjectRef, HelperChange)>, dry_run: bool) -> Vec<(String, Setback)> {
        let attempts = stream::iter(changes).map(|(target, change)| async move {
            let setback = self.chain.change_helper(&target, change, dry_run).await.err()?;
            Some((target.uid, setback))
        });
        attempts.buffer_unordered(WRITES_AT_ONCE).filter_map(std::future::ready).collect().await
    }
}
