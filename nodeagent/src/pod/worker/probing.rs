//! Runs the probes of the pod's containers, and handles the results of probes and hooks. If a run has to stop because
//! of such a result, or because its image or resources have changed, the run gets a [`PendingKill`]. The pod worker
//! stops it in its next reconcile pass. A run is one start of a container.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use minipod_diagnosis::{FailedProbe, ProbeError, ProbeKind};
use tokio::task::JoinSet;

use super::Worker;
use super::sidecars::quote;
use crate::api::events::Severity;
use crate::clock::{boot_ms, wall_ms};
use crate::manifest::sidecars::public_name;
use crate::pod::plan::handover::Version;
use crate::pod::plan::model::{Health, PendingKill, RestartPolicy, Step};
use crate::pod::plan::restart_reason::restart_reason;
use crate::pod::probe::perform::{Target, probe as perform_probe};
use crate::pod::probe::{Failure, FailureDebounce, Gate, Kind, Outcome, ProbeEffect, Probes};
use crate::pod::sidecar_observation::ProbeSample;

/// While the pod is frozen, the worker checks this often whether it may probe again.
const FROZEN_CHECK_MS: u64 = 100;

/// The probes of the pod's containers.
#[derive(Default)]
pub(super) struct RunningProbes {
    /// The probes of the newest run of each container.
    pub containers: BTreeMap<String, Probes>,
    /// The probes in flight: at most one of each kind per container.
    pub tasks: JoinSet<ProbeResult>,
}

/// The result of a probe of a container's run.
pub(super) struct ProbeResult {
    pub name: String,
    pub attempt: u32,
    pub kind: Kind,
    pub outcome: Outcome,
    pub took: Duration,
}

impl Worker {
    /// Starts the probes that are due. Returns the time at which the next probe is due, if any.
    pub(super) fn begin_probes(&mut self) -> Option<u64> {
        if self.sleep.is_frozen() {
            return None;
        }

        // With cgroup v1, the process of an exec probe would not be frozen.
        if self.host.freezer.may_cause_probe_failure(&self.uid.0) {
            return Some(boot_ms() + FROZEN_CHECK_MS);
        }

        let now_ms = boot_ms();
        let is_stopping = self.is_stopping();
        let is_awaited = self.sleep.is_awaited() || self.is_awaited_in_gap();
        let mut wake_at_ms = None;
        for spec in self.spec.containers.clone() {
            let observed = self.observed.container(&spec.name);
            let Some(run) = observed.run.as_ref().filter(|run| run.is_running() && !observed.is_restarting()) else {
                self.probes.containers.remove(&spec.name);
                continue;
            };

            let Some(container) = self.pod.spec().container(&spec.name) else { continue };
            if self.probes.containers.get(&spec.name).is_none_or(|probes| probes.attempt != run.attempt) {
                let started_ms = now_ms.saturating_sub(wall_ms().saturating_sub(run.started_wall_ms));
                let passed = observed.health.startup_passed;
                let Some(probes) = Probes::of(container, run.attempt, started_ms, passed) else { continue };
                self.probes.containers.insert(spec.name.clone(), probes);
            }

            let address = self.address();
            let Some(probes) = self.probes.containers.get_mut(&spec.name) else { continue };
            let awaits_listener = Version::of(&spec, &self.spec, &self.observed).is_some_and(Version::awaits_listener);
            let gate = Gate {
                post_started: (observed.health.post_started || !spec.gates.post_start) && !awaits_listener,
                ending: is_stopping || observed.pending_kill.is_some(),
            };

            probes.set_expedited(is_awaited);
            probes.watch(!is_stopping && self.record.observations.awaits(&spec.name));
            for kind in probes.due(gate, now_ms) {
                let Some(probe) = kind.of(container).cloned() else { continue };
                let target = Target {
                    shim: self.supervisor.shim.clone(),
                    container: container.clone(),
                    attempt: run.attempt,
                    address: address.clone(),
                };
                self.probes.tasks.spawn(async move {
                    let began = Instant::now();
                    let outcome = perform_probe(&target, &probe).await;
                    let took = began.elapsed();
                    ProbeResult { name: target.container.name, attempt: target.attempt, kind, outcome, took }
                });
            }
            wake_at_ms = [wake_at_ms, probes.wake_at_ms(gate)].into_iter().flatten().min();
        }

        wake_at_ms
    }

