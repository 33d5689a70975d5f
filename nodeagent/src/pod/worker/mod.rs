//! The pod worker: the node agent's task for one pod. In a loop it plans the next steps, starts them, reports the pod's
//! status and waits for the next event.
//!
//! The worker owns the whole state of its pod. Steps run as separate tasks and return their outcome to the worker. So
//! the state needs no lock, and the same step never runs twice at the same time. [`crate::pod::plan`] decides which
//! steps to take, and [`crate::pod::execute`] performs them.
//!
//! The pod's containers are children of a separate process, the supervisor (`Shim`), which sends events to the worker.
//! A *run* is one execution of a container. A pod that fails over on node loss needs a *lease*, a time-limited
//! permission to run. `SleepTracker` covers pods that are frozen or scaled to zero when idle.

mod app_ports;
mod counting;
mod desired;
#[cfg(test)]
mod diagnosis_tests;
mod draining;
#[cfg(test)]
mod exit_tests;
mod gaps;
mod in_place;
mod lease;
mod lingering;
#[cfg(test)]
mod memory_tests;
mod outcomes;
mod probing;
mod reporting;
#[cfg(test)]
mod request_tests;
mod requests;
mod resizing;
mod retry_inputs;
mod sidecars;
mod sleep;
mod sole_writer;
mod spawner;
mod start_slot;
mod steps;
mod supervisor;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use minipod_proto::v1::Pod;
use tokio::sync::{mpsc, watch};

use crate::api::events::Severity;
use crate::clock::{boot_ms, wall_ms, wall_us};
use crate::image::ImageRecord;
use crate::manifest::{CRITICAL_PRIORITY, Uid, any_container};
use crate::node::admission;
use crate::pod::execute::{StepError, StepOutput};
use crate::pod::host::PodHost;
use crate::pod::plan::model::{Image, ObservedContainer, ObservedPod, PodRejection, PodSpecView, REPLACED, Step};
use crate::pod::plan::view::{PodView, StateView};
use crate::pod::plan::{DEADLINE_EXCEEDED, Plan, plan, sandbox_restart, shutdown};
use crate::pod::pods::Desired;
use crate::pod::record::{self, LastWrite, Record};
use crate::pod::shim::ShimEvent;
use crate::pod::spec_view::{granted, pod_spec_view};
use crate::pod::stages::Stages;
use crate::pod::state::{LatestRun, PodState, WorkerRequest};
use gaps::GapReadiness;
use lease::Lease;
use outcomes::Failures;
use probing::{ProbeResult, RunningProbes};
use reporting::Reports;
use retry_inputs::RetryInputs;
use sleep::SleepTracker;
use start_slot::StartSlot;
use steps::RunningSteps;
use supervisor::Supervisor;

pub use spawner::WorkerSpawner;

/// The longest time that the worker waits for an event. The runtime's timers stop while the machine is suspended, but
/// the boot clock keeps running. So the worker checks at least this often whether something is due.
const LONGEST_SLEEP_MS: u64 = 60_000;

/// The task of one pod.
struct Worker {
    host: Arc<PodHost>,
    uid: Uid,
    desired: watch::Receiver<Desired>,
    /// The newest version of the pod.
    pod: Arc<Pod>,
    /// The planner's view of `pod`.
    spec: PodSpecView,
    /// The parts of the pod that exist on this node, and their states.
    observed: ObservedPod,
    /// The state that is checkpointed to disk to survive an agent restart.
    record: Record,
    /// Identifies what was last written for `record`, to skip a write without changes.
    last_write: LastWrite,
    /// Whether `record` has changes whose write may wait, see [`Worker::save_and_publish`].
    has_unsaved_changes: bool,
    /// The images that were prepared, by container.
    images: BTreeMap<String, Arc<ImageRecord>>,
    /// Set if the pod arrived while the node was under pressure, and the node therefore rejects the pod.
    refused_on_arrival: Option<PodRejection>,
    supervisor: Supervisor,
    lease: Lease,
    start_slot: StartSlot,
    steps: RunningSteps,
    failures: Failures,
    /// The inputs of the newest attempt to start a container, by container. An empty name stands for the attempt to
    /// create the pod's volumes.
    retry_inputs: BTreeMap<String, Box<RetryInputs>>,
    /// Signals that images were loaded or that ConfigMaps or Secrets have changed.
    start_inputs: watch::Receiver<()>,
    /// Signals a new address of the node, which is part of the pod's status.
    node_ip: watch::Receiver<std::net::IpAddr>,
    probes: RunningProbes,
    sleep: SleepTracker,
    gap: GapReadiness,
    /// Set from the stop signal of a deleted pod whose successor clients wait for.
    lingering: Option<Box<lingering::Lingering>>,
    /// Set once the pod has had an in-place update.
    in_place: Option<Box<in_place::InPlaceState>>,
    /// Old versions of injected sidecars that keep running until Services stop routing to their ports.
    drains: Vec<sidecars::Drain>,
    /// Set while a deletion or a requested restart waits for Services to stop routing to the pod.
    drain: Option<Box<draining::PodDrain>>,
    requests: mpsc::Receiver<Box<WorkerRequest>>,
    /// The requests that wait for their response.
    open_requests: Vec<WorkerRequest>,
    reports: Reports,
    /// The state that other tasks can see.
    state: watch::Sender<PodState>,
}

