//! Observes whether a pod stays healthy with a new version of an injected sidecar, a container that a Sidecar object
//! adds to the pod (`PodSidecar` in the API). The API server uses the report (`PodSidecarWatch`) to continue or roll
//! back the Sidecar's rollout; its field `harm` describes a regression. This module does no I/O.
//!
//! An *observation* records which containers are healthy when the update begins, and counts their crashes from then on.
//! Their probes only count once the new version runs alone, because until then the old version may serve them, or
//! neither. All times are on the boot clock and checkpointed with the pod's state, so they survive a restart of the
//! agent.

mod subject;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::{Pod, PodSidecar, PodSidecarWatch};
use serde::{Deserialize, Serialize};

use crate::pod::plan::handover::Version;
use crate::pod::plan::model::{ContainerSpecView, Crash, Kind, ObservedPod, PodSpecView, Run, Shim};
use crate::pod::plan::view::has_app_container_run;
use crate::pod::probe::{OBSERVED_PERIOD_MS, Probes};
pub use subject::ProbeSample;
use subject::{LONGEST_SERIES_MS, PriorFailures, Subject, recent_crash, start_allowance_ms};

/// The readiness deadline for a version that specifies none.
const DEFAULT_DEADLINE_MS: u64 = 120_000;
/// The API server tolerates this many restarts of a newly started app. The observation continues meanwhile, so that the
/// pod is not put to sleep for being idle before there is a result.
const TOLERATED_STARTUP_RESTARTS: u8 = 2;

/// A pod at one moment.
#[derive(Clone, Copy)]
pub struct PodSnapshot<'a> {
    /// The pod, with versioned container names for its injected sidecars.
    pub pod: &'a Pod,
    /// The pod's desired state.
    pub spec: &'a PodSpecView,
    /// Its state on the node.
    pub observed: &'a ObservedPod,
    /// The probes of its containers.
    pub probes: &'a BTreeMap<String, Probes>,
    /// The time on the boot clock.
    pub now_ms: u64,
    /// The time since the Unix epoch.
    pub now_wall_ms: u64,
}

/// The observations of one pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Observations {
    /// Keyed by versioned container name.
    versions: BTreeMap<String, Box<Observation>>,
    /// For each container, the last run whose crash was blamed on a sidecar. It does not count as a prior failure when
    /// the next version is observed.
    blamed_runs: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Observation {
    stage: Stage,
    /// The version itself and the containers that were ready before it.
    subjects: BTreeMap<String, Subject>,
    /// When all probes had passed for the first time.
    passed_ms: Option<u64>,
    /// When the observation period ends, unless `report.passed` changes.
    end_ms: u64,
    report: PodSidecarWatch,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    /// The node is still preparing the version, so it cannot affect the pod yet.
    #[default]
    Before,
    Changing,
    Alone {
        since_ms: u64,
    },
    Over,
}

fn to_ms(seconds: i64) -> u64 {
    u64::from(u32::try_from(seconds.max(0)).unwrap_or(u32::MAX)) * 1000
}

/// The time that a version has to become ready.
#[must_use]
pub fn deadline_ms(injected: &PodSidecar) -> u64 {
    if injected.deadline_seconds > 0 { to_ms(injected.deadline_seconds) } else { DEFAULT_DEADLINE_MS }
}

