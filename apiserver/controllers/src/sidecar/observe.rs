//! Turns the status of a pod with an injected sidecar into evidence for the rollout evaluator in `minipod_decisions`.
//! In the pod's API, the sidecar is a `helper`, its observation period is a `watch`, and a pod under observation is
//! `on_trial`. A `run_name` is the container name of one sidecar version, and `HandingOver` is the switch between two
//! versions. A revision is *verified* once a pod has run it successfully.

use std::collections::{HashMap, HashSet};

use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::{
    Kind, Phase, Resource,
    injected_sidecars::{CREATING, HANDING_OVER, POD_INITIALIZING, Role},
    sidecars::{Revision, Sidecar},
    sleep::{self, Sleeping},
    v1::{ContainerStatus, Pod, PodSidecar, PodSidecarStatus, PodSidecarWatch, Time},
};

use super::{history, selected_pod::SelectedPod};
use crate::{
    ClusterView, PlanContext, SharedObject,
    owner::{StoredDocument, top_workload},
    rollout_analysis::{
        ALLOWED_STARTUP_EXITS, FailureCause, PodEvidence, PodFinding, PriorHealth, ProbeResults, UpdatedPodState,
        seconds_to_fail,
    },
};

/// The status reason of a pod that its node evicted, for example because a volume was full.
pub(super) const EVICTED: &str = "Evicted";
/// An app failure is attributed to an update if it occurs this close to the update and the step's pause. This is twice
/// the maximum crash back-off.
const NEAR_S: i64 = 600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Unreported,
    HandingOver,
    Unready,
    AppDown,
    Up,
}

/// The controller's own observation of a sidecar version in a pod. It does not depend on a node's clock.
#[derive(Debug)]
pub(super) struct Observation {
    run_name: String,
    stage: Stage,
    /// When this controller first saw the stage.
    since: Time,
    /// The app's restart count when it was first observed.
    restarts: i64,
    /// Whether the app crashed shortly before the update.
    was_crashing: bool,
}

/// Keyed by pod uid. A leader change loses these, which only lengthens the observation period.
pub(super) type Observations = HashMap<String, Observation>;

pub(super) struct Observer<'a> {
    pub sidecar: &'a Sidecar,
    pub context: &'a PlanContext<'a>,
    /// Whether a pod has run to completion with the newest revision.
    pub has_success: bool,
    /// The result of [`failing_jobs`].
    pub failing_jobs: HashSet<String>,
}

/// The uids of the Jobs and CronJobs whose last pod has failed, among those with the stable revision or no sidecar.
pub(super) fn failing_jobs(sidecar: &Sidecar, selected: &[SharedObject], view: &dyn ClusterView) -> HashSet<String> {
    let source = sidecar.source();
    let status = &sidecar.status;
    let is_earlier = |it: &PodSidecar| it.revision == status.stable_revision && it.revision != status.revision;
    let mut ended: Vec<&Pod> = selected.iter().filter_map(|it| it.as_pod()).filter(|pod| pod.is_terminal()).collect();
    ended.retain(|pod| {
        pod.meta().controller().is_some_and(|owner| owner.kind == Kind::Job.name())
            && pod.spec().helper_from(&source, Role::Current).is_none_or(is_earlier)
    });
    ended.sort_by_key(|pod| pod.meta().creation_timestamp.map(|time| time.unix_ms()));

    let last: HashMap<String, Phase> =
        ended.into_iter().filter_map(|pod| Some((top_workload(pod.meta(), view)?.uid, pod.phase()))).collect();
    last.into_iter().filter(|(_, phase)| *phase == Phase::Failed).map(|(uid, _)| uid).collect()
}

fn earlier(a: Time, b: Time) -> Time {
    std::cmp::min_by_key(a, b, Time::unix_ms)
}

fn app_restarts(pod: &Pod) -> i64 {
    pod.status().container_statuses.iter().map(|status| i64::from(status.restart_count)).sum()
}

fn has_crashed_before(pod: &Pod, change: Time) -> bool {
    let end = |status: &ContainerStatus| status.last_state.as_ref()?.terminated.as_ref()?.finished_at;
    let mut ends = pod.status().container_statuses.iter().filter_map(end);
    ends.any(|end| (change.seconds - NEAR_S..change.seconds).contains(&end.seconds))
}