/// The event that the worker handles next.
enum Event {
    Desired,
    Step(Step, Result<StepOutput, StepError>),
    Shim(Option<Box<ShimEvent>>),
    Probe(ProbeResult),
    Request(Box<WorkerRequest>),
    /// Time has passed, or an input has changed that the worker reads in each loop iteration.
    PlanAgain,
    AgentExiting,
}

/// Why a worker has exited.
enum WorkerExit {
    /// The agent is exiting. The pod keeps running.
    AgentExiting,
    /// Nothing of the pod is left.
    PodRemoved {
        /// Whether the worker has reported this to the API server.
        is_reported: bool,
    },
}

impl Worker {
    /// Creates the worker and makes the pod visible to other tasks. Until [`Worker::run`] has determined the pod's
    /// state, these tasks have to wait.
    fn new(host: Arc<PodHost>, uid: Uid, mut desired: watch::Receiver<Desired>) -> Self {
        let pod = desired.borrow_and_update().pod.clone();
        let (sender, requests) = mpsc::channel(1);
        let state = watch::Sender::new(PodState { pod: pod.clone(), worker: Some(sender), ..PodState::default() });
        host.states.insert(&uid, state.subscribe());

        Self {
            uid,
            desired,
            spec: pod_spec_view(&pod),
            pod,
            observed: ObservedPod::default(),
            record: Record::default(),
            last_write: LastWrite::default(),
            has_unsaved_changes: false,
            images: BTreeMap::new(),
            refused_on_arrival: None,
            supervisor: Supervisor::default(),
            lease: Lease::default(),
            start_slot: StartSlot::Unneeded,
            steps: RunningSteps::default(),
            failures: Failures::default(),
            retry_inputs: BTreeMap::new(),
            start_inputs: host.start_inputs.subscribe(),
            node_ip: host.node.watch_ip(),
            probes: RunningProbes::default(),
            sleep: SleepTracker::default(),
            gap: GapReadiness::default(),
            lingering: None,
            in_place: None,
            drains: Vec::new(),
            drain: None,
            requests,
            open_requests: Vec::new(),
            reports: Reports { arrived_at: Some(Instant::now()), ..Reports::default() },
            state,
            host,
        }
    }

    /// Runs until nothing of the pod is left, or until the agent exits.
    async fn run(&mut self) -> WorkerExit {
        self.load_state().await;
        if !self.work().await {
            return WorkerExit::AgentExiting;
        }

        self.host.states.remove(&self.uid);
        self.host.metrics.counts().probes.remove(&self.uid);
        WorkerExit::PodRemoved { is_reported: self.reports.has_reported_end }
    }

