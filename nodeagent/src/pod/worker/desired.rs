//! Updates the state of the worker, the task that runs one pod, when the desired pod changes: after a new version from
//! the API server, a deletion, an eviction or the start of a node shutdown.

use minipod_proto::DEFAULT_GRACE_SECONDS;
use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::node_loss::SHUTDOWN;
use minipod_proto::v1::Pod;

use super::Worker;
use crate::api::events::Severity;
use crate::apparmor;
use crate::clock::{boot_ms, wall_ms};
use crate::manifest::{grace_ms, same_but_status};
use crate::pod::plan::EVICTED;
use crate::pod::plan::backoff::forget;
use crate::pod::plan::model::{Deletion, Image, ObservedPod, PodRejection, PodSpecView, Step};
use crate::pod::record;
use crate::pod::spec_view::{granted, pod_spec_view};
use crate::security::sysctls;

impl Worker {
    /// Reads the latest desired pod and updates `self.spec`, from which the next steps are planned.
    pub(super) fn apply_desired(&mut self) {
        let mut desired = self.desired.borrow_and_update().clone();
        desired.pod = granted(desired.pod, Some(&self.pod));

        let changed = !same_but_status(&self.pod, &desired.pod);
        let deadline_s = desired.pod.spec().active_deadline_seconds;
        let same_deadline = self.pod.spec().active_deadline_seconds == deadline_s;
        let is_pod_resized = self.pod.spec().resources != desired.pod.spec().resources;

        self.reports.detect_image_change(&self.pod, &desired.pod);
        self.report_pending_resize(&desired.pod);
        self.pod = desired.pod;
        self.reports.is_from_server = desired.is_from_server;
        if changed {
            self.retry_with_new_spec();
        }

        self.compare_reported();
        let now_ms = boot_ms();
        let now_wall_ms = wall_ms();
        self.adopt_terminal_phase((now_ms, now_wall_ms));

        let old = std::mem::replace(&mut self.spec, pod_spec_view(&self.pod));
        self.forget_old_images(&old);
        self.begin_in_place_update();

        let mut deletion = deletion_of(&self.pod, desired.is_deleted, now_ms);
        if old.deletion.is_none()
            && let Some(deletion) = &mut deletion
        {
            deletion.drain_ms = self.begin_drain(deletion.grace_ms);
        }

        self.spec.deletion = earlier_deletion(old.deletion, deletion);
        if desired.evicted.is_some() && old.evicted.is_none() && self.observed.terminal.is_none() {
            let message = desired.evicted.as_ref().map(|evicted| evicted.message.clone()).unwrap_or_default();
            self.pod_event(Severity::Warning, EVICTED, message);
        }

        self.spec.evicted = desired.evicted;
        self.spec.shutdown_ms = old.shutdown_ms.or_else(|| Some(self.begin_shutdown(desired.shutdown_ms?, now_ms)));
        self.spec.refusal = self.refusal();

        // The deadline is computed once, on the boot clock, so that a later change of the wall clock does not move it.
        self.spec.deadline_ms = match old.deadline_ms {
            Some(deadline_ms) if same_deadline => Some(deadline_ms),
            _ => self.active_deadline_ms(now_ms, now_wall_ms),
        };

        if changed && self.observed.dir && !self.observed.in_flight.contains(&Step::RemovePodDir) {
            let dir = self.host.paths.pod(&self.uid).run;
            if let Err(error) = record::save_spec(&dir, &self.pod) {
                self.warn("keep the pod's spec", &error);
            }
        }

        self.record_sidecar_files();
        self.on_resources_changed(&old, is_pod_resized);
        self.update_sleep_settings(false);
    }

    /// Converts `activeDeadlineSeconds` to a time on the boot clock.
    fn active_deadline_ms(&self, now_ms: u64, now_wall_ms: u64) -> Option<u64> {
        let seconds = u64::try_from(self.pod.spec().active_deadline_seconds?).ok()?;

        // A start in the future comes from a clock that was ahead.
        let end_wall_ms = self.record.start_wall_ms.min(now_wall_ms).saturating_add(seconds.saturating_mul(1000));
        Some(now_ms.saturating_add(end_wall_ms).saturating_sub(now_wall_ms))
    }

