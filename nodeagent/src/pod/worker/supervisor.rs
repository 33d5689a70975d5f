//! Handles the events of the pod's supervisor. Reconnects to the supervisor when the connection is lost, and cleans up
//! the pod's state when the supervisor has died.
//!
//! The supervisor (`Shim`) is the process that runs the pod's containers. It also creates the sandbox, the set of
//! namespaces that they share. Sandboxes are numbered from 1.

use minipod_podshim::protocol::{self, EventKind, Started};
use minipod_proto::container_reasons::TerminationReason;
use tokio::sync::mpsc;

use super::Worker;
use crate::api::events::{Severity, step_failure};
use crate::clock::{boot_ms, wall_ms};
use crate::manifest::any_container;
use crate::pod::container::memory::tiny_memory_limit_of;
use crate::pod::plan::backoff::step_delay_ms;
use crate::pod::plan::exits;
use crate::pod::plan::model::{Ended, SandboxState, Shim as ShimState, Step};
use crate::pod::shim::{FoundShim, Shim, ShimEvent, convert_exit, sandbox_state, unread_events};
use crate::pod::termination;

/// The connection to the pod's supervisor.
#[derive(Default)]
pub(super) struct Supervisor {
    /// The handle for requests. `None` while the agent is not connected.
    pub shim: Option<Shim>,
    /// The supervisor's events. `None` before the first connection, and after a connection closes.
    pub events: Option<mpsc::Receiver<Box<ShimEvent>>>,
}

impl Supervisor {
    /// Waits for the next event. `None` when the connection has closed. Cancel safe.
    pub(super) async fn next_event(&mut self) -> Option<Box<ShimEvent>> {
        match &mut self.events {
            Some(events) => events.recv().await,
            None => std::future::pending().await,
        }
    }

    /// The next event, if it has already arrived.
    pub(super) fn ready_event(&mut self) -> Option<Box<ShimEvent>> {
        self.events.as_mut().and_then(|events| events.try_recv().ok())
    }
}

impl Worker {
    pub(super) fn handle_shim_event(&mut self, event: ShimEvent) {
        // A newer supervisor may send a kind of event that this agent does not know.
        let Some(kind) = event.kind else { return };
        match kind {
            // After a restart of the agent, the supervisor may repeat the events of a removed sidecar version.
            EventKind::Started(Started { name, .. }) | EventKind::Ended(protocol::Ended { name, .. })
                if !self.knows(&name) => {}
            EventKind::Started(run) => self.record_run_start(&run.name, run.attempt, run.sandbox, run.started_wall_ms),
            EventKind::Ended(run) => self.record_reported_end(&run),
            EventKind::SandboxEnded(ended) => self.record_sandbox_end(ended.sandbox, ended.message),
        }

        self.save();

        // The event has been checkpointed to disk, so the supervisor can drop it.
        if let Some(shim) = &self.supervisor.shim {
            shim.acknowledge(event.sequence);
        }
    }

    fn record_reported_end(&mut self, run: &protocol::Ended) {
        let mut ended = convert_exit(run);
        self.add_termination_message(&run.name, run.attempt, &mut ended);
        self.record_run_end(&run.name, (run.attempt, run.sandbox), ended);
    }

    fn knows(&self, container: &str) -> bool {
        self.spec.container(container).is_some() || self.observed.containers.contains_key(container)
    }

    /// Records that a sandbox has died. This event can arrive even before the step that creates the sandbox is done.
    ///
    /// If no container has run in the sandbox, the next sandbox will probably fail too. So the next sandbox has to
    /// wait, and the delay grows with each such failure.
    fn record_sandbox_end(&mut self, sandbox: u32, message: String) {
        if sandbox < self.observed.sandbox_attempt {
            return;
        }

        self.observed.sandbox = SandboxState::Ended;
        self.observed.sandbox_attempt = sandbox;
        if self.is_stopping() {
            return;
        }

        tracing::warn!(pod = %self.spec.display_name, sandbox, error = message, "a sandbox ended");
        self.forget_steps_in(sandbox);
        exits::resume_after_sandbox(&mut self.observed, sandbox);

        let mut runs = self.observed.containers.values().filter_map(|observed| observed.run.as_ref());
        if runs.any(|run| run.sandbox == sandbox) {
            self.failures.sandboxes = 0;
            return;
        }

        self.count_failed_start();
        self.failures.sandboxes += 1;
        if self.failures.sandboxes.is_power_of_two() {
            let reason = "FailedCreatePodSandBox";
            self.pod_event(Severity::Warning, reason, step_failure(reason, message));
        }

        let next = Step::CreateSandbox { attempt: sandbox + 1 };
        self.observed.blocked.insert(next, boot_ms() + step_delay_ms(self.failures.sandboxes));
    }