    /// Updates the state that other tasks can see.
    fn publish_state(&self, status: &PodView) {
        let runs: BTreeMap<String, LatestRun> = self
            .observed
            .containers
            .iter()
            .filter_map(|(name, observed)| self.latest_run(name, observed, status).map(|run| (name.clone(), run)))
            .collect();
        let waiting = status.containers.iter().find_map(|view| match &view.state {
            StateView::Waiting { reason, message } if message.is_empty() => Some(format!("{}: {reason}", view.name)),
            StateView::Waiting { message, .. } => Some(format!("{}: {message}", view.name)),
            _ => None,
        });
        let images = self.images_in_use();
        let shim = &self.supervisor.shim;
        let is_stopped = shutdown::is_stopped(&self.spec, &self.observed);
        let has_ended = self.is_ending() && shutdown::has_no_process(&self.spec, &self.observed);

        self.state.send_if_modified(|state| {
            let same = state.is_known
                && state.is_stopped == is_stopped
                && state.has_ended == has_ended
                && state.runs == runs
                && state.waiting == waiting
                && state.images == images
                && Arc::ptr_eq(&state.pod, &self.pod)
                && state.shim == *shim;
            if !same {
                let pod = self.pod.clone();
                let stages = self.record.stages.clone();
                let worker = state.worker.take();
                *state = PodState {
                    pod,
                    shim: shim.clone(),
                    runs,
                    waiting,
                    is_known: true,
                    is_stopped,
                    has_ended,
                    images,
                    stages,
                    worker,
                };
            }
            !same
        });
    }

    /// Describes a container's latest run for other tasks. `None` if the container has never run.
    fn latest_run(&self, name: &str, observed: &ObservedContainer, status: &PodView) -> Option<LatestRun> {
        let run = observed.run.as_ref()?;
        let is_waiting =
            status.containers.iter().any(|view| view.name == name && matches!(view.state, StateView::Waiting { .. }));

        let previous = if is_waiting {
            // If the container waits for its next start, its status shows the run that has just exited as its last
            // state.
            Some(run.attempt)
        } else if observed.injected.is_some() && observed.previous.as_ref().is_some_and(|end| end.reason == REPLACED) {
            // Another version of this injected sidecar has run in between.
            None
        } else {
            run.attempt.checked_sub(1)
        };

        let started_wall_ms = run.started_wall_ms;
        Some(LatestRun { attempt: run.attempt, running: run.is_running(), previous, started_wall_ms })
    }

    /// The ids of the images that the pod uses. A finished pod may stay for months with only its logs. Such a pod uses
    /// no images, so that the agent can remove them.
    fn images_in_use(&self) -> BTreeSet<String> {
        if self.observed.terminal.is_some() && !self.observed.data {
            return BTreeSet::new();
        }

        let started = self.record.containers.values().map(|container| container.image_id.clone());
        let prepared = self.images.values().map(|image| image.id.as_str().to_owned());
        let volumes = self.record.volume_images.values().cloned();
        started.chain(prepared).chain(volumes).filter(|id| !id.is_empty()).collect()
    }

    /// Determines which parts of the pod exist on this node, and what has run.
    async fn load_state(&mut self) {
        let paths = self.host.paths.pod(&self.uid);
        self.pod = granted(self.pod.clone(), record::load_spec(&paths.run).as_ref());
        self.spec = pod_spec_view(&self.pod);

        self.observed.dir = paths.run.is_dir();
        self.observed.data = paths.data.exists();
        self.observed.logs = self.host.paths.logs_of(&self.pod, &self.uid).exists();
        self.observed.network_held = self.observed.dir || self.observed.data || self.observed.logs;

        if self.observed.dir {
            self.reports.arrived_at = None;
            self.record = Record::load(&paths.run);
            self.record.restore(&mut self.observed, boot_ms());
            self.observed.data &= !self.record.data_removed;
            self.observed.network_held &= !self.record.data_removed;
            self.find_supervisor().await;
        } else {
            record::adopt_from_api(&self.pod, &mut self.observed, (boot_ms(), wall_ms()));
            self.restore_restarts();
            self.reports.was_terminal_on_arrival = self.observed.terminal.is_some();

            // Copies the restart counts from the API server into the record, which the first step saves. Otherwise, if
            // the agent died right after that step, the next agent would count the restarts from 0.
            self.record.update_from(&self.observed);

            // A pod with a start time has been on this node before, for example before a reboot. So this is not its
            // first start.
            if self.pod.status().start_time.is_none() {
                self.record.stages = Stages::new(wall_us());
            }

            // The worker checks this only once, when the pod arrives. So the node keeps the pod even if it comes under
            // pressure while the pod's images are pulled.
            self.refused_on_arrival = admission::rejection(&self.pod, self.host.node.conditions());

            // The other pods may be waiting for what a critical pod provides.
            if self.pod.spec().priority.unwrap_or(0) < CRITICAL_PRIORITY {
                self.start_slot = StartSlot::request(self.host.steps.start_slots(), boot_ms());
            }
        }

        if self.record.start_wall_ms == 0 {
            let stored = self.pod.status.as_ref().and_then(|status| status.start_time);
            self.record.start_wall_ms =
                stored.and_then(|time| u64::try_from(time.unix_ms()).ok()).filter(|ms| *ms > 0).unwrap_or_else(wall_ms);
        }

        self.assume_unrecorded_versions();
        self.apply_desired();
        self.update_sleep_settings(self.reports.arrived_at.is_some());
    }

