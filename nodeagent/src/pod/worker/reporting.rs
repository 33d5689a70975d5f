//! Reports the pod's status and events to the API server, and decides when a report is due.
//!
//! The worker, the task that runs the pod, reports important changes at once, such as a new phase. It delays "minor"
//! changes, which nobody waits for. It sends a "correction" if another client has overwritten the status in the API
//! server. Reports are queued in the outbox. `status.helpers` describes the injected sidecars.

use std::collections::BTreeSet;
use std::time::Instant;

use minipod_proto::Resource;
use minipod_proto::conditions::is_for_node;
use minipod_proto::disruption::DISRUPTION_TARGET;
use minipod_proto::v1::{Pod, PodStatus, PodStatusReport};

use super::Worker;
use crate::api::events::{Severity, container_event, pod_event};
use crate::clock::{boot_ms, wall_ms};
use crate::pod::plan::model::Step;
use crate::pod::plan::view::Phase;
use crate::pod::plan::{Plan, sandbox_restart};
use crate::pod::status::{PodStatusInputs, pod_status};

/// How long the worker delays a report of changes that nobody waits for, so that one report covers several changes.
const MINOR_REPORT_DELAY_MS: u64 = 50;
/// For this long after an image change, the worker does not report that the pod is no longer ready. The kubelet reports
/// nothing between the old container's exit and the new one's start, and clients rely on that.
const IMAGE_CHANGE_MS: u64 = 2_000;
/// The shortest time between a report and a correction. Within this time, a different status from the API server may
/// just be older than the report. This delay also limits the rate of corrections.
const CORRECTION_DELAY_MS: u64 = 1_000;

/// The worker's reports to the API server.
#[derive(Default)]
pub(super) struct Reports {
    /// The last reported status.
    pub last: Option<PodStatus>,
    /// The time of the last report.
    pub last_at_ms: u64,
    /// The time at which to report changes that nobody waits for.
    pub minor_at_ms: Option<u64>,
    /// The time at which to report the status again, because it was overwritten in the API server.
    pub correction_at_ms: Option<u64>,
    /// The time until which a loss of readiness is not reported, see [`IMAGE_CHANGE_MS`].
    pub stays_ready_until_ms: u64,
    /// Whether the worker has reported that nothing of the pod is left.
    pub has_reported_end: bool,
    /// Whether the API server has sent the pod since this agent started.
    pub is_from_server: bool,
    /// Whether the pod's status in the API server already had a terminal phase when the pod arrived on this node. In
    /// that case the worker does not change the status.
    pub was_terminal_on_arrival: bool,
    /// When the pod arrived. `None` once the pod runs, and for a pod that was on the node before this agent started.
    pub arrived_at: Option<Instant>,
}

impl Reports {
    /// Call this when the API server has sent a new state of the pod.
    pub(super) fn detect_image_change(&mut self, old: &Pod, new: &Pod) {
        let mut pairs = old.spec().containers.iter().zip(&new.spec().containers);
        // An in-place update must leave the pod's Services before its containers stop.
        let is_rollout = old.spec().in_place_update() != new.spec().in_place_update();
        if !is_rollout && pairs.any(|(old, new)| old.image != new.image) {
            self.stays_ready_until_ms = boot_ms() + IMAGE_CHANGE_MS;
        }
    }

    /// The time at which the next report is due.
    pub(super) fn wake_at_ms(&self) -> Option<u64> {
        [self.minor_at_ms, self.correction_at_ms].into_iter().flatten().min()
    }
}