impl Observations {
    /// Whether there is nothing to save.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty() && self.blamed_runs.is_empty()
    }

    /// Starts, advances and finishes the observations. Returns whether anything has changed.
    pub fn update(&mut self, snapshot: PodSnapshot<'_>) -> bool {
        let to_observe = || snapshot.pod.spec().current_helpers().filter(|injected| injected.watch_seconds > 0);
        let count = self.versions.len();
        self.versions.retain(|name, _| to_observe().any(|injected| injected.run_name == *name));
        self.blamed_runs.retain(|name, _| snapshot.spec.container(name).is_some());
        let mut has_changed = count != self.versions.len();

        for injected in to_observe() {
            let known = self.versions.get(&injected.run_name);
            let mut observation = match known {
                Some(observation) if observation.stage == Stage::Over => continue,
                Some(observation) if observation.stage != Stage::Before => observation.clone(),
                _ => Box::new(self.begin(injected, snapshot)),
            };
            observation.advance(injected, snapshot);
            has_changed |= known != Some(&observation);
            self.versions.insert(injected.run_name.clone(), observation);
        }

        has_changed
    }

    fn begin(&self, injected: &PodSidecar, snapshot: PodSnapshot<'_>) -> Observation {
        let PodSnapshot { pod, spec, observed, .. } = snapshot;
        // After a reboot, only the API server has the result.
        let stored = pod.status().of_helper(injected).and_then(|status| status.watch.clone());
        if let Some(report) = stored.filter(|report| report.passed || !report.harm.is_empty()) {
            return Observation { stage: Stage::Over, report, ..Observation::default() };
        }

        let mut observation = Observation::default();
        let is_new = observed.shim != Shim::Up || !has_app_container_run(spec, observed);
        observation.report.was_new = is_new;
        for container in spec.containers.iter().filter(|container| is_meant_to_run(container, observed)) {
            let name = &container.name;
            let is_app = container.injected.is_none();
            let is_under_observation = self.versions.get(name).is_some_and(|other| !other.report.passed);
            let starts = *name == injected.run_name || (is_new && is_app);
            let state = observed.container(name);

            if starts || (state.is_ready(container.gates) && state.pending_kill.is_none() && !is_under_observation) {
                let mut subject = Subject::new(container.public_name(), pod.spec().container(name), !starts);
                if !starts {
                    subject.prior_failures = self.prior_failures_of(name, snapshot);
                    snapshot.probes.get(name).into_iter().for_each(|probes| subject.record_baseline(probes));
                }
                observation.subjects.insert(name.clone(), subject);
            } else {
                observation.report.was_sick |= is_app;
            }
        }

        observation
    }

    fn prior_failures_of(&self, name: &str, snapshot: PodSnapshot<'_>) -> PriorFailures {
        let state = snapshot.observed.container(name);
        let previous = state.run.as_ref().and_then(|run| run.attempt.checked_sub(1));
        let had_regressed = self.blamed_runs.get(name).copied() == previous;
        let crash = recent_crash(state, snapshot.now_wall_ms).filter(|_| !had_regressed);
        let container = snapshot.pod.spec().container(name);
        let has_liveness = container.is_some_and(|container| container.liveness_probe.is_some());

        match crash {
            _ if snapshot.probes.get(name).is_some_and(Probes::is_failing) => PriorFailures::Everything,
            Some(crash) if has_liveness && crash.finished_run().may_be_probe_kill(container) => {
                PriorFailures::Everything
            }
            Some(_) => PriorFailures::Crashes,
            None => PriorFailures::Nothing,
        }
    }

    /// Records the outcome of a container's probe. Returns whether an observation counted it.
    pub fn record_probe(&mut self, container: &str, probed: ProbeSample<'_>) -> bool {
        let mut has_counted = false;
        for (version, observation) in &mut self.versions {
            let counts = matches!(observation.stage, Stage::Alone { since_ms } if since_ms <= probed.began_ms)
                && observation.subjects.get(version).is_some_and(|injected| injected.was_ready);
            let Some(subject) = observation.subjects.get_mut(container).filter(|it| counts && it.was_ready) else {
                continue;
            };
            has_counted = true;
            let Some(regression) = subject.count(probed) else { continue };

            match subject.prior_failures {
                PriorFailures::Everything if !subject.fails_since_change() => {
                    observation.exclude_as_unhealthy(container)
                }
                // If the container hangs for unrelated reasons, the restart will fix that.
                PriorFailures::Everything if subject.hangs() => {}
                _ => {
                    let summary = subject.failure_summary();
                    observation.end_with(regression, summary);
                }
            }
        }

        has_counted
    }

    /// Records a container's exit. `crash` describes it if the container itself failed.
    pub fn record_termination(&mut self, container: &str, attempt: u32, crash: Option<&Crash>) {
        for (version, observation) in
            self.versions.iter_mut().filter(|(_, observation)| observation.stage != Stage::Before)
        {
            let Some(subject) = observation.subjects.get_mut(container) else { continue };
            subject.start_again();

            // A crash of the sidecar version itself is reported in a separate status field.
            let Some(crash) = crash.filter(|_| version != container) else { continue };
            if subject.prior_failures != PriorFailures::Nothing {
                if !subject.fails_since_change() {
                    observation.exclude_as_unhealthy(container);
                }
                continue;
            }

            let mut summary = format!("container {} has ended", subject.name);
            let regression = format!("{summary}: {}", crash.message);
            summary.extend(crash.exit_code.map(|code| format!(" with exit code {code}")));

            observation.report.app_restarts = observation.report.app_restarts.saturating_add(1);
            let is_starting =
                observation.report.was_new && observation.report.app_restarts <= TOLERATED_STARTUP_RESTARTS.into();
            if observation.stage != Stage::Over && !is_starting {
                observation.end_with(regression, summary);
            }
            if !observation.report.passed {
                self.blamed_runs.insert(container.to_owned(), attempt);
            }
        }
    }

    /// The report on a version.
    #[must_use]
    pub fn report(&self, run_name: &str) -> Option<PodSidecarWatch> {
        self.versions.get(run_name).map(|observation| observation.report.clone())
    }

    fn counting(&self) -> impl Iterator<Item = &Observation> {
        self.versions.values().map(Box::as_ref).filter(|observation| matches!(observation.stage, Stage::Alone { .. }))
    }

    /// When the next observation period ends. `None` if no observation is counting probes.
    #[must_use]
    pub fn end_ms(&self) -> Option<u64> {
        self.counting().map(|observation| observation.end_ms).min()
    }

    /// Whether an observation waits for the probes of this container.
    #[must_use]
    pub fn awaits(&self, container: &str) -> bool {
        self.counting()
            .filter_map(|observation| observation.subjects.get(container))
            .any(|it| it.was_ready && !it.has_passed())
    }
}

