//! Spawns a task for each step that the node agent has planned for a pod. A step is one action for the pod, such as
//! pulling an image or starting a container.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Worker;
use crate::clock::wall_us;
use crate::pod::execute::{StepContext, StepError, StepOutput, perform};
use crate::pod::plan::Plan;
use crate::pod::plan::model::Step;

/// The steps that are running.
#[derive(Default)]
pub(super) struct RunningSteps {
    /// One task per step. It returns the step with its outcome.
    pub tasks: JoinSet<(Step, Result<StepOutput, StepError>)>,
    /// For each running step that fetches images, the signal that cancels it.
    pub fetching: BTreeMap<Step, Arc<Notify>>,
}

impl Worker {
    /// Cancels `steps`, which fetch images that are not needed any more.
    pub(super) fn cancel_fetches(&self, steps: &[Step]) {
        for cancelled in steps.iter().filter_map(|step| self.steps.fetching.get(step)) {
            cancelled.notify_one();
        }
    }

    /// Starts the steps of a plan that was computed at `now_ms`. The grace periods in the plan count from that time.
    pub(super) fn begin_steps(&mut self, plan: &Plan, now_ms: u64) {
        for planned in &plan.steps {
            let step = planned.step.clone();
            tracing::debug!(pod = %self.spec.display_name, ?step, why = planned.why, "step");
            self.observed.in_flight.insert(step.clone());
            self.observed.blocked.remove(&step.without_grace());
            self.record_retry_inputs(&step);
            self.record.stages.step_began(&step, &self.spec, wall_us());

            match &step {
                // Set these flags before the step finishes, because a failed step can leave some directories behind.
                Step::EnsurePodDir => {
                    self.observed.data = true;
                    self.observed.logs = true;
                }
                Step::AttachNetwork { .. } => self.observed.network_held = true,
                Step::KillContainer { name, grace_ms } => self.record_kill(name, now_ms + grace_ms),
                Step::CreateSandbox { .. } => {
                    self.count_start();
                    self.observed.pod_applied = Some(self.spec.resources);
                    // This step may set up the pod's network too.
                    self.observed.network_held |= !self.spec.host_network;
                }
                Step::StartContainer { name, .. } => {
                    let spec = self.spec.container(name);
                    let observed = self.observed.containers.entry(name.clone()).or_default();
                    observed.applied = spec.map(|container| container.resources);
                    observed.started_from = spec.map(|container| container.image.clone()).unwrap_or_default();
                    observed.started_version = spec.map_or(0, |container| container.version);
                    // Saved before the container starts. If the agent dies during the start, the next agent cannot get
                    // these values from the pod's supervisor (shim).
                    self.save();
                }
                _ => {}
            }

            let context = self.context(&step);
            self.steps.tasks.spawn(async move {
                let outcome = perform(context, &step).await;
                (step, outcome)
            });
        }
    }

    /// Frees the maps that only running steps need. A B-tree keeps its last node when it becomes empty.
    pub(super) fn free_step_state(&mut self) {
        if !self.observed.in_flight.is_empty() {
            return;
        }

        self.observed.in_flight = BTreeSet::new();
        self.steps.fetching = BTreeMap::new();
        if self.retry_inputs.is_empty() {
            self.retry_inputs = BTreeMap::new();
        }
    }

    /// Collects the data that the step's task needs. For a step that fetches images, also registers its cancel signal.
    pub(super) fn context(&mut self, step: &Step) -> StepContext {
        let container = step.container().unwrap_or_default();
        let cancelled = Arc::default();
        if step.fetches() {
            self.steps.fetching.insert(step.clone(), Arc::clone(&cancelled));
        }

        StepContext {
            host: self.host.clone(),
            uid: self.uid.clone(),
            pod: self.pod.clone(),
            shim: self.supervisor.shim.clone(),
            image: self.images.get(container).cloned(),
            attempt: self.observed.container(container).run.as_ref().map_or(0, |run| run.attempt),
            sandbox: self.observed.sandbox_attempt,
            record: self.record.clone(),
            state: self.state.subscribe(),
            cancelled,
        }
    }
}
