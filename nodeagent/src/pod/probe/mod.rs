//! Schedules a container's probes and decides what effect their results have. This module does no I/O; [`perform`]
//! executes the probes. A "run" is one execution of a container, from start to exit, and each run has its own probe
//! state.

mod failure;
mod http;
pub mod perform;

use minipod_diagnosis::ProbeKind;
use minipod_proto::v1::{Container, Probe};

pub use failure::{Failure, FailureDebounce};

/// The purpose of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Tests whether the container has started. The other probes wait until it succeeds.
    Startup,
    /// Tests whether the container works. If it fails, the container is killed.
    Liveness,
    /// Tests whether the container can serve requests.
    Readiness,
}

impl Kind {
    /// The name in events.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }

    /// The container's probe of this kind.
    #[must_use]
    pub fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Self::Startup => container.startup_probe.as_deref(),
            Self::Liveness => container.liveness_probe.as_deref(),
            Self::Readiness => container.readiness_probe.as_deref(),
        }
    }
}

impl From<Kind> for ProbeKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Startup => Self::Startup,
            Kind::Liveness => Self::Liveness,
            Kind::Readiness => Self::Readiness,
        }
    }
}

/// The result of a single probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The probe succeeded. The string is a warning, or empty.
    Success(String),
    /// The probe failed.
    Failure(Failure),
    /// The probe could not run. This has no effect on the container.
    Unknown(String),
}

/// The effect of a probe's results on the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeEffect {
    /// The startup probe passed.
    Started,
    /// The container is ready, or not ready. Each additional identical result repeats this effect, even if nothing has
    /// changed.
    Ready(bool),
    /// The container has to be killed.
    Kill {
        /// The probe's terminationGracePeriodSeconds, in milliseconds. `None` if the pod's grace period applies.
        grace_ms: Option<u64>,
    },
}

/// The state of one probe, for one run of a container.
#[derive(Debug, Clone)]
struct ProbeState {
    kind: Kind,
    period_ms: u64,
    /// successThreshold and failureThreshold: a result has an effect when it has occurred this many times in a row.
    thresholds: (u32, u32),
    grace_ms: Option<u64>,
    next_ms: u64,
    in_flight: bool,
    /// Whether the newest result was a success, and how many times in a row this result occurred.
    streak: Option<(bool, u32)>,
    /// How many times in a row the probe could not run.
    unknown_streak: u32,
    /// Whether the probe has done its work for this run of the container, and does not run again.
    is_done: bool,
    /// The time of the next *extra* probe, see [`Probes::set_expedited`].
    extra_ms: u64,
    /// Whether the probe in flight is an extra one.
    is_extra: bool,
    /// When the probe last started, or when the container did if the probe has not run yet.
    last_ms: u64,
    /// Whether the probe is still in its initial delay.
    is_early: bool,
    /// When the first probe that has no result yet is or was due.
    unchecked_from_ms: u64,
    /// Whether the agent has missed a whole period since the last success, for example while it was stalled.
    has_missed_period: bool,
}

/// The probes of one run of a container.
#[derive(Debug, Clone)]
pub struct Probes {
    /// The number of the run.
    pub attempt: u32,
    /// Decides when the pod's status shows another failure.
    pub debounce: FailureDebounce,
    probes: Vec<ProbeState>,
    startup_passed: bool,
    started_ms: u64,
    is_expedited: bool,
    is_observed: bool,
}

/// The state of the run that decides which probes may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate {
    /// Whether the postStart hook has succeeded, or there is none. A new version of an injected sidecar must also be
    /// listening.
    pub post_started: bool,
    /// Whether the pod or this run is about to terminate. Then only readiness probes still run.
    pub ending: bool,
}

const KINDS: [Kind; 3] = [Kind::Startup, Kind::Liveness, Kind::Readiness];

/// The longest probe interval while a sidecar rollout is waiting for the results.
pub const OBSERVED_PERIOD_MS: u64 = 10_000;

/// How many consecutive failures it takes for a probe to have an effect.
#[must_use]
pub fn failure_threshold(probe: &Probe) -> u32 {
    positive_or(probe.failure_threshold, 3)
}

