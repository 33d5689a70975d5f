//! Counts container exits and the starts of pods with a user namespace, for the kubelet-compatible metrics.

use super::Worker;
use crate::pod::plan::model::{Kind, Run, Step};

impl Worker {
    /// Counts the container's latest exit.
    pub(super) fn count_container_exit(&self, name: &str) {
        let Some(ended) = self.observed.container(name).run.as_ref().and_then(Run::ended) else { return };
        let container_type = match self.spec.container(name).map(|container| container.kind) {
            Some(Kind::App) => "container",
            Some(Kind::Debug) => "ephemeral_container",
            // Only a version of an injected sidecar can disappear from the spec.
            Some(Kind::Init | Kind::Sidecar) | None => "init_container",
        };

        let series = (container_type, ended.exit_code, ended.reason.clone());
        *self.host.metrics.counts().container_exits.entry(series).or_default() += 1;
    }

    /// Counts an attempt to create the pod's sandbox.
    pub(super) fn count_start(&mut self) {
        self.failures.is_start_counted = self.pod.spec().host_users == Some(false);
        if self.failures.is_start_counted {
            self.host.metrics.counts().starts_with_users += 1;
        }
    }

    /// Counts a failed operation (step), if it is part of pod startup.
    pub(super) fn count_failure(&mut self, step: &Step) {
        let is_of_start = match step {
            Step::CreateSandbox { .. } | Step::AttachNetwork { .. } => true,
            Step::PrepareImage { name, .. } | Step::StartContainer { name, .. } => self
                .observed
                .container(name)
                .run
                .as_ref()
                .is_none_or(|run| run.sandbox != self.observed.sandbox_attempt),
            _ => false,
        };

        if is_of_start {
            self.count_failed_start();
        }
    }

    /// Counts the newest start as failed, at most once.
    pub(super) fn count_failed_start(&mut self) {
        if std::mem::take(&mut self.failures.is_start_counted) {
            self.host.metrics.counts().failed_starts_with_users += 1;
        }
    }
}