    /// Records the node shutdown event. Returns the end of the containers' grace period: the pod's own grace period
    /// applies, unless the node's `deadline_ms` comes first.
    fn begin_shutdown(&self, deadline_ms: u64, now_ms: u64) -> u64 {
        if self.is_ending() {
            return deadline_ms;
        }

        let grace_ms = deadline_ms.saturating_sub(now_ms).min(self.spec.grace_ms);
        let message = if self.spec.containers.iter().any(|container| self.observed.is_live(&container.name)) {
            format!("the node shuts down: the pod's containers have {} s to end", grace_ms.div_ceil(1000))
        } else {
            "the node shuts down and starts no container".to_owned()
        };

        self.pod_event(Severity::Normal, SHUTDOWN, message);
        now_ms + grace_ms
    }

    /// Why this node rejects the pod. `None` if it accepts the pod.
    fn refusal(&self) -> Option<PodRejection> {
        if let Some(refusal) = &self.refused_on_arrival {
            return Some(refusal.clone());
        }

        if let Some(system) = minipod_proto::runtime::other_system(self.pod.spec()) {
            let message = format!("spec.os.name is {system:?}, and this node runs Linux");
            return Some(PodRejection { reason: "PodOSNotSupported", message });
        }

        let security = &self.host.security;
        if let Some(message) = apparmor::refusal(&self.pod, &security.apparmor) {
            return Some(PodRejection { reason: apparmor::REFUSAL_REASON, message: message.to_owned() });
        }

        sysctls::rejection(&self.pod, &security.allowed_sysctls)
    }

    /// Terminates the pod if another client has set a terminal phase in the API server. Such a phase is final, and for
    /// the scheduler the pod's resources are already free.
    fn adopt_terminal_phase(&mut self, now: (u64, u64)) {
        if self.observed.terminal.is_some() || !self.pod.is_terminal() {
            return;
        }

        let mut stored = ObservedPod::default();
        record::adopt_from_api(&self.pod, &mut stored, now);
        self.observed.terminal = stored.terminal;
        self.save();
    }

    /// When a container's image changes, clears the old image's failures and back-off, so that the new image is tried
    /// at once.
    fn forget_old_images(&mut self, old: &PodSpecView) {
        for container in &self.spec.containers {
            let before = old.container(&container.name).map(|before| before.image.as_str());
            if before.is_none_or(|before| before == container.image) {
                continue;
            }

            self.failures.images.remove(&container.name);
            if let Some(observed) = self.observed.containers.get_mut(&container.name) {
                observed.image = Image::Unknown;
                forget(observed);
            }
        }
    }

    /// Cancels the retry delays of failures that the old spec may have caused.
    fn retry_with_new_spec(&mut self) {
        for observed in self.observed.containers.values_mut() {
            match &mut observed.image {
                // A failed pull keeps its back-off, so that the registry does not get more requests.
                Image::Failed { reason, .. } if WaitingReason::of(reason).is_failed_pull() => {}
                Image::Failed { retry_ms, .. } => *retry_ms = 0,
                Image::Unknown | Image::Ready => {}
            }
        }

        if self.observed.volume_image.0.is_empty() {
            self.observed.blocked.remove(&Step::PrepareVolumes);
        }
    }
}

/// The beginning and the length of the pod's grace period, if the pod has to terminate. `None` if the pod is not being
/// deleted.
fn deletion_of(pod: &Pod, is_deleted: bool, now_ms: u64) -> Option<Deletion> {
    let meta = pod.metadata.as_ref();
    if is_deleted {
        // Nothing is waiting for the pod's status any more, so the containers get only the minimum grace period.
        return Some(Deletion { since_ms: now_ms, grace_ms: 0, drain_ms: 0 });
    }

    meta.and_then(|meta| meta.deletion_timestamp)?;
    let spec_s = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    let seconds = meta.and_then(|meta| meta.deletion_grace_period_seconds).or(spec_s).unwrap_or(DEFAULT_GRACE_SECONDS);
    Some(Deletion { since_ms: now_ms, grace_ms: grace_ms(seconds), drain_ms: 0 })
}

/// Chooses the deletion with the earlier deadline. A later request can shorten the grace period, but never extend it.
fn earlier_deletion(old: Option<Deletion>, new: Option<Deletion>) -> Option<Deletion> {
    let ends_ms = |deletion: Deletion| deletion.since_ms.saturating_add(deletion.grace_ms);
    match (old, new) {
        (Some(old), Some(new)) if ends_ms(new) < ends_ms(old) => Some(new),
        (Some(old), _) => Some(old),
        (None, new) => new,
    }
}
