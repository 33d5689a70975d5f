//! Lets a deleted pod that ignores its stop signal interrupt a [planned gap](minipod_proto::planned_gaps). Its clients
//! would otherwise wait through the whole grace period. The pod's `Ready` condition tells the API server, and turns
//! false shortly before SIGKILL, which begins the gap again.

use std::slice;
use std::sync::Arc;

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::Resource;
use minipod_proto::planned_gaps::STILL_SERVING;
use tokio::task::JoinSet;

use super::Worker;
use super::gaps::target_ports;
use crate::pod::execute::listener::has_listener;
use crate::pod::plan::Plan;
use crate::pod::plan::model::Kind;
use crate::pod::stop_signal::is_discarded;

/// How often the worker inspects the pod's processes.
const CHECK_MS: u64 = 200;
/// A pod without a signal handler serves again after this time. A handler that runs only once has closed its listener
/// by then.
const DELAY_WITHOUT_HANDLER_MS: u64 = 1_000;
/// The same with a handler: half of the time that a client waits. A database listens until its shutdown is complete.
const DELAY_WITH_HANDLER_MS: u64 = 15_000;
/// The time before SIGKILL in which all nodes learn of the gap, and the last requests finish.
const WITHDRAWAL_MS: u64 = 3_000;
/// A shorter interruption of the gap is not worth its writes.
const SHORTEST_SERVICE_MS: u64 = 2_000;

/// A deleted pod that has got its stop signal during a gap.
pub(super) struct Lingering {
    signalled_ms: u64,
    /// The keys of the Services that were in a gap then.
    services: Vec<String>,
    /// Their target ports. Without any, each port counts.
    ports: Vec<u16>,
    stage: Stage,
    /// Runs [`Worker::inspect_reaction`].
    check: JoinSet<Reaction>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The pod may be shutting down.
    Signalled,
    Serving,
    /// It has served, and must get no more connections.
    Withdrawn,
    /// It stops like any other pod.
    Unneeded,
}

/// What the app containers have made of their stop signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reaction {
    /// Nothing listens any more.
    Closed,
    /// The pod still listens, but a process has received the signal.
    Handled,
    /// The pod still listens, and the kernel has discarded the signal.
    Ignored,
}

impl Stage {
    /// `passed_ms` counts from the stop signal, and `left_ms` until SIGKILL.
    fn next(self, reaction: Option<Reaction>, passed_ms: u64, left_ms: u64) -> Stage {
        match (self, reaction) {
            (Stage::Signalled, _) if left_ms < WITHDRAWAL_MS + SHORTEST_SERVICE_MS => Stage::Unneeded,
            (Stage::Signalled, Some(Reaction::Closed)) => Stage::Unneeded,
            (Stage::Signalled, Some(Reaction::Ignored)) if passed_ms >= DELAY_WITHOUT_HANDLER_MS => Stage::Serving,
            (Stage::Signalled, Some(Reaction::Handled)) if passed_ms >= DELAY_WITH_HANDLER_MS => Stage::Serving,
            (Stage::Serving, _) if left_ms <= WITHDRAWAL_MS || reaction == Some(Reaction::Closed) => Stage::Withdrawn,
            _ => self,
        }
    }

    fn is_final(self) -> bool {
        matches!(self, Stage::Withdrawn | Stage::Unneeded)
    }
}

impl Worker {
    /// Adjusts the `Ready` condition of a deleted pod that outlives its stop signal in a gap.
    pub(super) fn serve_while_lingering(&mut self, plan: &mut Plan, now_ms: u64) {
        let Some(kill_at_ms) = self.kill_time_of_deleted_apps() else { return };
        let mut conditions = plan.view.conditions.iter_mut();
        let Some(ready) = conditions.find(|condition| condition.kind == "Ready" && condition.status) else { return };
        let Some(mut lingering) = self.lingering.take().or_else(|| self.begin_lingering(now_ms)) else { return };

        let services = &self.host.services;
        let has_successor =
            lingering.services.iter().all(|key| services.has_ready_endpoint(slice::from_ref(key), |_| true));
        let reaction = lingering.check.try_join_next().and_then(Result::ok);
        lingering.stage = if has_successor && !lingering.stage.is_final() {
            Stage::Unneeded
        } else {
            let passed_ms = now_ms.saturating_sub(lingering.signalled_ms);
            lingering.stage.next(reaction, passed_ms, kill_at_ms.saturating_sub(now_ms))
        };

        match lingering.stage {
            Stage::Signalled | Stage::Unneeded => {}
            Stage::Serving => {
                ready.reason = STILL_SERVING;
                "the pod ignores its stop signal, and serves until it is killed".clone_into(&mut ready.message);
            }
            Stage::Withdrawn => {
                ready.status = false;
                ready.reason = "Stopping";
                "the pod is about to stop, so clients wait for the next one".clone_into(&mut ready.message);
            }
        }

        if !lingering.stage.is_final() {
            if lingering.check.is_empty() {
                lingering.check.spawn_blocking(self.inspect_reaction(lingering.ports.clone()));
            }
            plan.wake_at_ms = plan.wake_at_ms.into_iter().chain([now_ms + CHECK_MS]).min();
        }
        self.lingering = Some(lingering);
    }

