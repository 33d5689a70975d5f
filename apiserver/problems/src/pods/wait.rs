//! Determines what an unready pod is waiting for and since when, for problem detection.

use minipod_clock::Timers;
use minipod_decisions::{
    pod_stage::{self, is_init, started_at},
    pods::is_ready,
    rollout_analysis::LACKS_IMAGE,
};
use minipod_proto::{
    Phase, Resource, defaults, node_loss, sleep,
    v1::{Container, ContainerStatus, Pod, Probe, Time},
};

use super::{all_containers, injected_sidecars, is_behind, sidecar_of, streak::restarts_always, waiting};
use crate::{ProblemKind, ProblemObject};

/// The state of a pod that is not serving.
pub(crate) struct Wait {
    /// `None` if the state never becomes a problem, or belongs to another problem.
    pub kind: Option<ProblemKind>,
    /// The container that is holding up the pod; empty if the state concerns the whole pod.
    pub container: String,
    pub sidecar: Option<Box<ProblemObject>>,
    /// Whether the pod has failed, and its controller decides what follows.
    pub has_failed: bool,
    /// The time that the pod's spec allows for probes or for termination.
    pub granted_s: i64,
    /// When the wait began, according to the pod.
    stored_ms: i64,
    /// The effective start. It is the time of the first evaluation if the stored time is in the future, or is known to
    /// be too early.
    pub since_ms: i64,
}

impl Wait {
    /// `None` for a pod that is serving, or has finished its work.
    pub fn of(pod: &Pod, before: Option<&Wait>) -> Option<Wait> {
        let mut wait = if pod.is_terminating() {
            Wait::for_end(pod)
        } else if pod.is_terminal() {
            Wait::after_end(pod)?
        } else if pod.node_name().is_none() {
            Wait::for_node(pod)
        } else {
            Wait::on_node(pod)?
        };

        match before {
            // A pod does not record when its last scheduling gate was removed.
            Some(before) if before.kind.is_none() && pod.node_name().is_none() => wait.since_ms = i64::MAX,
            Some(before) if before.stored_ms == wait.stored_ms => wait.since_ms = before.since_ms,
            _ => {}
        }

        Some(wait)
    }

    pub fn refresh(&mut self, timers: Timers) {
        if timers.is_ahead(self.since_ms) {
            self.since_ms = timers.now_ms;
        }
    }

    /// A wait since the latest of these times.
    fn new(kind: Option<ProblemKind>, times: impl IntoIterator<Item = Option<Time>>) -> Wait {
        let stored_ms = times.into_iter().flatten().map(|time| time.unix_ms()).max().unwrap_or(i64::MAX);
        let container = String::new();
        Wait { kind, container, sidecar: None, has_failed: false, granted_s: 0, stored_ms, since_ms: stored_ms }
    }

    fn for_end(pod: &Pod) -> Wait {
        let granted_s = pod.meta().deletion_grace_period_seconds.unwrap_or(0).max(0);
        let deleted = pod.meta().deletion_timestamp.map(|deadline| deadline.plus_seconds(-granted_s));
        Wait { granted_s, ..Wait::new(Some(ProblemKind::PodNotEnding), [deleted]) }
    }

    fn after_end(pod: &Pod) -> Option<Wait> {
        let has_controller = pod.meta().controller().is_some();
        // Nothing replaces a pod without a controller. That matters only if the pod is meant to run forever.
        (pod.phase() == Phase::Failed && (has_controller || restarts_always(pod))).then(|| {
            let kind = (!has_controller).then_some(ProblemKind::PodFailed);
            Wait { has_failed: true, ..Wait::new(kind, [pod.meta().creation_timestamp, changed(pod, "Ready")]) }
        })
    }

    fn for_node(pod: &Pod) -> Wait {
        let is_default = ["", defaults::SCHEDULER].contains(&pod.spec().scheduler_name.as_str());
        let kind = match refusal_of_scheduler(pod) {
            None if is_default => ProblemKind::NoScheduler,
            _ => ProblemKind::PodUnschedulable,
        };
        Wait::new(pod.spec().scheduling_gates.is_empty().then_some(kind), [pod.meta().creation_timestamp])
    }