fn positive_or(value: i32, default: u32) -> u32 {
    u32::try_from(value).ok().filter(|value| *value > 0).unwrap_or(default)
}

/// The polling interval for a pod that is waking from idle sleep while clients wait for it. It adds at most an eighth
/// to their wait, and a slow start is polled rarely.
#[must_use]
pub fn expedited_interval_ms(waited_ms: u64) -> u64 {
    (waited_ms / 8).clamp(2, 1_000)
}

impl Probes {
    /// The probes of a run that began at `started_ms`. `None` if the container has no probes. `startup_passed` says
    /// whether the startup probe succeeded before this agent started.
    #[must_use]
    pub fn of(container: &Container, attempt: u32, started_ms: u64, startup_passed: bool) -> Option<Self> {
        let probes: Vec<ProbeState> = KINDS
            .into_iter()
            .filter_map(|kind| kind.of(container).map(|probe| ProbeState::new(kind, probe, started_ms)))
            .collect();

        let startup_passed = startup_passed || container.startup_probe.is_none();
        (!probes.is_empty()).then_some(Self {
            attempt,
            debounce: FailureDebounce::default(),
            probes,
            startup_passed,
            started_ms,
            is_expedited: false,
            is_observed: false,
        })
    }

    /// Sets whether clients are waiting for the pod. If so, the probes that make it ready also run ahead of their
    /// regular schedule. Such an *extra* probe only counts if it succeeds, so a slow container is not killed any
    /// sooner.
    pub fn set_expedited(&mut self, is_expedited: bool) {
        self.is_expedited = is_expedited;
    }

    /// Sets whether a sidecar rollout is observing these probes. If so, extra probes fill intervals longer than
    /// [`OBSERVED_PERIOD_MS`].
    pub fn watch(&mut self, is_observed: bool) {
        self.is_observed = is_observed;
    }

    /// Whether the newest outcome of a probe is a failure.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.probes.iter().any(|probe| matches!(probe.streak, Some((false, _))))
    }

    /// Whether the container's health is known as of this time. Call [`Self::due`] first.
    #[must_use]
    pub fn has_caught_up(&self, as_of_ms: u64) -> bool {
        self.probes.iter().all(|probe| probe.has_caught_up(as_of_ms))
    }

    /// Whether the newest outcome of this probe is a success.
    #[must_use]
    pub fn is_passing(&self, kind: Kind) -> bool {
        self.probes.iter().any(|probe| probe.kind == kind && matches!(probe.streak, Some((true, _))))
    }

    /// Whether this probe is still in its initial delay.
    #[must_use]
    pub fn is_early(&self, kind: Kind) -> bool {
        self.probes.iter().any(|probe| probe.kind == kind && probe.is_early)
    }

    /// Whether the probe of this kind that is in flight is an extra one.
    #[must_use]
    pub fn is_extra(&self, kind: Kind) -> bool {
        self.probes.iter().any(|probe| probe.kind == kind && probe.is_extra)
    }

    /// Returns the probes to run now, and marks them as running. A probe is due again only after
    /// [`Self::record_outcome`] has received its outcome.
    pub fn due(&mut self, gate: Gate, now_ms: u64) -> Vec<Kind> {
        let startup_passed = self.startup_passed;
        let mut due = Vec::new();
        for probe in &mut self.probes {
            if probe.may_run(startup_passed, gate) && probe.due_ms(self.is_expedited, self.is_observed) <= now_ms {
                probe.in_flight = true;
                probe.is_extra = now_ms < probe.next_ms;
                probe.has_missed_period |= now_ms >= probe.next_ms + probe.period_ms;
                probe.extra_ms = now_ms + expedited_interval_ms(now_ms.saturating_sub(self.started_ms));
                probe.last_ms = now_ms;
                if !probe.is_extra {
                    probe.is_early = false;
                    probe.next_ms = now_ms + probe.period_ms;
                }
                due.push(probe.kind);
            }
        }

        due
    }

    /// The time when the next probe is due. `None` if no probe may run at present.
    #[must_use]
    pub fn wake_at_ms(&self, gate: Gate) -> Option<u64> {
        let waiting = self.probes.iter().filter(|probe| probe.may_run(self.startup_passed, gate));
        waiting.map(|probe| probe.due_ms(self.is_expedited, self.is_observed)).min()
    }

    /// Discards a probe whose outcome says nothing about the container.
    pub fn skip(&mut self, kind: Kind) {
        for probe in self.probes.iter_mut().filter(|probe| probe.kind == kind) {
            probe.in_flight = false;
        }
    }

    /// Records the outcome of a probe. Returns its effect on the container, and how many times in a row this outcome
    /// has occurred.
    pub fn record_outcome(&mut self, kind: Kind, outcome: &Outcome) -> (Option<ProbeEffect>, u32) {
        let Some(probe) = self.probes.iter_mut().find(|probe| probe.kind == kind) else { return (None, 0) };
        probe.in_flight = false;
        probe.unchecked_from_ms = probe.next_ms;
        let is_success = match outcome {
            Outcome::Success(_) => true,
            Outcome::Failure(_) => false,
            Outcome::Unknown(_) => {
                probe.unknown_streak = probe.unknown_streak.saturating_add(1);
                return (None, probe.unknown_streak);
            }
        };

        probe.unknown_streak = 0;
        probe.has_missed_period &= !is_success;
        let count = match probe.streak {
            Some((same, count)) if same == is_success => count.saturating_add(1),
            _ => 1,
        };
        probe.streak = Some((is_success, count));

        let threshold = if is_success { probe.thresholds.0 } else { probe.thresholds.1 };
        if count < threshold || probe.is_done {
            return (None, count);
        }

        let effect = match (kind, is_success) {
            (Kind::Readiness, ready) => ProbeEffect::Ready(ready),
            (Kind::Liveness, true) => return (None, count),
            (Kind::Startup, true) => {
                (probe.is_done, self.startup_passed) = (true, true);
                ProbeEffect::Started
            }
            (Kind::Startup | Kind::Liveness, false) => {
                probe.is_done = true;
                ProbeEffect::Kill { grace_ms: probe.grace_ms }
            }
        };
        (Some(effect), count)
    }
}