fn before(pod: &Pod, version: &PodSidecar, was_crashing: bool) -> PriorHealth {
    let watch = pod.status().of_helper(version).and_then(|report| report.watch.as_ref());
    if version.replaces_unready || watch.map_or(was_crashing, |watch| watch.was_sick) {
        PriorHealth::Unhealthy
    } else if version.run_name == version.name() || pod.node_name().is_none() || watch.is_some_and(|it| it.was_new) {
        PriorHealth::New
    } else {
        PriorHealth::Healthy
    }
}

fn stage_of(member: &SelectedPod) -> Stage {
    match member.report() {
        None => Stage::Unreported,
        Some(report) if !report.ready && report.unready_since.is_some() => Stage::Unready,
        Some(report) if !report.ready || member.versions().count() > 1 => Stage::HandingOver,
        Some(_) if member.pod.condition_true("Ready") => Stage::Up,
        Some(_) => Stage::AppDown,
    }
}

/// Whether an unready app has had enough time to start since its sidecar became ready. With a startup probe, the node
/// decides that.
fn has_had_its_start(pod: &Pod, seen: &Observation, now: Time) -> bool {
    const LEAST_S: i64 = 30;
    let apps = &pod.spec().containers;
    seen.stage == Stage::AppDown
        && pod.phase() == Phase::Running
        && apps.iter().all(|app| app.startup_probe.is_none())
        && now.seconds - seen.since.seconds >= seconds_to_fail(apps).max(LEAST_S)
}

/// The app's failure as its node reports it.
fn regression(PodSidecarWatch { harm, harm_summary, .. }: &PodSidecarWatch) -> FailureCause {
    FailureCause { message: harm.clone(), summary: harm_summary.clone() }
}

fn breakage(report: &PodSidecarStatus) -> Option<PodFinding> {
    let PodSidecarStatus { crash, reason, message, .. } = report;
    if !crash.is_empty() {
        let mut cause = FailureCause::quoting("the sidecar has crashed", crash);
        cause.summary.extend(report.crash_exit_code.map(|code| format!(" with exit code {code}")));
        return Some(PodFinding::Broken(cause));
    }

    let cause = || FailureCause::quoting("the sidecar cannot get its image", format!("{reason}: {message}"));
    WaitingReason::of(reason).lacks_image().then(|| PodFinding::Broken(cause()))
}