impl Worker {
    /// Reports the pod's status now, schedules a later report, or does nothing if no report is needed.
    pub(super) fn report(&mut self, plan: &Plan) {
        let now_ms = boot_ms();
        // The worker sends no correction while a report is unacknowledged, because the API server's status is then out
        // of date. `compare_reported` runs again when the API server sends the new status.
        let is_correction_due = self.reports.correction_at_ms.take_if(|at_ms| *at_ms <= now_ms).is_some()
            && !self.host.outbox.has_report(&self.uid);

        if plan.view.phase == Phase::Running
            && let Some(arrived_at) = self.reports.arrived_at.take()
        {
            let took = arrived_at.elapsed();
            self.host.metrics.pod_started(took);
            tracing::debug!(pod = %self.spec.display_name, took_us = took.as_micros(), "the pod runs");
        }

        if self.desired.borrow().is_deleted {
            // The API server has deleted the pod, so the agent drops its pending reports.
            self.host.outbox.forget(&self.uid);
            self.reports.minor_at_ms = None;
            return;
        }

        if !self.reports.is_from_server && !plan.finished {
            // Until the API server sends the pod, the worker knows it only from the agent's own files. These files lack
            // the conditions that others have set in the meantime, and the times of the last transitions. So the worker
            // reports nothing yet.
            return;
        }

        let status = self.status(plan);
        let due = self.reports.minor_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
        let is_ending = self.spec.shutdown_ms.is_some() || self.spec.deletion.is_some();
        let stays_ready = now_ms < self.reports.stays_ready_until_ms && !is_ending;

        match &self.reports.last {
            _ if plan.finished => {}
            _ if self.reports.was_terminal_on_arrival => return,
            _ if is_correction_due => {}
            // The worker sends no report, because the API server already has the status of this finished pod. A node
            // that runs jobs would otherwise send thousands of reports when its agent starts.
            None if self.observed.terminal.is_some() && is_stored(&self.pod, &status) => {
                self.reports.last = Some(status);
                return;
            }
            Some(last) if *last == status => {
                self.reports.minor_at_ms = None;
                return;
            }
            Some(last) if stays_ready && loses_readiness(last, &status) => {
                self.reports.minor_at_ms = Some(self.reports.stays_ready_until_ms);
                return;
            }
            last if !due && self.is_minor(last.as_ref(), &status) => {
                let soon_ms = now_ms + MINOR_REPORT_DELAY_MS;
                self.reports.minor_at_ms = Some(self.reports.minor_at_ms.map_or(soon_ms, |at_ms| at_ms.min(soon_ms)));
                return;
            }
            _ => {}
        }

        if plan.finished && (self.desired.borrow().is_wanted() || self.pod.spec.is_none()) {
            // The agent could not read the pod's spec, and has removed what was left of the pod. The pod now gets a new
            // worker, which runs the pod again or reports that nothing of it is left.
            return;
        }

        self.reports.minor_at_ms = None;
        self.reports.correction_at_ms = None;
        self.reports.last = Some(status.clone());
        self.reports.last_at_ms = now_ms;

        let report = PodStatusReport {
            namespace: self.pod.namespace().to_owned(),
            name: self.pod.name().to_owned(),
            uid: self.uid.0.clone(),
            status: Some(status),
            sequence: 0,
            finished: plan.finished,
        };

        self.host.outbox.report(&self.uid, report);
        self.reports.has_reported_end = plan.finished;
    }

    /// The pod's current status.
    pub(super) fn status(&self, plan: &Plan) -> PodStatus {
        if self.reports.was_terminal_on_arrival {
            return self.pod.status.clone().unwrap_or_default();
        }

        let inputs = PodStatusInputs {
            host_ip: self.host.node.ip().to_string(),
            pod_ip: self.address(),
            start_wall_ms: self.record.start_wall_ms,
            containers: self.record.containers.iter().map(|(name, record)| (name.as_str(), &**record)).collect(),
        };

        let empty = PodStatus::default();
        let previous = self.reports.last.as_ref().or(self.pod.status.as_ref()).unwrap_or(&empty);
        let mut status = pod_status(&self.pod, &plan.view, &inputs, previous, wall_ms());
        status.conditions.extend(self.sleep.condition());
        for injected in &mut status.helpers {
            injected.watch = self.record.observations.report(&injected.run_name);
        }

        status
    }

    /// Compares the pod's status in the API server with the last report, and plans a correction if they differ. They
    /// differ when the API server considered the node lost, or when another client has written a field that only the
    /// node may set.
    pub(super) fn compare_reported(&mut self) {
        let overwritten = self.reports.last.as_ref().is_some_and(|reported| is_overwritten(&self.pod, reported));
        self.reports.correction_at_ms = overwritten.then(|| self.reports.last_at_ms + CORRECTION_DELAY_MS);
    }

    /// Whether the report can wait for [`MINOR_REPORT_DELAY_MS`], because nobody waits for the change or because a more
    /// useful report follows soon. Such a report follows for a new pod, and for a pod that still has containers
    /// starting.
    fn is_minor(&self, reported: Option<&PodStatus>, status: &PodStatus) -> bool {
        let was_pending = reported.is_none_or(|reported| reported.phase == "Pending");
        let starting = || self.observed.in_flight.iter().any(|step| matches!(step, Step::StartContainer { .. }));

        match reported {
            // The agent exits soon, and waits only for reports in the outbox.
            _ if self.spec.shutdown_ms.is_some() => false,
            None if status.phase == "Pending" => self.reports.arrived_at.is_some(),
            Some(reported) if !is_urgent_change(reported, status) => true,
            _ => was_pending && status.phase == "Running" && starting(),
        }
    }

    pub(super) fn pod_event(&self, severity: Severity, reason: &str, message: String) {
        self.host.outbox.event(pod_event(&self.pod, &self.uid, severity, reason, message));
    }

    pub(super) fn container_event(&self, name: &str, severity: Severity, reason: &str, message: String) {
        self.host.outbox.event(container_event(&self.pod, &self.uid, name, severity, (reason, message)));
    }
}

