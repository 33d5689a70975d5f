//! Handles requests to the worker, the task that runs one pod: to confirm its status, and to restart a container. The
//! response follows once the resulting status is in the outbox.

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::container_id::{self, SCHEME};
use minipod_proto::v1::ContainerRestartStart;
use tonic::Status;

use super::Worker;
use crate::api::events::Severity;
use crate::clock::boot_ms;
use crate::pod::plan::backoff::forget;
use crate::pod::plan::exits;
use crate::pod::plan::model::{Image, PendingKill, RESTARTED};
use crate::pod::state::{WorkerAction, WorkerRequest};
use crate::pod::stop_signal::{GRACE_WITHOUT_SHUTDOWN_MS, is_discarded};

impl Worker {
    pub(super) fn handle_request(&mut self, request: WorkerRequest) {
        if let WorkerAction::Restart(start) = &request.action
            && let Err(status) = self.restart_container(start)
        {
            // An error means that the caller has stopped waiting.
            let _ = request.response.send(Err(status));
            return;
        }

        self.open_requests.push(request);
    }

    /// Call this after the status is reported and the due probes have started.
    pub(super) fn respond_to_requests(&mut self) {
        for request in std::mem::take(&mut self.open_requests) {
            if self.is_finished_with(&request.action) {
                let _ = request.response.send(Ok(()));
            } else if !request.response.is_closed() {
                self.open_requests.push(request);
            }
        }
    }

    fn is_finished_with(&self, action: &WorkerAction) -> bool {
        if !self.reports.is_from_server || self.reports.minor_at_ms.is_some() {
            return false;
        }

        let WorkerAction::Confirm { as_of_ms } = action else { return true };
        if self.sleep.is_frozen() || self.is_stopping() {
            return true;
        }

        // A container that is being killed for a failed probe looks healthy until it exits.
        let mut containers = self.observed.containers.iter();
        let hides_failure =
            containers.any(|(name, state)| state.health.killed_for.is_some() && self.observed.is_live(name));
        !hides_failure && self.probes.containers.values().all(|probes| probes.has_caught_up(*as_of_ms))
    }

    /// Stops a running container so that it starts again, or starts one that has exited without delay.
    fn restart_container(&mut self, start: &ContainerRestartStart) -> Result<(), Status> {
        let (name, attempt) = self.restartable_run(&start.container)?;

        let id = format!("{SCHEME}{}", container_id::of_run(&self.uid.0, &name, attempt));
        let is_for_earlier_run = !start.container_id.is_empty() && start.container_id != id;
        if is_for_earlier_run || self.observed.is_starting(&name) || self.observed.container(&name).is_restarting() {
            return Ok(());
        }

        let is_running = self.observed.is_live(&name);
        let mut grace_ms = start.grace_period_seconds.map_or(self.spec.grace_ms, |seconds| u64::from(seconds) * 1_000);
        if is_running {
            self.begin_restart_drain(grace_ms);
            if start.grace_period_seconds.is_none() && self.never_learns_of_stop(&name) {
                grace_ms = grace_ms.min(GRACE_WITHOUT_SHUTDOWN_MS);
            }
        }

        let observed = self.observed.containers.entry(name.clone()).or_default();
        forget(observed);
        exits::start_again(observed);
        if is_running {
            // A kill for a failed probe stays a failure.
            let deadline_ms = boot_ms().saturating_add(grace_ms);
            observed.pending_kill.get_or_insert(PendingKill { why: RESTARTED.to_owned(), deadline_ms });
        } else if matches!(observed.image, Image::Failed { .. }) {
            observed.image = Image::Unknown;
        }

        // Otherwise a restarted agent would forget the request, or mistake the exit for a crash.
        self.save();

        let message = format!("Restarting container {name} at the request of {}", start.user);
        self.container_event(&name, Severity::Normal, "RestartRequested", message);
        Ok(())
    }

    /// Whether a running container has no `preStop` hook, and the kernel would discard its stop signal.
    fn never_learns_of_stop(&self, name: &str) -> bool {
        let Some((container, cgroups)) = self.pod.spec().container(name).zip(Cgroups::detect().ok()) else {
            return false;
        };
        let run = cgroups.pod(self.host.cgroup_root(), &self.uid.0).child(&self.run_cgroup_name(name));

        container.lifecycle.as_ref().is_none_or(|lifecycle| lifecycle.pre_stop.is_none())
            && is_discarded(self.stop_signal_of(name), &run.processes())
    }

    /// The name on this node, and the newest attempt, of the container that users know as `public_name`.
    fn restartable_run(&self, public_name: &str) -> Result<(String, u32), Status> {
        let refuse = |state: &str| Err(Status::failed_precondition(format!("container {public_name} {state}")));
        if self.is_stopping() {
            return refuse("is stopping with its pod");
        }

        let name = self.pod.spec().helper(public_name).map_or(public_name, |sidecar| &sidecar.run_name);
        let mut versions = self.spec.containers.iter().filter(|container| container.public_name() == public_name);
        if versions.any(|version| version.name != name && self.observed.is_live(&version.name)) {
            return refuse("is being replaced by a rollout of its Sidecar: wait for that");
        }

        match self.spec.container(name).zip(self.observed.container(name).run.as_ref()) {
            None => refuse("has not started yet"),
            Some((container, run)) if run.is_running() || self.observed.runs_again(container, run) => {
                Ok((name.to_owned(), run.attempt))
            }
            Some((container, run)) if exits::stays_exited(container, &self.observed) => {
                Ok((name.to_owned(), run.attempt))
            }
            Some(_) => refuse("has finished: replace the pod"),
        }
    }
}
