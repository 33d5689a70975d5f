//! Tracks the probe results of one container (the *subject*) while the node agent observes a pod after an update of an
//! injected sidecar. The aim is to distinguish regressions from failures that predate the update.

use minipod_diagnosis::RunOutcome;
use minipod_proto::v1::{Container, PodSpec, Probe};
use serde::{Deserialize, Serialize};

use crate::pod::plan::model::{Ended, ObservedContainer};
use crate::pod::probe::{Kind, Probes, failure_threshold};

/// A series of identical outcomes that lasts this long is conclusive, however high the probe's threshold is.
pub(super) const LONGEST_SERIES_MS: u64 = 60_000;
/// Shorter failures are not regressions: a sidecar without a probe is ready before it listens, and the app has to
/// reconnect.
const MIN_REGRESSION_MS: u64 = 10_000;
/// Bounds for the window after a crash in which another crash counts as a recurrence.
const MIN_RELAPSE_MS: u64 = 60_000;
const MAX_RELAPSE_MS: u64 = 600_000;

/// The outcome of one probe.
#[derive(Debug, Clone, Copy)]
pub struct ProbeSample<'a> {
    /// Which of the container's probes it was.
    pub kind: Kind,
    /// When it began, on the boot clock.
    pub began_ms: u64,
    /// Why it has failed; `None` for a success.
    pub failure: Option<&'a str>,
}

/// The kinds of failure that a ready container had shortly before the update. If they recur, it was already unhealthy,
/// and the update is not blamed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PriorFailures {
    #[default]
    Nothing,
    Crashes,
    Everything,
}

/// A container under observation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Subject {
    /// The user-facing container name.
    pub name: String,
    /// Whether the current container instance has been ready. Probes are allowed to fail during startup.
    pub was_ready: bool,
    #[serde(rename = "excuse")]
    pub prior_failures: PriorFailures,
    readiness: Option<Series>,
    liveness: Option<Series>,
}

/// A probe's current streak of identical outcomes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Series {
    threshold: u32,
    is_success: bool,
    count: u32,
    since_ms: u64,
    has_passed: bool,
    /// Whether the probe has succeeded right before the change, and not since.
    worked_only_before: bool,
    /// The first failure message since the probe last passed. Tracking later messages would cost a pod status update
    /// each.
    failing: Option<String>,
}

impl Subject {
    pub fn new(name: &str, container: Option<&Container>, was_ready: bool) -> Self {
        let series =
            |kind: Kind| Some(Series { threshold: failure_threshold(kind.of(container?)?), ..Series::default() });
        let readiness = series(Kind::Readiness);
        let liveness = series(Kind::Liveness);
        Self { name: name.to_owned(), was_ready, prior_failures: PriorFailures::Nothing, readiness, liveness }
    }

    /// Records the probe outcomes from just before the update.
    pub fn record_baseline(&mut self, probes: &Probes) {
        for (kind, series) in [(Kind::Readiness, &mut self.readiness), (Kind::Liveness, &mut self.liveness)] {
            if let Some(series) = series {
                series.worked_only_before = probes.is_passing(kind) && !probes.is_failing();
            }
        }
    }

    /// Whether a probe passed until the update and has only failed since. An earlier crash does not explain that.
    pub fn fails_since_change(&self) -> bool {
        self.readiness.iter().chain(&self.liveness).any(|it| it.worked_only_before && it.failing.is_some())
    }

    /// Whether the last liveness probe has failed.
    pub fn hangs(&self) -> bool {
        self.liveness.as_ref().is_some_and(|series| series.count > 0 && !series.is_success)
    }

    /// Describes the regression, if the probe has now failed conclusively.
    pub fn count(&mut self, ProbeSample { kind, began_ms, failure }: ProbeSample<'_>) -> Option<String> {
        let series = match kind {
            Kind::Readiness => self.readiness.as_mut()?,
            Kind::Liveness => self.liveness.as_mut()?,
            Kind::Startup => return None,
        };
        if series.count == 0 || series.is_success != failure.is_none() {
            (series.is_success, series.count, series.since_ms) = (failure.is_none(), 0, began_ms);
        }

        series.worked_only_before &= !series.is_success;
        series.count = series.threshold.min(series.count.saturating_add(1));
        let lasted_ms = began_ms.saturating_sub(series.since_ms);
        let is_complete = series.count == series.threshold || lasted_ms >= LONGEST_SERIES_MS;
        series.has_passed = series.is_success && is_complete;
        if series.has_passed {
            series.failing = None;
        }

        let text = format!("container {} fails its {} probe: {}", self.name, kind.as_str().to_lowercase(), failure?);
        series.failing.get_or_insert_with(|| text.clone());
        (is_complete && lasted_ms >= MIN_REGRESSION_MS).then_some(text)
    }

    /// Resets the probe results after the container has exited.
    pub fn start_again(&mut self) {
        self.was_ready = false;
        for series in self.readiness.iter_mut().chain(&mut self.liveness) {
            (series.count, series.has_passed) = (0, false);
        }
    }

    pub fn has_passed(&self) -> bool {
        self.readiness.iter().chain(&self.liveness).all(|series| series.has_passed)
    }

    /// Names the failing probe without quoting its output.
    pub fn failure_summary(&self) -> String {
        let fails_readiness = self.readiness.as_ref().is_some_and(|series| series.failing.is_some());
        let probe = if fails_readiness { "readiness" } else { "liveness" };
        format!("container {} fails its {probe} probe", self.name)
    }

    pub fn failing(&self) -> Option<String> {
        self.readiness.iter().chain(&self.liveness).find_map(|series| series.failing.clone())
    }
}

/// A container's last crash, unless it has since run twice as long as it did before that crash.
pub(super) fn recent_crash(state: &ObservedContainer, now_wall_ms: u64) -> Option<&Ended> {
    let run = state.run.as_ref()?;
    let previous = state.previous.as_ref()?;
    let lasted_ms = previous.finished_wall_ms.saturating_sub(previous.started_wall_ms);
    let relapse_ms = lasted_ms.saturating_mul(2).clamp(MIN_RELAPSE_MS, MAX_RELAPSE_MS);
    // A worker that exits on purpose does so again, whatever its sidecar is.
    let may_recur = previous.outcome() != RunOutcome::Interrupted;
    (may_recur && now_wall_ms.abs_diff(run.started_wall_ms) < relapse_ms).then_some(previous)
}

/// The longest startup time that the probes allow any of the pod's containers.
pub(super) fn start_allowance_ms(spec: &PodSpec) -> u64 {
    let seconds = |probe: &Probe| {
        probe.period_seconds.saturating_mul(probe.failure_threshold).saturating_add(probe.initial_delay_seconds)
    };
    let probes = spec.all_containers().flat_map(|it| [Kind::Startup.of(it), Kind::Readiness.of(it)]).flatten();
    u64::from(probes.map(seconds).max().unwrap_or(0).unsigned_abs()) * 1000
}