/// Whether the API server already has this status. Conditions that the node does not set are ignored. So are the
/// resources of the whole pod, because earlier releases neither reported nor stored them.
fn is_stored(pod: &Pod, status: &PodStatus) -> bool {
    let mut stored = pod.status().clone();
    stored.conditions.retain(|condition| is_for_node(&condition.r#type));
    stored.allocated_resources.clone_from(&status.allocated_resources);
    stored.resources.clone_from(&status.resources);
    // After a reboot, the agent cannot rebuild all of these from the stored status.
    stored.copy_diagnostics(status);
    stored == *status
}

/// Whether the phase or a condition that only the node sets differs from the last report. A terminal phase in the API
/// server does not count as different, because no report can change it.
fn is_overwritten(pod: &Pod, reported: &PodStatus) -> bool {
    let stored = pod.status();
    (stored.phase != reported.phase && !pod.is_terminal()) || conditions_of_node(stored) != conditions_of_node(reported)
}

fn conditions_of_node(status: &PodStatus) -> BTreeSet<(&str, &str, &str)> {
    status
        .conditions
        .iter()
        .map(|condition| (condition.r#type.as_str(), condition.status.as_str(), condition.reason.as_str()))
        .filter(|(kind, _, _)| is_for_node(kind) && *kind != DISRUPTION_TARGET)
        .collect()
}

/// Whether a pod stops being ready and keeps its phase.
fn loses_readiness(old: &PodStatus, new: &PodStatus) -> bool {
    let is_ready = |status: &PodStatus| {
        status.conditions.iter().any(|condition| condition.r#type == "Ready" && condition.status == "True")
    };
    old.phase == new.phase && is_ready(old) && !is_ready(new)
}

/// Whether a client may be waiting for this change: a change of the phase, of the `Ready` condition, or of the
/// condition which says that all containers restart.
fn is_urgent_change(old: &PodStatus, new: &PodStatus) -> bool {
    // All containers restart so quickly that a delayed report would miss the condition.
    let changed = |kind| status_of(old, kind) != status_of(new, kind);
    old.phase != new.phase || changed("Ready") || changed(sandbox_restart::RESTARTING)
}

fn status_of(status: &PodStatus, kind: &str) -> Option<String> {
    status.conditions.iter().find(|condition| condition.r#type == kind).map(|condition| condition.status.clone())
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::PodCondition;

    use super::*;

    #[test]
    fn only_a_new_image_hides_a_loss_of_readiness() {
        let mut old = Pod::default();
        old.spec_mut().containers.push(minipod_proto::v1::Container::default());
        let mut new = old.clone();
        let mut reports = Reports::default();
        reports.detect_image_change(&old, &new);
        assert_eq!(reports.stays_ready_until_ms, 0);
        new.spec_mut().containers[0].image = "other".into();
        reports.detect_image_change(&old, &new);
        assert!(reports.stays_ready_until_ms >= IMAGE_CHANGE_MS);

        let status = |phase: &str, ready: &str| {
            let condition = PodCondition { r#type: "Ready".into(), status: ready.into(), ..PodCondition::default() };
            PodStatus { phase: phase.into(), conditions: vec![condition], ..PodStatus::default() }
        };
        assert!(loses_readiness(&status("Running", "True"), &status("Running", "False")));
        assert!(!loses_readiness(&status("Running", "True"), &status("Failed", "False")));
        assert!(!loses_readiness(&status("Running", "False"), &status("Running", "True")));
    }

    #[test]
    fn only_node_owned_fields_count_as_overwritten() {
        let status = |text: &str| {
            let (phase, conditions) = text.split_once(' ').unwrap_or((text, ""));
            let one = |word: &str| {
                let (kind, status) = word.split_once('=').expect("KIND=STATUS");
                PodCondition { r#type: kind.into(), status: status.into(), ..PodCondition::default() }
            };
            let conditions = conditions.split_whitespace().map(one).collect();
            PodStatus { phase: phase.into(), conditions, ..PodStatus::default() }
        };

        for (stored, expected) in [
            ("Running Ready=True Initialized=True", false),
            ("Running Initialized=True Ready=True PodScheduled=True DisruptionTarget=True example.com/up=False", false),
            ("Running Ready=False Initialized=True", true),
            ("Running Ready=True", true),
            ("Running Ready=True Initialized=True AllContainersRestarting=True", true),
            ("Pending Ready=True Initialized=True", true),
            // A terminal phase is final, and no report changes it.
            ("Failed Ready=True Initialized=True", false),
        ] {
            let pod = Pod { status: Some(status(stored)), ..Pod::default() };
            assert_eq!(is_overwritten(&pod, &status("Running Ready=True Initialized=True")), expected, "{stored}");
        }
    }
}
