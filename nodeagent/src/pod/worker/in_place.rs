//! The pod worker's bookkeeping for an in-place update. [`crate::pod::plan::in_place`] decides when containers stop and
//! start.

use std::collections::BTreeSet;

use minipod_proto::in_place::is_pending;
use minipod_proto::planned_gaps::MAX_WAIT;
use tokio::task::JoinSet;

use super::Worker;
use super::app_ports::has_probe;
use crate::api::events::Severity;
use crate::clock::boot_ms;
use crate::pod::execute::OldContainer;
use crate::pod::plan::Plan;
use crate::pod::plan::in_place::{begin_revision, due_to_stop};
use crate::pod::plan::model::{Kind, PendingKill, REPLACED, Step};
use crate::pod::stop_signal::GRACE_WITHOUT_SHUTDOWN_MS;

/// How often the worker checks whether the new containers listen.
const CHECK_MS: u64 = 50;

/// The state of an update that does not survive the agent.
#[derive(Default)]
pub(super) struct InPlaceState {
    /// The running steps whose results belong to an earlier revision.
    pub stale_steps: BTreeSet<Step>,
    /// The containers without a probe whose old version listened on a port. The pod is not ready until their new
    /// versions do, or a proxy in the pod would answer the waiting clients with errors.
    listeners: BTreeSet<String>,
    /// Whether one of `listeners` has yet to listen again.
    is_awaiting_listeners: bool,
    listening: JoinSet<()>,
    /// The old containers that have no way to learn of their stop.
    without_shutdown: BTreeSet<String>,
}

impl Worker {
    /// Call this when the state is loaded. Without a record of its start, as after a reboot, the pod's status tells
    /// which version a run has.
    pub(super) fn assume_unrecorded_versions(&mut self) {
        let Some(update) = self.pod.spec().in_place_update() else { return };
        let is_pending = is_pending(&self.pod);

        let containers = self.observed.containers.iter_mut();
        for (name, observed) in containers.filter(|(_, state)| state.run.is_some() && state.started_from.is_empty()) {
            if let Some(version) = update.version_of(name) {
                observed.started_version = if is_pending { version.previous } else { version.current };
            }
            if !is_pending {
                self.record.in_place_generation = update.generation;
            }
        }
    }

    /// Call this after the desired pod has changed.
    pub(super) fn begin_in_place_update(&mut self) {
        let generation = self.pod.spec().in_place_update().map_or(0, |update| update.generation);
        if std::mem::replace(&mut self.record.in_place_generation, generation) == generation {
            return;
        }

        let own = self
            .spec
            .containers
            .iter()
            .filter(|container| container.injected.is_none() && container.kind != Kind::Debug);
        for container in own {
            self.failures.images.remove(&container.name);
            begin_revision(container, self.observed.containers.entry(container.name.clone()).or_default());
        }

        let preparations = self.observed.in_flight.iter().filter(|step| matches!(step, Step::PrepareImage { .. }));
        self.in_place.get_or_insert_default().stale_steps = preparations.cloned().collect();
        self.save();
    }

    /// Records what the preparation of a container's new version has found out about the old one.
    pub(super) fn record_old_container(&mut self, name: &str, old: OldContainer) {
        let Some(container) = self.pod.spec().container(name) else { return };
        let has_stop_hook = container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.pre_stop.is_some());
        let state = self.in_place.get_or_insert_default();

        if old.listens && !has_probe(container) {
            state.listeners.insert(name.to_owned());
        }
        if old.ignores_stop_signal && !has_stop_hook {
            state.without_shutdown.insert(name.to_owned());
        } else {
            state.without_shutdown.remove(name);
        }
    }

    /// Drains the pod and stops its outdated containers, once all their new versions can start.
    pub(super) fn stop_replaced_containers(&mut self) {
        let due: Vec<String> = due_to_stop(&self.spec, &self.observed).into_iter().map(str::to_owned).collect();
        if due.is_empty() || self.is_stopping() {
            return;
        }

        // A short grace period must not cut the drain short: nothing else bounds this stop.
        self.begin_restart_drain(u64::MAX);
        for name in due {
            let message = format!("Stopping container {name}, because a rollout replaces it");
            self.container_event(&name, Severity::Normal, "Killing", message);

            let state = self.in_place.get_or_insert_default();
            state.is_awaiting_listeners |= state.listeners.contains(&name);
            let limit_ms = if state.without_shutdown.contains(&name) { GRACE_WITHOUT_SHUTDOWN_MS } else { u64::MAX };
            let deadline_ms = boot_ms().saturating_add(self.spec.grace_ms.min(limit_ms));
            let kill = PendingKill { why: REPLACED.to_owned(), deadline_ms };
            self.observed.containers.entry(name).or_default().pending_kill = Some(kill);
        }

        // Otherwise a restarted agent would mistake the exits for crashes.
        self.save();
    }

    /// Keeps the plan from reporting the pod as ready before the replaced containers listen again.
    pub(super) fn gate_readiness_on_successors(&mut self, plan: &mut Plan, now_ms: u64) {
        let Some(mut state) = self.in_place.take_if(|state| state.is_awaiting_listeners) else { return };

        let mut conditions = plan.view.conditions.iter_mut();
        match conditions.find(|condition| condition.kind == "Ready" && condition.status) {
            None => state.listening = JoinSet::new(),
            Some(_) if state.listening.try_join_next().is_some() => {
                state.is_awaiting_listeners = false;
                state.listeners.clear();
            }
            Some(ready) => {
                if state.listening.is_empty() {
                    state.listening.spawn(self.until_each_listens(&state.listeners, MAX_WAIT));
                }

                ready.status = false;
                ready.reason = "NotListening";
                "a replaced container accepts no connection yet".clone_into(&mut ready.message);
                plan.wake_at_ms = plan.wake_at_ms.into_iter().chain([now_ms + CHECK_MS]).min();
            }
        }

        self.in_place = Some(state);
    }
}
