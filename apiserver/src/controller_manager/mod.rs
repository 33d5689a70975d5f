//! Runs the workload controllers inside the API server, on the loop of `minipod_apiserver_runtime`.
//!
//! `Controllers` drives the workload controllers of the crate minipod-controllers. For each *task* (work queue item)
//! they compute a *plan*: a list of writes. A throttle holds back writes that repeatedly have no effect.
//!
//! ```text
//!  cache ──changes──▶ Triggers ──tasks──▶ queue ──▶ plan ──▶ throttle ──writes──▶ perform ──▶ store ──▶ cache
//! ```
//!
//! Only the [`Leader`] executes plans, through the write chain (defaulting, admission and validation). A task counts as
//! running until the cache reflects its writes, so that its next plan sees them.

mod autoscalers;
mod built_in;
mod failed_rollouts;
mod in_place;
mod node_queries;
mod orphaning;
mod pending_queries;
mod perform;
mod setup;
mod sidecars;
mod wake_checks;

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use minipod_api_types::{ClusterView, image_updates};
use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_outbound::Outbound;
use minipod_apiserver_runtime::{
    Controller, Leader, LeaderElection, ObjectChange, QueueMetrics, RunsOn, Runtime, TaskOutcome, TaskQueue,
    runner::{self, STANDBY_POLL_INTERVAL},
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::{chain::WriteChain, registry};
use minipod_clock::Timers;
use minipod_component_base::{lock, shutdown::Shutdown};
use minipod_controllers::{ControllerTask, Triggers, autoscaler, sidecar, throttle::WriteThrottle};
use minipod_decisions::{ControllerPlan, PlanContext};
use minipod_proto::{Kind, v1::Time};
use setup::SetupController;
use tokio::sync::{Semaphore, SetOnce};

/// The default limit on concurrent tasks. About this many writes fit into one datastore transaction.
pub const TASKS_AT_ONCE: usize = 128;

/// Starts the workload controllers, and the setup that they wait for. At most `tasks_at_once` tasks run concurrently.
pub fn start(runtime: &Runtime, outbound: Arc<Outbound>, gateway: GatewayTables, tasks_at_once: usize) {
    let setup = SetupController { chain: Arc::clone(&runtime.chain), is_done: Arc::default() };
    let controllers = Controllers::new(runtime, outbound, gateway, tasks_at_once);

    // Not `Runtime::spawn`, because the leader resigns after the shutdown has begun.
    tokio::spawn(controllers.run(Arc::clone(&setup.is_done), runtime.shutdown.clone()));
    runtime.start_controller(setup);
}

/// The state that all tasks of the workload controllers share.
struct Controllers {
    chain: Arc<WriteChain>,
    tunnels: Arc<Tunnels>,
    outbound: Arc<Outbound>,
    gateway: GatewayTables,
    /// Maximum number of tasks that run at the same time. Autoscalers do not count.
    tasks_at_once: usize,
    /// Limits how many autoscalers query the nodes concurrently.
    measurements: Semaphore,
    leader: Arc<Leader>,
    queue_metrics: QueueMetrics,
    triggers: Mutex<Triggers>,
    /// The history of each HorizontalPodAutoscaler, by `namespace/name`.
    histories: Mutex<HashMap<String, autoscaler::ScalingHistory>>,
    rollouts: sidecars::SidecarRollouts,
    /// The throttles that have seen ineffective writes. A task removes its entry while it runs.
    throttles: Mutex<HashMap<ControllerTask, WriteThrottle>>,
    wake_checks: wake_checks::WakeChecks,
    running: orphaning::RunningTasks,
    queries: Arc<pending_queries::PendingQueries>,
}

impl Controllers {
    fn new(
        runtime: &Runtime,
        outbound: Arc<Outbound>,
        gateway: GatewayTables,
        tasks_at_once: usize,
    ) -> Arc<Controllers> {
        Arc::new(Controllers {
            chain: Arc::clone(&runtime.chain),
            tunnels: Arc::clone(&runtime.tunnels),
            outbound,
            gateway,
            tasks_at_once,
            measurements: Semaphore::new(tasks_at_once),
            leader: Arc::clone(&runtime.leader),
            queue_metrics: QueueMetrics::new(&runtime.metrics, Self::NAME),
            triggers: Mutex::default(),
            histories: Mutex::default(),
            rollouts: sidecars::SidecarRollouts::default(),
            throttles: Mutex::default(),
            wake_checks: wake_checks::WakeChecks::default(),
            running: orphaning::RunningTasks::default(),
            queries: Arc::default(),
        })
    }

    fn cache(&self) -> &Cache {
        &self.chain.registry.cache
    }

    /// Runs from the completion of [`setup`] until shutdown, whenever the cluster settings enable the controllers.
    async fn run(self: Arc<Self>, is_set_up: Arc<SetOnce<()>>, shutdown: Shutdown) {
        let registry = &self.chain.registry;
        let follow_settings = async {
            is_set_up.wait().await;
            loop {
                registry.settings.until(|now| now.has_controllers).await;
                // The controllers are safe to cancel at any point, just as when the process is killed.
                tokio::select! {
                    () = runner::run(Arc::clone(&self), Arc::clone(registry), self.queue_metrics.clone()) => {}
                    () = self.check_stopped() => {}
                    _ = registry.settings.until(|now| !now.has_controllers) => {}
                }
            }
        };
        tokio::select! {
            () = follow_settings => {}
            () = shutdown.requested() => self.leader.resign().await,
        }
    }

    /// Drops what the controllers remember of a removed object.
    fn forget(&self, kind: Kind, key: &str, queue: &mut TaskQueue<ControllerTask>) {
        let control = ControllerTask::Control(kind, key.to_owned());
        lock(&self.throttles).remove(&control);
        self.queries.forget(&control);
        queue.forget(control);
        queue.forget(ControllerTask::Collect(kind, key.to_owned()));
        if image_updates::KINDS.contains(&kind) {
            let updates = ControllerTask::UpdateImages(kind, key.to_owned());
            self.queries.forget(&updates);
            queue.forget(updates);
        }
        if kind == Kind::HorizontalPodAutoscaler {
            lock(&self.histories).remove(key);
        }
    }

    /// The tasks triggered by a change to a webhook, an admission policy or a CRD.
    fn after_extension(&self, changed: &CachedObject) -> Vec<ControllerTask> {
        match changed.object.stored_kind() {
            // The writes that were held back may have an effect now.
            Kind::MutatingWebhookConfiguration
            | Kind::MutatingAdmissionPolicy
            | Kind::MutatingAdmissionPolicyBinding => lock(&self.throttles).drain().map(|(task, _)| task).collect(),
            // An object that referenced its owner before the owner's kind was defined has no other trigger.
            Kind::CustomResourceDefinition if changed.summary.is_terminating => {
                let needs_it =
                    |object: &_| minipod_controllers::collector::needs_definition(self.cache(), object, &changed.key);
                let dependents = self.cache().owned_where(needs_it);
                dependents
                    .iter()
                    .map(|entry| ControllerTask::Collect(entry.object.stored_kind(), entry.key.clone()))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    fn context<'a>(&'a self, refusal: Option<&'a str>) -> PlanContext<'a> {
        let Timers { now_ms, steady_since_ms } = Timers::now();
        PlanContext {
            steady_since_ms,
            last_refusal: refusal,
            ..PlanContext::new(self.cache(), Time::from_unix_ms(now_ms))
        }
    }

    /// Computes and executes the plan for a task.
    async fn step(&self, task: &ControllerTask, refusal: Option<String>) -> TaskOutcome {
        if let ControllerTask::Control(kind @ (Kind::Sidecar | Kind::ClusterSidecar), key) = task {
            return Box::pin(self.step_sidecar(task, (*kind, key))).await;
        }
        if let Some(outcome) = self.check_before_stop(task).await {
            return outcome;
        }

        self.keep_last_lines(task).await;
        let mut throttle = lock(&self.throttles).remove(task).unwrap_or_default();
        let refusal = refusal.or_else(|| throttle.refusal().map(str::to_owned));
        let outcome = self.step_with(task, refusal.as_deref(), &mut throttle).await;
        if let ControllerTask::Control(kind, key) = task
            && !throttle.is_idle()
            && self.cache().has(*kind, key)
        {
            lock(&self.throttles).insert(task.clone(), throttle);
        }

        outcome
    }

    async fn step_with(
        &self,
        task: &ControllerTask,
        refusal: Option<&str>,
        throttle: &mut WriteThrottle,
    ) -> TaskOutcome {
        let mut plan = match task {
            ControllerTask::Control(Kind::HorizontalPodAutoscaler, key) => {
                Box::pin(self.plan_autoscaler(key, refusal)).await
            }
            ControllerTask::Control(..) | ControllerTask::UpdateImages(..) => {
                let node_responses = &self.queries.responses(task);
                minipod_controllers::plan(task, &PlanContext { node_responses, ..self.context(refusal) })
            }
            ControllerTask::Collect(kind, key) => self.plan_collection(task, *kind, key),
        };
        self.query_nodes(task, std::mem::take(&mut plan.node_queries));

        // The garbage collector needs no throttle: it only removes things, and no mutating webhook can undo that.
        if let ControllerTask::Control(kind, key) = task
            && let Some(subject) = ClusterView::get(self.cache(), *kind, key)
        {
            throttle.hold(&mut plan, &subject, &self.context(refusal));
        }

        self.perform_as_leader(task, plan, throttle).await
    }

    /// Executes a plan if this server is still the leader, and waits until the cache reflects its writes.
    async fn perform_as_leader(
        &self,
        task: &ControllerTask,
        plan: ControllerPlan,
        throttle: &mut WriteThrottle,
    ) -> TaskOutcome {
        let registry = &self.chain.registry;
        let wait_ms = |at: Time| u64::try_from(at.unix_ms() - registry.now().unix_ms()).unwrap_or(0);
        let again_at = plan.again_at.map(|at| Instant::now() + Duration::from_millis(wait_ms(at).min(3_600_000) + 1));
        if plan.writes.is_empty() && plan.events.is_empty() && plan.warning.is_none() {
            return TaskOutcome::Done { again_at };
        }
        if !self.leader.confirm().await {
            return TaskOutcome::Outdated;
        }

        let outcome = self.perform(task, plan, throttle).await;
        until_cached(registry).await;
        outcome.err().unwrap_or(TaskOutcome::Done { again_at })
    }
}

/// Waits until the cache reflects all writes that the datastore has accepted.
async fn until_cached(registry: &registry::Registry) {
    while registry.catch_up().await.is_err() {
        tokio::time::sleep(STANDBY_POLL_INTERVAL).await;
    }
}

impl Controller for Controllers {
    type Key = ControllerTask;

    const NAME: &'static str = "controllers";

    fn watches(_: Kind) -> bool {
        true
    }

    fn signals(&self) -> BoxStream<'_, ControllerTask> {
        stream::repeat(()).then(|()| self.queries.next_responded()).boxed()
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::Leader(&self.leader)
    }

    fn max_running(&self) -> usize {
        self.tasks_at_once
    }

    /// Autoscalers wait for external services, so they must not occupy the slots of other tasks.
    fn counts_as_running(task: &ControllerTask) -> bool {
        !matches!(task, ControllerTask::Control(Kind::HorizontalPodAutoscaler, _))
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, _: &mut TaskQueue<ControllerTask>) {
        *lock(&self.triggers) = Triggers::default();
        self.delete_unused_last_lines();
        listed.retain(|entry| has_own_task(entry));
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<ControllerTask>) {
        let [old, new] = [change.before, change.after].map(|state| state.map(|entry| entry.object.peek_metadata()));
        let entry = change.last;
        if change.after.is_none()
            && let Some(kind) = old.as_ref().and_then(|object| object.kind_of())
        {
            self.forget(kind, &entry.key, queue);
        }

        queue.extend(self.after_extension(entry));
        self.forget_last_lines(old.as_deref(), new.as_deref());

        // The Sidecar object that injected a container may be deleted, or may no longer select the pod.
        let sources = entry.summary.helpers.iter().flat_map(|helpers| &helpers.sources);
        let pod = new.as_ref().or(old.as_ref()).and_then(|object| object.as_pod());
        for task in sources.filter_map(|source| sidecar::task_of_source(source, entry.namespace())) {
            if pod.is_some_and(|pod| pod.is_terminal()) && self.leader.may_lead() {
                self.rollouts.note_ended(&task, entry);
            }
            queue.push(task);
        }

        queue.extend(lock(&self.triggers).after(self.cache(), old.as_deref(), new.as_deref()));
    }

    async fn reconcile(&self, task: &ControllerTask, refusal: Option<String>) -> Result<TaskOutcome, ApiError> {
        let _running = self.running.start(task);
        Ok(self.step(task, refusal).await)
    }
}

/// Whether an object may need a task that no other object triggers. A new node or pod triggers the tasks of workloads
/// and Services, but these trigger their own tasks too. That leaves the garbage collector and deleted Sidecars.
fn has_own_task(entry: &CachedObject) -> bool {
    !matches!(entry.object.stored_kind(), Kind::Node | Kind::Pod)
        || entry.summary.has_owners
        || entry.summary.is_terminating
        || entry.summary.helpers.is_some()
}
