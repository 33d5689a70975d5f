//! Evaluates what a single updated pod shows about the new version in a guarded rollout, which rolls back unless
//! updated pods stay healthy for an observation period.

use minipod_proto::v1::{Container, Pod, Probe, Time};

use super::FailureCause;

/// An app may exit this often during startup, for example until its database is up.
pub const ALLOWED_STARTUP_EXITS: i64 = 2;
/// A container without a probe is ready as soon as it runs, even if it crashes a moment later.
const MIN_OBSERVATION_S: i64 = 1;
/// The maximum observation period for a single pod. A longer one applies to the rollout step as a whole: it would be
/// multiplied if each batch of a workload waited for it.
const MAX_PAUSE_OF_POD_S: i64 = 10;

/// The settings of a rollout.
#[derive(Debug, Clone, Copy)]
pub struct RolloutRules {
    /// How messages refer to what is being rolled out, such as `the helper` for an injected sidecar.
    pub subject: &'static str,
    /// The minimum observation period of a step.
    pub pause_s: i64,
    /// How long a changed pod may be unready.
    pub deadline_s: i64,
    /// Whether pods have run with an earlier version. If not, an app that fails from the start does not count against
    /// the new version.
    pub has_predecessor: bool,
}

impl RolloutRules {
    /// How long a step is observed once its pods are ready. Their probes may need longer.
    pub fn observation_s(&self) -> i64 {
        self.pause_s.max(MIN_OBSERVATION_S)
    }
}

/// The state of the app before the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PriorHealth {
    /// It worked, so any failure began with the change.
    Healthy,
    /// It was unready or kept crashing.
    Unhealthy,
    /// It has started with the new version.
    New,
}

/// The results of a pod's probes with the new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeResults {
    /// Each probe has succeeded as many times as its failure threshold.
    Passed,
    /// None has failed so far. The node reports the result.
    Running,
    /// One has begun to fail. The node reports the result.
    Failing,
    /// The node reports only the pod's readiness.
    Unreported,
}

/// The current state of an updated pod. No `since` may be in the future.
#[derive(Debug, Clone, PartialEq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum UpdatedPodState {
    /// The node is still applying the update, so the new version cannot be evaluated yet.
    Changing { since: Time },
    /// The new version is not ready.
    Unready { since: Time, why: String },
    /// The new version shows no failure of its own, but the pod does not serve.
    AppDown { since: Time, what: FailureCause },
    /// The pod is ready with the new version alone.
    Up { since: Time, probes: ProbeResults },
    /// The result is final.
    Settled(PodFinding),
}

/// What one pod shows about the rollout.
#[derive(Debug, Clone, PartialEq)]
pub enum PodFinding {
    /// The result is undecided until this time, or until the node reports more.
    Pending(Option<Time>),
    /// The new version works here.
    Verified,
    /// The new version itself has failed.
    Broken(FailureCause),
    /// The app has failed.
    AppFailed(FailureCause),
    /// The pod has terminated with a failure, as pods of Jobs may do.
    PodFailed,
    /// The pod allows no conclusion.
    Inconclusive,
}

/// The observations about one pod that has the new version.
#[derive(Debug, Clone)]
pub struct PodEvidence<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// Equal for the replicas of one app.
    pub workload: String,
    /// The state of the app before the change.
    pub before: PriorHealth,
    /// The current state.
    pub state: UpdatedPodState,
}

impl PodEvidence<'_> {
    /// Applies the deadline and the observation period to the pod's state.
    pub fn finding(&self, rules: &RolloutRules, now: Time) -> PodFinding {
        let RolloutRules { subject, deadline_s, .. } = *rules;
        let open = |since: &Time, seconds: i64| {
            let end = since.plus_seconds(seconds);
            (now.unix_ms() < end.unix_ms()).then_some(PodFinding::Pending(Some(end)))
        };

        let probes_s = || seconds_to_fail(self.pod.spec().all_containers());
        let pause_s = rules.observation_s().min(MAX_PAUSE_OF_POD_S);
        match &self.state {
            UpdatedPodState::Changing { since } => open(since, deadline_s).unwrap_or(PodFinding::Inconclusive),
            UpdatedPodState::Unready { since, why } => open(since, deadline_s).unwrap_or_else(|| {
                PodFinding::Broken(FailureCause::quoting(format!("{subject} is not ready after {deadline_s} s"), why))
            }),
            // The new version may be the fix.
            UpdatedPodState::AppDown { since, .. } if self.before == PriorHealth::Unhealthy => {
                open(since, probes_s().min(deadline_s)).unwrap_or(PodFinding::Inconclusive)
            }
            UpdatedPodState::AppDown { since, what } => {
                open(since, deadline_s.max(probes_s())).unwrap_or_else(|| PodFinding::AppFailed(what.clone()))
            }
            UpdatedPodState::Up { since, probes: ProbeResults::Passed } if self.before != PriorHealth::Unhealthy => {
                open(since, pause_s).unwrap_or(PodFinding::Verified)
            }
            // The node omits the probes of a container that was already unhealthy.
            UpdatedPodState::Up { since, probes: ProbeResults::Passed | ProbeResults::Unreported } => {
                open(since, pause_s.max(probes_s())).unwrap_or(PodFinding::Verified)
            }
            UpdatedPodState::Up { probes: ProbeResults::Running | ProbeResults::Failing, .. } => {
                PodFinding::Pending(None)
            }
            UpdatedPodState::Settled(finding) => finding.clone(),
        }
    }
}

/// The longest time that a readiness or liveness probe of these containers needs to reach its failure threshold once
/// the app breaks. It is 0 without such probes.
pub fn seconds_to_fail<'a>(containers: impl IntoIterator<Item = &'a Container>) -> i64 {
    let needs = |probe: &Probe| {
        let or = |value: i32, default: i64| if value > 0 { i64::from(value) } else { default };
        let timeout_s = or(probe.timeout_seconds, 1);
        let attempts_s = or(probe.period_seconds, 10).max(timeout_s) * or(probe.failure_threshold, 3);
        or(probe.initial_delay_seconds, 0) + attempts_s + timeout_s
    };
    let probes = containers.into_iter().flat_map(|it| it.readiness_probe.iter().chain(&it.liveness_probe));
    probes.map(|probe| needs(probe)).max().unwrap_or(0).min(i32::MAX.into())
}