    /// Drops the failures of steps for this sandbox and earlier ones, because these steps are never tried again.
    fn forget_steps_in(&mut self, sandbox: u32) {
        self.failures.steps.retain(|step, _| !sets_up_sandbox_up_to(step, sandbox));
        self.observed.blocked.retain(|step, _| !sets_up_sandbox_up_to(step, sandbox));
    }

    /// Stores the container's termination message in `ended`. If there is no message, and the container ran out of
    /// memory with a limit that is far too small, stores a hint about that limit there instead.
    fn add_termination_message(&self, name: &str, attempt: u32, ended: &mut Ended) {
        let Some(container) = any_container(&self.pod, name) else { return };
        let paths = self.host.paths.pod(&self.uid).container(name, attempt);
        let log = self.host.paths.log_file(&self.pod, &self.uid, name, attempt);
        let policy = &container.termination_message_policy;
        let message = termination::message(&paths.termination_log, &log, policy, ended.exit_code);

        if !message.is_empty() {
            ended.message = message;
        } else if ended.typed_reason() == TerminationReason::OomKilled
            && let Some(limit) = tiny_memory_limit_of(&container)
        {
            ended.message = limit;
        }
    }

    /// Handles the loss of the connection to the supervisor. Connects again if the supervisor is still alive.
    pub(super) async fn handle_lost_connection(&mut self) {
        self.supervisor.events = None;
        // During `StopSandbox` the supervisor is expected to exit. `handle_outcome` deals with a failure of that step.
        if self.observed.in_flight.contains(&Step::StopSandbox) {
            return;
        }

        self.supervisor.shim = None;
        self.find_supervisor().await;
        self.save();
    }

    /// Connects to the supervisor if it is alive. Otherwise marks the supervisor and the pod's containers as dead.
    pub(super) async fn find_supervisor(&mut self) {
        // Boxed, because the task of every idle pod would otherwise reserve room for this large future.
        match Box::pin(Shim::find(&self.host.paths.pod(&self.uid))).await {
            FoundShim::Live(shim, state, events) => {
                self.observed.shim = ShimState::Up;
                self.observed.sandbox = sandbox_state(&state);
                self.observed.sandbox_attempt = self.observed.sandbox_attempt.max(state.sandbox);

                for (run, ended) in state.runs.into_iter().filter_map(|run| Some((run.started?, run.ended))) {
                    // A run of a container that the pod no longer has must not come back.
                    if !self.knows(&run.name) && ended.is_some() {
                        continue;
                    }
                    self.record_run_start(&run.name, run.attempt, run.sandbox, run.started_wall_ms);
                    if let Some(ended) = ended {
                        self.record_reported_end(&ended);
                    }
                }

                if let Err(error) = shim.check_level() {
                    self.pod_event(Severity::Warning, "RestartRequired", error.to_string());
                }
                self.supervisor = Supervisor { shim: Some(shim), events: Some(events) };
            }
            FoundShim::Dead => self.handle_supervisor_death(),
            FoundShim::Never => {
                self.observed.shim = ShimState::Absent;
                // An earlier agent may have cleaned up after the supervisor, and died before it saved that the
                // containers had exited.
                self.mark_runs_killed("the pod's supervisor is gone, and its containers with it");
            }
        }
    }

    fn handle_supervisor_death(&mut self) {
        // The last exits that it has seen may have the same cause as its death, such as a shutdown.
        self.observed.shim = ShimState::Dead;
        for event in unread_events(&self.host.paths.pod(&self.uid)) {
            self.handle_shim_event(event);
        }

        let message = "the pod's supervisor died; its containers are killed";
        self.pod_event(Severity::Warning, "SandboxLost", message.to_owned());
        self.observed.sandbox = SandboxState::Ended;
        self.mark_runs_killed(message);
    }

    /// Marks all running containers as killed, because their exit status is unknown.
    fn mark_runs_killed(&mut self, message: &str) {
        let running: Vec<(String, u32, u32, u64)> = self
            .observed
            .containers
            .iter()
            .filter_map(|(name, observed)| {
                let run = observed.run.as_ref().filter(|run| run.is_running())?;
                Some((name.clone(), run.attempt, run.sandbox, run.started_wall_ms))
            })
            .collect();

        for (name, attempt, sandbox, started_wall_ms) in running {
            let ended = Ended {
                exit_code: 137,
                signal: 9,
                reason: TerminationReason::Error.to_string(),
                message: message.to_owned(),
                started_wall_ms,
                finished_wall_ms: wall_ms(),
                ..Ended::default()
            };
            self.record_run_end(&name, (attempt, sandbox), ended);

            // The container has not exited by itself.
            exits::start_again(self.observed.containers.entry(name).or_default());
        }
    }
}

/// Whether the step sets up this sandbox or an earlier one.
fn sets_up_sandbox_up_to(step: &Step, sandbox: u32) -> bool {
    match step {
        Step::CreateSandbox { attempt } | Step::AttachNetwork { attempt } | Step::WriteEtcFiles { attempt } => {
            *attempt <= sandbox
        }
        _ => false,
    }
}