    fn on_node(pod: &Pod) -> Option<Wait> {
        let shuts_down = pod.condition("Ready").is_some_and(|ready| ready.reason == node_loss::SHUTDOWN);
        if shuts_down || node_loss::has_stale_status(pod) {
            return Some(Wait::new(None, [changed(pod, "Ready")]));
        }
        if pod.condition_true(sleep::POD_CONDITION) {
            return None;
        }

        // The pod's own containers come before injected sidecars (`helpers`), because a proxy is often unready only
        // because its app is.
        let own = pod_stage::containers(pod).filter(|(_, status)| is_behind(pod, status));
        let culprit = own.min_by_key(|(_, status)| waiting(status).1.is_empty());
        let culprit = culprit.or_else(|| injected_sidecars(pod).find(|(_, status)| is_behind(pod, status)));
        if culprit.is_none() && is_ready(pod) {
            return None;
        }

        let name = culprit.map_or("", |(spec, _)| &spec.name);
        let sidecar_status =
            pod.spec().helper(name).and_then(|injected| pod.status().of_helper(injected)?.unready_since);
        let of_pod = ["PodScheduled", "Initialized", "Ready"].map(|condition| changed(pod, condition));
        let times = of_pod.into_iter().chain([pod.meta().creation_timestamp, sidecar_status]);
        Some(Wait {
            container: name.to_owned(),
            sidecar: sidecar_of(pod, name),
            granted_s: all_containers(pod).map(seconds_to_start).max().unwrap_or(0),
            ..Wait::new(kind_on_node(pod, culprit), times)
        })
    }
}

/// The scheduler's message if it found no node.
pub(super) fn refusal_of_scheduler(pod: &Pod) -> Option<&str> {
    let condition = pod.condition("PodScheduled").filter(|condition| condition.status == "False")?;
    (condition.reason != "SchedulingGated").then_some(&condition.message)
}

fn changed(pod: &Pod, condition: &str) -> Option<Time> {
    pod.condition(condition)?.last_transition_time
}

fn kind_on_node(pod: &Pod, culprit: Option<(&Container, &ContainerStatus)>) -> Option<ProblemKind> {
    let kind = match culprit {
        Some((_, status)) if LACKS_IMAGE.contains(&waiting(status).0) => return Some(ProblemKind::PodImageMissing),
        // Crash loop detection (`streak.rs`) covers such a container.
        Some((_, status)) if matches!(waiting(status).0, "CrashLoopBackOff" | "RunContainerError") => return None,
        Some((_, status)) if !waiting(status).0.is_empty() => return Some(ProblemKind::PodNotStarting),
        None if pod.phase() != Phase::Running => return Some(ProblemKind::PodNotStarting),
        Some((spec, _)) if is_init(pod, spec) => ProblemKind::PodNotStarting,
        _ => ProblemKind::PodNotReady,
    };

    // The containers of a run-to-completion pod may run for hours, and need not be ready.
    restarts_always(pod).then_some(kind)
}

/// The startup time that an unready container's probes allow.
fn seconds_to_start((spec, status): (&Container, &ContainerStatus)) -> i64 {
    if status.ready || started_at(status).is_none() {
        return 0;
    }
    // `minictl compose` generates startup probes that never give up.
    let startup = spec.startup_probe.iter().filter(|probe| probe.failure_threshold < i32::MAX);
    let attempts_s = |probe: &Probe| i64::from(probe.period_seconds) * i64::from(probe.failure_threshold);
    let delays = spec.startup_probe.iter().chain(&spec.readiness_probe);
    let delays_s: i64 = delays.map(|probe| i64::from(probe.initial_delay_seconds)).sum();
    delays_s + startup.map(|probe| attempts_s(probe)).sum::<i64>()
}
