//! Plans the teardown of a pod on its node: first its containers, then the sandbox, the network and the data.
//!
//! The sandbox is the set of namespaces that the containers share. `Shim` is the pod's supervisor, the process that
//! runs its containers.

use super::model::{ContainerSpecView, Kind, SandboxState, Shim, Step};
use super::{MINIMUM_GRACE_MS, Planner};

impl Planner<'_> {
    /// Plans the next steps to terminate the pod. `deadline_ms` is the end of its grace period. With `remove`, the
    /// pod's logs and its checkpointed state are removed too, so that nothing of the pod is left.
    pub(super) fn terminate_pod(&mut self, deadline_ms: u64, remove: bool) {
        if !self.stop_processes(deadline_ms) {
            return;
        }

        if self.observed.network_held {
            self.emit(Step::DetachNetwork, "the sandbox is gone");
            return;
        }

        if remove {
            if self.observed.dir || self.observed.data || self.observed.logs {
                self.emit(Step::RemovePodDir, "the pod is removed");
            } else {
                self.out.finished = self.observed.in_flight.is_empty();
            }
        } else if self.observed.data {
            self.emit(Step::RemovePodData, "the pod is done");
        }
    }

    /// Plans the next steps to stop the pod's containers, its sandbox and its supervisor. Returns whether they are
    /// gone.
    pub(super) fn stop_processes(&mut self, deadline_ms: u64) -> bool {
        // If the machine shuts down, its deadline also shortens the grace period of a pod that was already terminating.
        let deadline_ms = self.spec.shutdown_ms.map_or(deadline_ms, |shutdown_ms| shutdown_ms.min(deadline_ms));
        self.cancel_fetches(|_| true);

        // Running steps that create something finish within milliseconds. The sandbox is stopped only after them, so
        // that everything they create is removed too.
        let is_creating = self.observed.in_flight.iter().any(Step::creates_resources);
        if self.observed.shim == Shim::Dead {
            self.clean_up("the pod ends and its supervisor died");
            return false;
        }

        if self.observed.shim == Shim::Up && self.observed.sandbox == SandboxState::Up {
            self.stop_containers(deadline_ms);
        }

        if is_creating || self.anything_live() {
            return false;
        }

        if self.observed.shim == Shim::Up {
            self.emit(Step::StopSandbox, "no container is left in it");
            return false;
        }

        true
    }

    /// Stops all containers at once, except for the sidecars. The sidecars stop after the apps, one by one in reverse
    /// order. When the grace period is over, the remaining sidecars stop at once.
    fn stop_containers(&mut self, deadline_ms: u64) {
        let (sidecars, others): (Vec<&ContainerSpecView>, Vec<&ContainerSpecView>) =
            self.spec.containers.iter().partition(|container| container.kind == Kind::Sidecar);

        let mut apps_live = false;
        for container in others {
            // Sidecars wait only for apps. A debug container, such as a user's open shell, needs no sidecars and would
            // use up their grace period.
            apps_live |= container.kind == Kind::App && self.observed.is_live(&container.name);
            self.kill(container, deadline_ms, "the pod ends");
        }

        if self.now_ms >= deadline_ms {
            for sidecar in sidecars {
                self.kill(sidecar, deadline_ms, "the pod's grace period is over");
            }
            return;
        }

        // The preStop hooks of all sidecars run at the same time, but the stop signals come one by one.
        for sidecar in &sidecars {
            self.plan_pre_stop(sidecar, deadline_ms);
        }

        if let Some(last) = sidecars.iter().rfind(|sidecar| self.observed.is_live(&sidecar.name)) {
            self.wake_at(deadline_ms);
            if !apps_live {
                self.kill(last, deadline_ms, "no app and no later sidecar is left");
            }
        }
    }

    /// Plans the preStop hook if the container has one. Returns whether the stop signal has to wait for the hook. The
    /// signal waits at most until the grace period is over. Without a grace period no hook runs.
    fn plan_pre_stop(&mut self, container: &ContainerSpecView, deadline_ms: u64) -> bool {
        let observed = self.observed.container(&container.name);
        let Some(run) = observed.run.as_ref().filter(|run| run.is_running()) else { return false };
        if !container.gates.pre_stop
            || observed.pre_stopped
            || observed.kill_at_ms.is_some()
            || deadline_ms <= self.now_ms
        {
            return false;
        }

        let step = Step::PreStop { name: container.name.clone(), attempt: run.attempt };
        self.emit(step, "its end is due");
        self.wake_at(deadline_ms);
        true
    }

    /// Plans the stop signal for the container, after its preStop hook. A container that already got the signal gets it
    /// again only if that brings its SIGKILL forward.
    pub(super) fn kill(&mut self, container: &ContainerSpecView, deadline_ms: u64, why: &'static str) {
        let observed = self.observed.container(&container.name);
        if !observed.run.as_ref().is_some_and(super::model::Run::is_running) {
            return;
        }

        if self.plan_pre_stop(container, deadline_ms) {
            return;
        }

        let grace_ms = deadline_ms.saturating_sub(self.now_ms).max(MINIMUM_GRACE_MS);
        if observed.kill_at_ms.is_some_and(|at_ms| at_ms <= self.now_ms.saturating_add(grace_ms)) {
            return;
        }

        let name = &container.name;
        let kills_container = |step: &Step| matches!(step, Step::KillContainer { name: other, .. } if other == name);
        if self.observed.in_flight.iter().any(kills_container) {
            return;
        }

        self.emit(Step::KillContainer { name: name.clone(), grace_ms }, why);
    }
}
