//! Tracks an in-place pod resize in the worker (the node agent's task for the pod), and records events when it starts
//! and completes. [`crate::pod::plan::resize`] decides the steps.

use minipod_proto::resize::{INFEASIBLE, pending};
use minipod_proto::v1::Pod;

use super::Worker;
use crate::api::events::Severity;
use crate::pod::plan::model::{ContainerSpecView, PodSpecView, Resources, Step};
use crate::pod::plan::resize::{is_in_progress, pod_differs};

impl Worker {
    /// Records an event if a resize becomes pending, or the reason changes. Call this before `new` replaces `self.pod`.
    pub(super) fn report_pending_resize(&self, new: &Pod) {
        let Some(condition) = pending(new) else { return };
        if pending(&self.pod).is_some_and(|old| old.reason == condition.reason && old.message == condition.message) {
            return;
        }

        let (reason, summary) = if condition.reason == INFEASIBLE {
            ("ResizeInfeasible", "Pod resize infeasible")
        } else {
            ("ResizeDeferred", "Pod resize deferred")
        };

        self.pod_event(Severity::Warning, reason, format!("{summary}: {}", condition.message));
    }

    /// Call this when `self.spec` has replaced `old`. `is_pod_resized` says whether `spec.resources` has changed.
    pub(super) fn on_resources_changed(&mut self, old: &PodSpecView, is_pod_resized: bool) {
        let has_changed = |container: &ContainerSpecView| {
            old.container(&container.name).is_some_and(|before| before.resources != container.resources)
        };

        if old.resources == self.spec.resources && !self.spec.containers.iter().any(has_changed) {
            return;
        }

        // The error and its delay belong to the previous change.
        self.observed.resize_error.clear();
        self.observed.blocked.retain(|step, _| !matches!(step, Step::Resize { .. }));
        self.failures.steps.retain(|step, _| !matches!(step, Step::Resize { .. }));

        // This change would otherwise be attributed to the pod's injected sidecars.
        if is_pod_resized && pod_differs(&self.spec, &self.observed) {
            self.set_resizing(true);
        }
    }

    /// Records whether a resize has started or completed.
    pub(super) fn update_resize_state(&mut self) {
        self.set_resizing(is_in_progress(&self.spec, &self.observed));
    }

    fn set_resizing(&mut self, is_resizing: bool) {
        let was_resizing = std::mem::replace(&mut self.observed.is_resizing, is_resizing);
        if was_resizing == is_resizing || self.is_stopping() {
            return;
        }

        let (reason, message) = if is_resizing {
            ("ResizeStarted", "Pod resize started: the pod's resources are being changed")
        } else {
            ("ResizeCompleted", "Pod resize completed: the pod's resources have been changed")
        };

        self.pod_event(Severity::Normal, reason, message.to_owned());
    }

    /// Records the values that the step [`Step::Resize`] has set.
    pub(super) fn record_resize(&mut self, pod: Resources, runs: Vec<(String, u32, Resources)>) {
        self.observed.pod_applied = Some(pod);
        self.observed.resize_error.clear();
        for (name, attempt, resources) in runs {
            if let Some(observed) = self.observed.containers.get_mut(&name)
                && observed.run.as_ref().is_some_and(|run| run.attempt == attempt)
            {
                observed.applied = Some(resources);
            }
        }
    }
}