    pub(super) fn handle_probe_result(&mut self, result: &ProbeResult) {
        self.report_to_observations(result);

        let ProbeResult { name, attempt, kind, outcome, .. } = result;
        let Some(probes) = self.probes.containers.get_mut(name).filter(|probes| probes.attempt == *attempt) else {
            return;
        };

        let is_inconclusive = || probes.is_extra(*kind) || self.host.freezer.may_cause_probe_failure(&self.uid.0);
        if !matches!(outcome, Outcome::Success(_)) && is_inconclusive() {
            return probes.skip(*kind);
        }

        let (effect, count) = probes.record_outcome(*kind, outcome);
        self.count_probe(result);
        let has_new_diagnosis = self.record_diagnosis(result, effect);
        let kind = kind.as_str();

        // A probe that always fails must not create events indefinitely. So in a series of identical results, only the
        // 1st, 2nd, 3rd, 4th, 8th, 16th and so on get an event.
        let has_event = count <= 3 || count.is_power_of_two();
        match outcome {
            Outcome::Failure(Failure { message: why, .. }) if has_event => {
                let message = format!("{kind} probe failed: {why}");
                self.record_probe_failure(name, &message);
                self.container_event(name, Severity::Warning, "Unhealthy", message);
            }
            Outcome::Success(warning) if has_event && !warning.is_empty() => {
                let message = format!("{kind} probe warning: {warning}");
                self.container_event(name, Severity::Warning, "ProbeWarning", message);
            }
            // The probe could not be performed, so it says nothing about the container. As with the kubelet, this has
            // no effect except for the event.
            Outcome::Unknown(why) if has_event && self.supervisor.shim.is_some() => {
                let message = format!("{kind} probe errored and resulted in unknown state: {why}");
                self.container_event(name, Severity::Warning, "Unhealthy", message);
            }
            _ => {}
        }

        match effect {
            Some(ProbeEffect::Kill { grace_ms }) => {
                let why = format!("Container {name} failed {} probe", kind.to_lowercase());
                self.request_kill(name, why, grace_ms);
            }
            Some(ProbeEffect::Started) => self.health_mut(name).startup_passed = true,
            Some(ProbeEffect::Ready(ready)) => self.health_mut(name).ready = ready,
            None if has_new_diagnosis => {}
            None => return,
        }

        self.save();
    }

    /// Records why the container is unready or gets killed. Returns whether that has changed.
    fn record_diagnosis(&mut self, result: &ProbeResult, effect: Option<ProbeEffect>) -> bool {
        let Some(probes) = self.probes.containers.get_mut(&result.name) else { return false };
        let Some(observed) = self.observed.containers.get_mut(&result.name) else { return false };
        let health = &mut observed.health;
        let before = *health;

        if let Outcome::Failure(failure) = &result.outcome {
            let failed = FailedProbe { kind: result.kind.into(), error: failure.error };
            let keeps_unready = result.kind != Kind::Liveness && !health.ready;
            let reaches_threshold = effect == Some(ProbeEffect::Ready(false)) && health.failure.is_none();
            if matches!(effect, Some(ProbeEffect::Kill { .. })) {
                health.killed_for = Some(failed);
            } else if reaches_threshold || (keeps_unready && probes.debounce.replaces(failed, health.failure)) {
                health.failure = Some(failed);
            }
        } else if matches!(effect, Some(ProbeEffect::Started | ProbeEffect::Ready(true))) {
            health.failure = None;
            probes.debounce = FailureDebounce::default();
        }

        *health != before
    }

