//! Restarts all containers of a pod in the same sandbox: the action RestartAllContainers of restartPolicyRules
//! (KEP-5532). The sandbox is the set of namespaces that the containers share. Each run (start) of a container records
//! the number of its sandbox.
//!
//! The agent first kills all containers at once, without preStop hooks and without a grace period. Then a new "round"
//! begins: the runs of the old round no longer count as runs in this sandbox. So the planner runs all of
//! `initContainers` again and then the app containers, as after the loss of a sandbox. Debug containers are not
//! affected.
//!
//! The agent needs no extra state for this. Runs of earlier rounds get the sandbox number 0, and runs are saved across
//! restarts of the agent.

use super::model::{ContainerSpecView, Ended, Kind, ObservedPod, PodSpecView, Run, RunState, SandboxState, Shim, Step};
use super::{Planner, UNKNOWN_CONTAINER};

/// The sandbox number of runs from earlier rounds. Real sandboxes count from 1.
const NO_SANDBOX: u32 = 0;

/// The pod condition during the restart, which is also the event reason.
pub const RESTARTING: &str = minipod_proto::conditions::ALL_RESTARTING;

/// The container whose exit restarts the whole pod, and how it exited.
#[must_use]
pub fn cause<'a>(spec: &'a PodSpecView, observed: &'a ObservedPod) -> Option<(&'a ContainerSpecView, &'a Ended)> {
    if observed.shim != Shim::Up || observed.sandbox != SandboxState::Up {
        return None;
    }

    spec.containers.iter().find_map(|container| {
        let run = observed.containers.get(&container.name).map_or(&UNKNOWN_CONTAINER, Box::as_ref).run.as_ref()?;
        if run.sandbox != observed.sandbox_attempt {
            return None;
        }

        let ended = run.ended()?;
        container.restarts_all(ended).then_some((container, ended))
    })
}

/// A message about the result of [`cause`], in the kubelet's words.
#[must_use]
pub fn message((container, ended): (&ContainerSpecView, &Ended)) -> String {
    format!("Container {} exited with code {}, triggering pod restart", container.name, ended.exit_code)
}

/// Whether a run belongs to an earlier round.
#[must_use]
pub fn is_over(run: &Run) -> bool {
    run.sandbox == NO_SANDBOX
}

/// Begins the next round. Call this only when all containers have exited, except for debug containers.
pub fn begin(spec: &PodSpecView, observed: &mut ObservedPod) {
    for container in spec.containers.iter().filter(|container| container.kind != Kind::Debug) {
        let Some(observed) = observed.containers.get_mut(&container.name) else { continue };
        if let Some(Run { sandbox, state: RunState::Ended(ended), .. }) = &mut observed.run {
            *sandbox = NO_SANDBOX;
            // This makes the container start again even if it has succeeded and its policy is `Never`.
            ended.restart = true;
        }
    }
}

impl Planner<'_> {
    /// If the whole pod has to restart, kills its containers and returns `true`. Then no container may start.
    pub(super) fn ends_round(&mut self) -> bool {
        if cause(self.spec, self.observed).is_none() {
            return false;
        }

        let mut live = false;
        for container in self.spec.containers.iter().filter(|container| container.kind != Kind::Debug) {
            let observed = self.observed.container(&container.name);
            live |= self.observed.is_live(&container.name);
            let running = observed.run.as_ref().is_some_and(Run::is_running);
            if running && observed.kill_at_ms.is_none_or(|at_ms| at_ms > self.now_ms) {
                let kill = Step::KillContainer { name: container.name.clone(), grace_ms: 0 };
                self.emit(kill, "all containers of the pod are restarted");
            }
        }

        self.out.begins_round = !live;
        true
    }
}