impl ProbeState {
    fn new(kind: Kind, probe: &Probe, started_ms: u64) -> Self {
        let delay_ms = u64::from(positive_or(probe.initial_delay_seconds, 0)) * 1000;
        Self {
            kind,
            period_ms: u64::from(positive_or(probe.period_seconds, 10)) * 1000,
            thresholds: (positive_or(probe.success_threshold, 1), failure_threshold(probe)),
            grace_ms: probe.termination_grace_period_seconds.map(crate::manifest::grace_ms),
            next_ms: started_ms + delay_ms,
            in_flight: false,
            streak: None,
            unknown_streak: 0,
            is_done: false,
            extra_ms: started_ms,
            is_extra: false,
            last_ms: started_ms,
            is_early: true,
            unchecked_from_ms: started_ms + delay_ms,
            has_missed_period: false,
        }
    }

    fn has_caught_up(&self, as_of_ms: u64) -> bool {
        if self.in_flight && self.unchecked_from_ms <= as_of_ms {
            return false;
        }

        // The missed probes might have reached the failure threshold, so the next ones have to decide.
        let is_undecided = matches!(self.streak, Some((false, count)) if count < self.thresholds.1);
        !(self.has_missed_period && is_undecided)
    }

    fn due_ms(&self, is_expedited: bool, is_observed: bool) -> u64 {
        let has_passed = self.streak.is_some_and(|(is_success, count)| is_success && count >= self.thresholds.0);
        if is_expedited && self.kind != Kind::Liveness && !has_passed {
            self.next_ms.min(self.extra_ms)
        } else if is_observed {
            self.next_ms.min(self.last_ms + OBSERVED_PERIOD_MS)
        } else {
            self.next_ms
        }
    }

    fn may_run(&self, startup_passed: bool, gate: Gate) -> bool {
        let is_enabled = match self.kind {
            Kind::Startup => !startup_passed && !gate.ending,
            Kind::Liveness => startup_passed && !gate.ending,
            Kind::Readiness => startup_passed,
        };
        is_enabled && gate.post_started && !self.in_flight && !self.is_done
    }
}

#[cfg(test)]
mod tests;