    /// A failed extra probe (one outside the regular schedule) does not affect its container, but does count against a
    /// new sidecar version.
    fn report_to_observations(&mut self, ProbeResult { name, attempt, kind, outcome, took }: &ProbeResult) {
        if self.record.observations.end_ms().is_none() || self.is_stopping() {
            return;
        }
        let Some(probes) = self.probes.containers.get(name).filter(|probes| probes.attempt == *attempt) else {
            return;
        };

        let is_inconclusive = || probes.is_early(*kind) || self.host.freezer.may_cause_probe_failure(&self.uid.0);
        let failure = match outcome {
            Outcome::Success(_) => None,
            Outcome::Failure(failure) if !is_inconclusive() => Some(quote(&failure.message)),
            Outcome::Failure(_) | Outcome::Unknown(_) => return,
        };

        let began_ms = boot_ms().saturating_sub(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        if self.record.observations.record_probe(name, ProbeSample { kind: *kind, began_ms, failure }) {
            self.save();
        }
    }

    fn count_probe(&self, result: &ProbeResult) {
        let mut counts = self.host.metrics.counts();
        let probe = counts.probe(&self.uid, public_name(self.pod.spec(), &result.name), result.kind.as_str());
        match result.outcome {
            Outcome::Success(_) => probe.performed.observe(result.took, false),
            Outcome::Failure(_) => probe.performed.observe(result.took, true),
            Outcome::Unknown(_) => probe.unknown += 1,
        }
    }

    fn health_mut(&mut self, name: &str) -> &mut Health {
        &mut self.observed.containers.entry(name.to_owned()).or_default().health
    }

    /// Marks the container's newest run with a `PendingKill`, so that it gets stopped. If `grace_ms` is `None`, the run
    /// has the pod's grace period.
    fn request_kill(&mut self, name: &str, why: String, grace_ms: Option<u64>) {
        // If the pod is already terminating, the container stops with it.
        if self.is_stopping() {
            return;
        }

        let Some(spec) = self.spec.container(name) else { return };
        let restarts =
            spec.restart != RestartPolicy::Never || restart_reason(spec, self.observed.container(name)).is_some();
        let deadline_ms = boot_ms().saturating_add(grace_ms.unwrap_or(self.spec.grace_ms));
        let message = if restarts { format!("{why}, will be restarted") } else { why.clone() };
        self.container_event(name, Severity::Normal, "Killing", message);

        let observed = self.observed.containers.entry(name.to_owned()).or_default();
        observed.pending_kill = Some(PendingKill { why, deadline_ms });
    }

    /// Stops the runs that need a restart to get their new image or new resources.
    pub(super) fn stop_outdated_runs(&mut self) {
        if self.is_stopping() {
            return;
        }

        let due = self.spec.containers.iter().filter_map(|container| {
            let observed = self.observed.container(&container.name);
            if observed.pending_kill.is_some() {
                return None;
            }

            let reason = restart_reason(container, observed)?;
            Some((container.name.clone(), reason.why(&container.name)))
        });

        for (name, why) in due.collect::<Vec<_>>() {
            self.request_kill(&name, why, None);
        }
    }

    pub(super) fn handle_hook_result(&mut self, step: &Step, outcome: Result<(), String>) {
        let (Step::PostStart { name, attempt } | Step::PreStop { name, attempt }) = step else { return };
        let Some(observed) = self.observed.containers.get_mut(name) else { return };
        if !observed.run.as_ref().is_some_and(|run| run.attempt == *attempt && run.is_running()) {
            return;
        }

        match (step, outcome) {
            (Step::PostStart { .. }, Ok(())) => observed.health.post_started = true,
            (Step::PostStart { .. }, Err(_)) if observed.is_restarting() => {}
            (Step::PostStart { .. }, Err(why)) => {
                observed.health.killed_for = Some(FailedProbe { kind: ProbeKind::PostStart, error: ProbeError::Other });
                let message = format!("PostStartHook failed: {why}");
                self.container_event(name, Severity::Warning, "FailedPostStartHook", message);
                self.request_kill(name, format!("Container {name} failed its postStart hook"), None);
            }
            (_, outcome) => {
                observed.pre_stopped = true;
                if let Err(why) = outcome {
                    let message = format!("PreStopHook failed: {why}");
                    self.container_event(name, Severity::Warning, "FailedPreStopHook", message);
                }
            }
        }
    }
}