impl Observation {
    fn advance(&mut self, injected: &PodSidecar, PodSnapshot { pod, spec, observed, now_ms, .. }: PodSnapshot<'_>) {
        let Some(version) = spec.container(&injected.run_name).and_then(|it| Version::of(it, spec, observed)) else {
            return;
        };
        let start_ms = if self.report.was_new { start_allowance_ms(pod.spec()) } else { 0 };
        let give_up_ms = now_ms + start_ms + deadline_ms(injected) + OBSERVED_PERIOD_MS + LONGEST_SERIES_MS;
        if self.stage == Stage::Before && version.has_begun() {
            self.stage = Stage::Changing;
        }
        if self.stage == Stage::Changing && version.is_only_serving_version() {
            (self.stage, self.end_ms) = (Stage::Alone { since_ms: now_ms }, give_up_ms);
        }
        if !matches!(self.stage, Stage::Alone { .. }) {
            return;
        }

        let mut unready = None;
        self.subjects.retain(|name, subject| {
            let Some(container) = spec.container(name).filter(|it| is_meant_to_run(it, observed)) else { return false };
            let has_prior_failures =
                subject.prior_failures == PriorFailures::Everything && !subject.fails_since_change();
            if now_ms >= self.end_ms && has_prior_failures && !subject.has_passed() {
                self.report.was_sick = true;
                return false;
            }

            if observed.container(name).is_ready(container.gates) {
                subject.was_ready = true;
            } else {
                unready = Some(format!("container {} does not become ready", subject.name));
            }
            true
        });

        let failing = self.subjects.values().find_map(Subject::failing);
        let has_passed = unready.is_none() && self.subjects.values().all(Subject::has_passed);
        if has_passed {
            self.end_ms = *self.passed_ms.get_or_insert(now_ms) + to_ms(injected.watch_seconds);
        } else if self.report.passed {
            self.end_ms = give_up_ms;
        }

        (self.report.passed, self.report.failing) = (has_passed, failing.clone().unwrap_or_default());
        if now_ms >= self.end_ms {
            let culprit = self.subjects.values().find(|subject| subject.failing().is_some());
            let summary = culprit.map(Subject::failure_summary).or_else(|| unready.clone());
            // A probe that could not run in all that time does not count against the version.
            self.end_with(failing.or(unready).unwrap_or_default(), summary.unwrap_or_default());
        }
    }

    fn exclude_as_unhealthy(&mut self, container: &str) {
        self.subjects.remove(container);
        self.report.was_sick |= self.report.harm.is_empty();
    }

    /// `summary` is `regression` without the output of containers and probes.
    fn end_with(&mut self, regression: String, summary: String) {
        self.report.harm_summary = summary;
        self.stage = Stage::Over;
        self.report.failing.clear();
        (self.report.passed, self.report.harm) = (regression.is_empty(), regression);
    }
}

fn is_meant_to_run(container: &ContainerSpecView, observed: &ObservedPod) -> bool {
    let ended = observed.container(&container.name).run.as_ref().and_then(Run::ended);
    matches!(container.kind, Kind::App | Kind::Sidecar)
        && container.injected.as_ref().is_none_or(|injected| injected.role == Role::Current)
        && ended.is_none_or(|ended| container.restarts(ended) && !ended.stays_exited)
}