impl Observer<'_> {
    /// The evidence about a pod's current sidecar version, and the observation for the next reconcile pass. `None` if
    /// the pod can provide no evidence.
    pub fn of_member<'p>(
        &self,
        member: &SelectedPod<'p>,
        known: Option<Observation>,
    ) -> Option<(PodEvidence<'p>, Observation)> {
        let pod = member.pod;
        let now = self.context.now;
        let has_turn = member.report().is_none_or(|report| report.reason != POD_INITIALIZING);
        let current = member.current.filter(|_| member.is_reachable && has_turn)?;
        let stage = stage_of(member);
        let mut seen = known.filter(|seen| seen.run_name == current.run_name).unwrap_or_else(|| Observation {
            run_name: current.run_name.clone(),
            stage,
            since: now,
            restarts: app_restarts(pod),
            was_crashing: has_crashed_before(pod, current.since.unwrap_or(now)),
        });
        (seen.since, seen.stage) = (if seen.stage == stage { earlier(seen.since, now) } else { now }, stage);

        let workload = member.workload.as_ref().map_or(pod.uid(), |owner| &owner.uid).to_owned();
        let mut before = if self.failing_jobs.contains(&workload) {
            PriorHealth::Unhealthy
        } else {
            before(pod, current, seen.was_crashing)
        };

        // A workload is scaled to zero only while all its pods are ready.
        let wake = if before == PriorHealth::New { self.wake_of(member) } else { None };
        if wake == Some(sleep::State::WakeFailed) || (before == PriorHealth::New && current.on_trial) {
            before = PriorHealth::Healthy;
        }

        let is_evaluating = wake.is_some() || current.revision != self.sidecar.status.stable_revision;
        let state = if pod.node_name().is_none() {
            UpdatedPodState::AppDown {
                since: seen.since,
                what: self.unschedulable_message(pod, current).filter(|_| is_evaluating)?,
            }
        } else if let Some(fault) = self.fault(member, current, &seen, before).filter(|_| is_evaluating) {
            UpdatedPodState::Settled(fault)
        } else if wake == Some(sleep::State::WakeFailed) && has_had_its_start(pod, &seen, now) {
            UpdatedPodState::Settled(PodFinding::AppFailed(FailureCause::plain("the app does not wake")))
        } else {
            self.progress(member, current, &seen, before, is_evaluating)
        };
        Some((PodEvidence { pod, workload, before, state }, seen))
    }

    /// The evidence from a terminated pod.
    pub fn of_ended<'p>(&self, pod: &'p Pod) -> Option<PodEvidence<'p>> {
        let version = pod.spec().helper_from(&self.sidecar.source(), Role::Current)?;
        let status = pod.status();
        let finding = if pod.phase() == Phase::Succeeded {
            let has_run = status.of_helper(version).is_some_and(|it| it.attempt.is_some() && it.crash.is_empty());
            if has_run { PodFinding::Verified } else { PodFinding::Inconclusive }
        } else if status.reason == EVICTED && self.is_near(version, self.context.now) {
            PodFinding::AppFailed(FailureCause::quoting("the node has evicted the pod", &status.message))
        } else {
            PodFinding::PodFailed
        };

        let workload =
            top_workload(pod.meta(), self.context.view).map_or_else(|| pod.uid().to_owned(), |owner| owner.uid);
        let before =
            if self.failing_jobs.contains(&workload) { PriorHealth::Unhealthy } else { before(pod, version, false) };
        Some(PodEvidence { pod, workload, before, state: UpdatedPodState::Settled(finding) })
    }

    /// The sleep state of a scaled-to-zero workload that is waiting for this pod, if no pod has verified its sidecar. A
    /// wake that failed before the rollout does not count.
    pub fn wake_of(&self, member: &SelectedPod) -> Option<sleep::State> {
        let pod = Some(member.pod).filter(|pod| pod.meta().annotations.contains_key(sleep::OF_POD))?;
        let revision = self.sidecar.status.find(member.current?.revision).filter(|revision| !revision.released)?;
        let owner = member.workload.as_ref()?;
        let key = format!("{}/{}", pod.namespace(), owner.name);
        let workload = StoredDocument::of(self.context.view.get(Kind::from_name(&owner.kind)?, &key)?)?;
        let Sleeping { state, since, .. } = Sleeping::of(workload.status_json())?;
        let is_news = revision.created_at.is_none_or(|at| at.seconds <= since.seconds || self.context.is_ahead(at));
        (state == sleep::State::Waking || (state == sleep::State::WakeFailed && is_news)).then_some(state)
    }

    fn is_near(&self, version: &PodSidecar, time: Time) -> bool {
        let seconds = self.sidecar.spec.rollout.pause_seconds + NEAR_S;
        version.on_trial || version.since.is_none_or(|since| time.seconds < since.plus_seconds(seconds).seconds)
    }

    /// The scheduler's message, if this version requests different resources than the verified revision.
    fn unschedulable_message(&self, pod: &Pod, version: &PodSidecar) -> Option<FailureCause> {
        let status = &self.sidecar.status;
        let needs = |revision: Option<&Revision>| {
            let container = revision.map(|revision| &revision.template.container);
            let ports = container.iter().flat_map(|it| &it.ports).map(|port| port.host_port).filter(|port| *port > 0);
            (ports.collect::<Vec<_>>(), container.and_then(|it| it.resources.clone()).unwrap_or_default())
        };

        let refusal = pod.condition("PodScheduled").filter(|it| it.reason == "Unschedulable")?;
        let proved = status.find(status.stable_revision).filter(|stable| stable.released);
        (needs(status.find(version.revision)) != needs(proved))
            .then(|| FailureCause::quoting("the pod fits no node with the sidecar", &refusal.message))
    }

    fn fault(
        &self,
        member: &SelectedPod,
        current: &PodSidecar,
        seen: &Observation,
        before: PriorHealth,
    ) -> Option<PodFinding> {
        let report = member.report()?;
        let restarts =
            report.watch.as_ref().map_or(app_restarts(member.pod) - seen.restarts, |it| it.app_restarts.into());
        if before == PriorHealth::New && (1..=ALLOWED_STARTUP_EXITS).contains(&restarts) {
            return breakage(report);
        }

        let harm = match report.watch.as_ref().filter(|watch| !watch.harm.is_empty()) {
            Some(watch) => Some(regression(watch)),
            None => (restarts > 0 && self.is_near(current, self.context.now))
                .then(|| FailureCause::plain("the app has restarted")),
        };
        breakage(report).or_else(|| harm.map(PodFinding::AppFailed))
    }

    fn progress(
        &self,
        member: &SelectedPod,
        current: &PodSidecar,
        seen: &Observation,
        before: PriorHealth,
        is_evaluating: bool,
    ) -> UpdatedPodState {
        let pod = member.pod;
        // The deadline restarts with each stage, so that a brief glitch does not fail the rollout. The stored
        // timestamps let it survive a leader change, but they may be in the future.
        let since = |reported: Option<Time>| {
            let stored = current.since.into_iter().chain(reported).max_by_key(Time::unix_ms);
            earlier(stored.unwrap_or(seen.since), seen.since)
        };
        let Some(report) = member.report() else { return UpdatedPodState::Changing { since: since(None) } };

        // The node stops observing at the first failure, even one that does not count.
        let watch = report.watch.as_ref().filter(|watch| watch.harm.is_empty());
        let probes = match watch {
            None => ProbeResults::Unreported,
            Some(watch) if watch.passed => ProbeResults::Passed,
            Some(watch) if watch.failing.is_empty() => ProbeResults::Running,
            Some(_) => ProbeResults::Failing,
        };

        // The pods of short Jobs do not last for a whole observation period.
        let is_short = self.has_success && matches!(pod.spec().restart_policy.as_str(), "Never" | "OnFailure");

        // A pod that gets a verified revision after the rollout is observed too, so that its disruption budget is
        // respected.
        let is_latest = self.sidecar.status.revisions.last().is_some_and(|last| last.number == current.revision);
        let is_late = current.on_trial && is_latest && !current.previous_run_name.is_empty();

        // A pod that was rolled back must pass its probes again before it gets the next revision.
        let recovers = current.on_trial && !is_latest && history::unverified(&self.sidecar.status).is_some();
        match seen.stage {
            // The grace period of the old version does not count.
            Stage::Unreported | Stage::HandingOver => UpdatedPodState::Changing { since: self.context.now },
            Stage::Unready
                if before == PriorHealth::Unhealthy && matches!(report.reason.as_str(), CREATING | HANDING_OVER) =>
            {
                UpdatedPodState::Changing { since: since(report.unready_since) }
            }
            Stage::Unready => {
                let why = format!("{}: {}", report.reason, report.message);
                UpdatedPodState::Unready { since: since(report.unready_since), why }
            }
            Stage::AppDown if !is_evaluating && !current.on_trial => UpdatedPodState::Settled(PodFinding::Verified),
            Stage::AppDown if !self.is_near(current, seen.since) => UpdatedPodState::Settled(PodFinding::Inconclusive),
            Stage::AppDown => {
                let what =
                    if before == PriorHealth::Healthy { "the app is no longer ready" } else { "the app is not ready" };
                // The node sets the deadline for a starting app, because its startup probe may allow more time.
                let starts = watch.is_some_and(|watch| watch.was_new && !watch.passed);
                let since = if starts && before != PriorHealth::Unhealthy && is_evaluating {
                    self.context.now
                } else {
                    seen.since
                };
                UpdatedPodState::AppDown { since, what: FailureCause::plain(what) }
            }
            Stage::Up if !(is_evaluating || is_late || recovers) || is_short => {
                UpdatedPodState::Settled(PodFinding::Verified)
            }
            Stage::Up => UpdatedPodState::Up { since: seen.since, probes },
        }
    }
}