    fn app_names(&self) -> impl Iterator<Item = &str> {
        let apps = self.spec.containers.iter().filter(|container| container.kind == Kind::App);
        apps.map(|container| container.name.as_str()).filter(|name| self.observed.is_live(name))
    }

    /// When the first app container of a deleted pod gets SIGKILL. `None` until all have got their stop signal.
    fn kill_time_of_deleted_apps(&self) -> Option<u64> {
        self.spec.deletion?;

        // `None` sorts first.
        self.app_names().map(|name| self.observed.container(name).kill_at_ms).min()?
    }

    fn begin_lingering(&self, now_ms: u64) -> Option<Box<Lingering>> {
        let waiting = self.host.services.waiting_for(self.pod.meta());
        if waiting.is_empty() {
            return None;
        }

        Some(Box::new(Lingering {
            signalled_ms: now_ms,
            services: waiting.iter().map(|service| service.key.clone()).collect(),
            ports: waiting.iter().flat_map(|service| target_ports(&self.pod, service)).collect(),
            stage: Stage::Signalled,
            check: JoinSet::new(),
        }))
    }

    pub(super) fn stop_signal_of(&self, container: &str) -> i32 {
        let process = self.record.containers.get(container).and_then(|record| record.process.as_ref());
        process.map(|process| process.stop_signal).filter(|signal| *signal > 0).unwrap_or(libc::SIGTERM)
    }

    /// Returns a function that blocks on /proc.
    fn inspect_reaction(&self, ports: Vec<u16>) -> impl FnOnce() -> Reaction + use<> {
        let host = Arc::clone(&self.host);
        let uid = self.uid.clone();
        let runs: Vec<String> =
            self.pod.spec().all_containers().map(|container| self.run_cgroup_name(&container.name)).collect();
        let signals: Vec<(String, i32)> =
            self.app_names().map(|name| (self.run_cgroup_name(name), self.stop_signal_of(name))).collect();

        move || {
            let Ok(cgroups) = Cgroups::detect() else { return Reaction::Closed };
            let pod_cgroup = cgroups.pod(host.cgroup_root(), &uid.0);
            if !runs.iter().any(|run| has_listener(&pod_cgroup.child(run).processes(), &ports)) {
                Reaction::Closed
            } else if signals.iter().all(|(run, signal)| is_discarded(*signal, &pod_cgroup.child(run).processes())) {
                Reaction::Ignored
            } else {
                Reaction::Handled
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reaction::{Closed, Handled, Ignored};
    use super::Stage::{Serving, Signalled, Unneeded, Withdrawn};

    #[test]
    fn a_lingering_pod_serves_between_its_stop_signal_and_its_withdrawal() {
        for (stage, reaction, passed_ms, left_ms, expected) in [
            (Signalled, Some(Ignored), 200, 28_000, Signalled),
            (Signalled, Some(Ignored), 1_000, 28_000, Serving),
            (Signalled, None, 20_000, 8_000, Signalled),
            (Signalled, Some(Handled), 14_000, 15_000, Signalled),
            (Signalled, Some(Handled), 15_000, 14_000, Serving),
            (Signalled, Some(Closed), 200, 28_000, Unneeded),
            (Signalled, Some(Ignored), 1_000, 4_000, Unneeded),
            (Serving, Some(Ignored), 20_000, 3_200, Serving),
            (Serving, None, 20_000, 3_000, Withdrawn),
            (Serving, Some(Closed), 20_000, 9_000, Withdrawn),
            (Withdrawn, Some(Ignored), 20_000, 9_000, Withdrawn),
        ] {
            assert_eq!(
                stage.next(reaction, passed_ms, left_ms),
                expected,
                "{stage:?} {reaction:?} {passed_ms} {left_ms}"
            );
        }
    }
}