    /// The worker's loop. Returns `true` when nothing of the pod is left, and `false` when the agent exits.
    async fn work(&mut self) -> bool {
        while let ControlFlow::Continue(wake_at_ms) = self.reconcile() {
            let event = self.wait(wake_at_ms).await;
            if !self.handle(event).await {
                return false;
            }

            self.handle_ready_events().await;
        }

        true
    }

    /// Plans, reports the status and starts the next steps. Returns the time at which to do so again even without an
    /// event, or `Break` when nothing of the pod is left.
    fn reconcile(&mut self) -> ControlFlow<(), Option<u64>> {
        let now_ms = boot_ms();
        self.sync_lease();
        let sidecars_at_ms = self.sync_sidecars(now_ms);
        self.update_resize_state();
        self.stop_outdated_runs();
        self.stop_replaced_containers();
        self.cancel_needless_backoffs();
        let writers_at_ms = self.check_other_writers(now_ms);

        let mut plan = self.plan(now_ms);
        self.gate_readiness_on_successors(&mut plan, now_ms);
        self.gate_readiness_in_gap(&mut plan, now_ms);
        self.serve_while_lingering(&mut plan, now_ms);
        self.sync_sleep(&mut plan, now_ms);

        // This comes first, because a client may request an exec as soon as the report is sent.
        self.publish_state(&plan.view);
        self.report(&plan);
        self.update_stages(&plan);
        if plan.finished {
            return ControlFlow::Break(());
        }

        self.cancel_fetches(&plan.cancelled);
        if self.is_stopping() {
            self.start_slot = StartSlot::Unneeded;
        }
        if !self.start_slot.is_waiting() {
            self.begin_steps(&plan, now_ms);
        }
        let slot_at_ms = self.start_slot.renew(&plan, &self.observed.in_flight, now_ms);
        self.free_step_state();
        self.save_and_publish();

        let probe_at_ms = self.begin_probes();
        self.respond_to_requests();

        let times_ms = [plan.wake_at_ms, probe_at_ms, sidecars_at_ms, slot_at_ms, writers_at_ms];
        ControlFlow::Continue(times_ms.into_iter().flatten().min())
    }

    fn plan(&mut self, now_ms: u64) -> Plan {
        let check_ms = self.keep_draining(now_ms);
        self.observed.is_draining = check_ms.is_some();
        let mut planned = plan(&self.spec, &self.observed, now_ms);
        planned.wake_at_ms = planned.wake_at_ms.into_iter().chain(check_ms).min();

        if planned.begins_round {
            if let Some(cause) = sandbox_restart::cause(&self.spec, &self.observed) {
                self.pod_event(Severity::Normal, sandbox_restart::RESTARTING, sandbox_restart::message(cause));
            }
            sandbox_restart::begin(&self.spec, &mut self.observed);
            self.save();
            planned = plan(&self.spec, &self.observed, now_ms);
        }

        if let Some(terminal) = &planned.terminal {
            if let Some(refusal) = self.spec.refusal.as_ref().filter(|refusal| refusal.reason == terminal.reason) {
                self.pod_event(Severity::Warning, refusal.reason, refusal.message.clone());
            }

            if terminal.reason == DEADLINE_EXCEEDED {
                self.pod_event(Severity::Normal, DEADLINE_EXCEEDED, terminal.message.clone());
            }

            self.observed.terminal = Some(terminal.clone());
            self.save();
        }

        planned
    }

    /// Waits for the next event. Every branch is cancel safe: the watch channels, join sets and queues keep an event
    /// until it is received.
    async fn wait(&mut self, wake_at_ms: Option<u64>) -> Event {
        let wake_at_ms = [wake_at_ms, self.reports.wake_at_ms()].into_iter().flatten().min();
        let sleep = async {
            match wake_at_ms {
                Some(at_ms) => {
                    let wait_ms = at_ms.saturating_sub(boot_ms()).min(LONGEST_SLEEP_MS);
                    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
                }
                None => std::future::pending().await,
            }
        };

        let waits_for_inputs = self.observed.blocked.contains_key(&Step::PrepareVolumes)
            || self.observed.containers.values().any(|observed| matches!(observed.image, Image::Failed { .. }));

        tokio::select! {
            changed = self.desired.changed() => changed.map_or(Event::AgentExiting, |()| Event::Desired),
            Some(joined) = self.steps.tasks.join_next() => match joined {
                Ok((step, outcome)) => Event::Step(step, outcome),
                // A panic aborts the process. So a step's task can fail only when the runtime shuts down and stops the
                // steps that are still running.
                Err(_) => Event::AgentExiting,
            },
            Some(Ok(result)) = self.probes.tasks.join_next() => Event::Probe(result),
            event = self.supervisor.next_event() => Event::Shim(event),
            Some(request) = self.requests.recv() => Event::Request(request),
            Ok(()) = self.start_inputs.changed(), if waits_for_inputs => Event::PlanAgain,
            Ok(()) = self.node_ip.changed(), if self.observed.terminal.is_none() => Event::PlanAgain,
            Some(()) = self.lease.renewed() => Event::PlanAgain,
            Some(()) = self.start_slot.granted() => Event::PlanAgain,
            Some(()) = self.sleep.changed() => Event::PlanAgain,
            () = sleep => Event::PlanAgain,
        }
    }

    /// Handles an event. Returns `false` when the agent exits.
    async fn handle(&mut self, event: Event) -> bool {
        match event {
            Event::AgentExiting => return false,
            Event::Desired => self.apply_desired(),
            Event::Step(step, outcome) => self.handle_outcome(step, outcome).await,
            Event::Shim(Some(event)) => self.handle_shim_event(*event),
            Event::Shim(None) => self.handle_lost_connection().await,
            Event::Probe(result) => self.handle_probe_result(&result),
            Event::Request(request) => self.handle_request(*request),
            // The next `Self::reconcile` checks what has changed.
            Event::PlanAgain => {}
        }

        true
    }

    /// Handles all events that have already arrived, so that one plan covers them.
    async fn handle_ready_events(&mut self) {
        loop {
            if let Some(Ok((step, outcome))) = self.steps.tasks.try_join_next() {
                self.handle_outcome(step, outcome).await;
            } else if let Some(event) = self.supervisor.ready_event() {
                self.handle_shim_event(*event);
            } else {
                return;
            }
        }
    }

    /// Whether the pod is terminating or finished, so that none of its containers starts again.
    fn is_ending(&self) -> bool {
        self.spec.deletion.is_some() || self.observed.terminal.is_some()
    }

    /// Whether the pod's processes have to stop, permanently or until the machine has booted again.
    fn is_stopping(&self) -> bool {
        self.is_ending() || self.spec.shutdown_ms.is_some()
    }

    fn image_of(&self, name: &str) -> String {
        any_container(&self.pod, name).map_or_else(String::new, |container| container.image.clone())
    }

    /// The address at which the pod can be reached.
    fn address(&self) -> String {
        if self.spec.host_network { self.host.node.ip().to_string() } else { self.record.pod_ip.clone() }
    }

    fn save(&mut self) {
        self.has_unsaved_changes = false;
        self.record.update_from(&self.observed);
        if !self.observed.dir || self.observed.in_flight.contains(&Step::RemovePodDir) {
            return;
        }

        let dir = self.host.paths.pod(&self.uid).run;
        if let Err(error) = self.record.save_if_changed(&dir, &mut self.last_write) {
            self.warn("keep the pod's record", &error);
        }
    }

    fn warn(&self, what: &str, error: &(dyn std::error::Error + 'static)) {
        tracing::warn!(pod = %self.spec.display_name, error = crate::report::chain(error), "{what}");
    }
}
