//! The part of the pod planner that decides when the versions of an injected sidecar start and stop. An injected
//! sidecar (a `helper` in the API) is a container that a Sidecar object adds to a pod, and it can be updated without
//! restarting the pod.
//!
//! The API server specifies a *current* version, and during a rollout also a *predecessor*. With the `Restart`
//! handover, the predecessor stops as soon as the current version has everything it needs to start. With `Overlap`, it
//! stops once the current version is ready. For a rollback the API server swaps the two roles, so the same rules apply.

use minipod_proto::injected_sidecars::Role;

use super::model::{
    ContainerSpecView, Image, InjectedSidecarView, ObservedContainer, ObservedPod, PodSpecView, REPLACED, Run, Step,
};
use super::resize::pod_differs;
use super::{MINIMUM_GRACE_MS, Planner};

/// A version of an injected sidecar, within its pod.
#[derive(Debug, Clone, Copy)]
pub struct Version<'a> {
    spec: &'a PodSpecView,
    observed: &'a ObservedPod,
    /// The version as a container.
    pub container: &'a ContainerSpecView,
    injected: &'a InjectedSidecarView,
}

impl<'a> Version<'a> {
    /// `None` if the container is not an injected sidecar.
    #[must_use]
    pub fn of(container: &'a ContainerSpecView, spec: &'a PodSpecView, observed: &'a ObservedPod) -> Option<Self> {
        Some(Self { spec, observed, container, injected: container.injected.as_ref()? })
    }

    /// The versions of all injected sidecars of a pod.
    pub fn all(spec: &'a PodSpecView, observed: &'a ObservedPod) -> impl Iterator<Item = Self> {
        spec.containers.iter().filter_map(|container| Self::of(container, spec, observed))
    }

    /// All versions of this sidecar.
    fn siblings(self) -> impl Iterator<Item = Self> {
        Self::all(self.spec, self.observed).filter(move |other| other.injected.source == self.injected.source)
    }

    fn sibling(self, role: Role) -> Option<Self> {
        self.siblings().find(|other| other.injected.role == role)
    }

    fn state(self) -> &'a ObservedContainer {
        self.observed.container(&self.container.name)
    }

    fn is_live(self) -> bool {
        self.observed.is_live(&self.container.name)
    }

    /// Whether the version runs, and is not being stopped.
    fn is_serving(self) -> bool {
        self.state().run.as_ref().is_some_and(Run::is_running) && self.state().pending_kill.is_none()
    }

    fn was_replaced(self) -> bool {
        self.state().run.as_ref().and_then(Run::ended).is_some_and(|ended| ended.reason == REPLACED)
    }

    fn overlaps(self) -> bool {
        self.injected.overlaps && !self.state().injected.as_ref().is_some_and(|injected| injected.changes_user)
    }

    /// Whether this version must be seen listening first, because the predecessor may be the one responding to its
    /// probes.
    #[must_use]
    pub fn awaits_listener(self) -> bool {
        // The target of a rollback may have been serving all along.
        let started_ms = |version: Self| version.state().run.as_ref().map_or(u64::MAX, |run| run.started_wall_ms);
        let came_later = |other: Self| other.is_rolled_back() && started_ms(other) > started_ms(self);

        self.injected.role == Role::Current
            && !self.state().health.listens
            && self.overlaps()
            && self.sibling(Role::Predecessor).is_some_and(|other| other.is_serving() && !came_later(other))
    }

    /// Whether the version is known to work.
    #[must_use]
    pub fn is_ready(self) -> bool {
        self.is_serving() && self.state().is_ready(self.container.gates) && !self.awaits_listener()
    }

    /// Whether the update to this version has started or stopped any process yet.
    #[must_use]
    pub fn has_begun(self) -> bool {
        self.is_live()
            || self.state().run.is_some()
            || self.siblings().any(|version| version.state().pending_kill.is_some())
    }

    /// Whether the version is ready, and all others have exited.
    #[must_use]
    pub fn is_only_serving_version(self) -> bool {
        self.is_ready() && self.siblings().filter(|version| version.is_live()).count() == 1
    }

    /// Whether the version is a predecessor that is serving alongside the current version.
    #[must_use]
    pub fn serves_beside_successor(self) -> bool {
        self.injected.role == Role::Predecessor
            && self.is_ready()
            && self.sibling(Role::Current).is_some_and(Self::is_ready)
    }

    /// Whether the version has reached its target state: ready if it is current, otherwise terminated.
    #[must_use]
    pub fn is_settled(self) -> bool {
        if self.injected.role == Role::Current { self.is_ready() } else { self.has_terminated() }
    }

    /// Whether the pod's cgroup has to grow for this version. Otherwise the version could use up the app's memory.
    pub(super) fn awaits_pod_resize(self) -> bool {
        let Some(applied) = self.observed.pod_applied else { return false };
        if self.state().run.is_some() {
            return false;
        }

        let grows =
            |now: Option<u64>, wanted: Option<u64>| now.is_some_and(|now| wanted.is_none_or(|limit| limit > now));
        grows(applied.memory_limit_bytes, self.spec.resources.memory_limit_bytes)
            || grows(applied.cpu_limit_milli, self.spec.resources.cpu_limit_milli)
    }

    /// Whether another version has to exit before this one starts.
    #[must_use]
    pub fn awaits_sibling_exit(self) -> bool {
        self.siblings().filter(|other| other.is_live()).any(|other| match other.injected.role {
            Role::Current => false,
            Role::Predecessor => !self.overlaps(),
            Role::Leaving => true,
        })
    }

    /// Whether this version, the current one, is far enough along for its predecessor to stop.
    fn takes_over(self) -> bool {
        if self.overlaps() {
            // The target of a rollback may be unable to share its port.
            let has_crashed = self.state().run.is_some() && !self.is_live() && !self.was_replaced();
            return self.is_ready()
                || (has_crashed && self.sibling(Role::Predecessor).is_some_and(Self::is_rolled_back));
        }

        self.is_live() || (self.state().image == Image::Ready && !self.awaits_pod_resize())
    }

    fn is_superseded(self) -> bool {
        match self.injected.role {
            Role::Current => false,
            Role::Predecessor => self.sibling(Role::Current).is_none_or(Self::takes_over),
            Role::Leaving => true,
        }
    }

    fn is_rolled_back(self) -> bool {
        self.sibling(Role::Current).is_some_and(|current| current.injected.revision < self.injected.revision)
    }

    /// The grace period, if the version has to stop now. A failed version must not delay the rollback.
    #[must_use]
    pub fn stop_within_ms(self) -> Option<u64> {
        let has_failed = self.is_rolled_back() && !self.state().is_ready(self.container.gates);
        let grace_ms = if has_failed { MINIMUM_GRACE_MS } else { self.spec.grace_ms };

        (self.is_serving() && self.is_superseded()).then_some(grace_ms)
    }

    /// Whether the version should be started if it is not running. A predecessor is only restarted if it crashes while
    /// still needed.
    #[must_use]
    pub fn is_wanted(self) -> bool {
        let has_served = self.state().run.is_some() && !self.was_replaced();
        let can_coexist = |current: Self| current.overlaps() || current.state().run.is_none();

        self.injected.role == Role::Current
            || (has_served
                && !self.is_superseded()
                && !self.is_rolled_back()
                && self.sibling(Role::Current).is_some_and(can_coexist))
    }

    pub(super) fn may_start(self) -> bool {
        self.is_wanted()
            && !(self.injected.role == Role::Current && (self.awaits_pod_resize() || self.awaits_sibling_exit()))
    }

    /// Whether the version has terminated and will not restart.
    #[must_use]
    pub fn has_terminated(self) -> bool {
        !self.is_live() && !self.is_wanted()
    }

    /// Whether the sidecar's container status shows this version.
    pub(super) fn is_shown(self) -> bool {
        let Some(current) = self.sibling(Role::Current) else { return false };
        let shown = self.sibling(Role::Predecessor).filter(|old| old.takes_precedence_over(current)).unwrap_or(current);

        shown.container.name == self.container.name
    }

    /// Whether the container status shows this predecessor instead of the current version.
    fn takes_precedence_over(self, current: Self) -> bool {
        let is_behind = self.is_rolled_back() || !self.is_serving();
        self.is_live() && !(is_behind && current.is_live())
    }

    /// Whether the sidecar keeps its pod from being ready. One that is just being added to a running pod does not. Nor
    /// does one without probes in the gap between two versions: otherwise a large rollout batch would take all pods out
    /// of their Services at once.
    pub(super) fn holds_back_readiness(self) -> bool {
        let Some(current) = self.sibling(Role::Current) else { return false };
        let state = current.state();
        let gates = current.container.gates;

        let is_about_to_run = !(gates.readiness || gates.startup || matches!(state.image, Image::Failed { .. }))
            && (state.run.is_none() || current.was_replaced() || current.is_serving());
        let is_between_versions = is_about_to_run && self.sibling(Role::Predecessor).is_some_and(Self::was_replaced);
        let is_joining = current.injected.has_joined && self.siblings().all(|version| version.state().run.is_none());
        let is_any_ready = self.siblings().any(|version| version.state().is_ready(version.container.gates));

        current.injected.is_required && !(is_any_ready || is_between_versions || is_joining)
    }
}

impl Planner<'_> {
    /// Whether the container's role allows it to start again.
    pub(super) fn is_wanted(&self, container: &ContainerSpecView) -> bool {
        Version::of(container, self.spec, self.observed).is_none_or(Version::is_wanted)
    }

    /// Plans the waits for listeners, and the removal of the versions that the pod no longer has.
    pub(super) fn plan_sidecar_versions(&mut self) {
        let Planner { spec, observed, .. } = *self;
        for version in Version::all(spec, observed).filter(|version| version.is_serving() && version.awaits_listener())
        {
            let attempt = version.state().run.as_ref().map_or(0, |run| run.attempt);
            let step = Step::AwaitListener { name: version.container.name.clone(), attempt };
            self.emit(step, "its predecessor may answer its probes");
        }

        let dropped = observed
            .containers
            .iter()
            .filter(|(name, state)| state.injected.is_some() && spec.container(name).is_none());

        // A cgroup resize is attributed to a sidecar only while the version is still tracked.
        let is_shrinking = pod_differs(spec, observed) && observed.resize_error.is_empty();
        for (name, state) in dropped {
            if state.run.as_ref().is_some_and(Run::is_running) {
                // The datastore was restored from a snapshot that is older than this version.
                if state.kill_at_ms.is_none() {
                    let step = Step::KillContainer { name: name.clone(), grace_ms: MINIMUM_GRACE_MS };
                    self.emit(step, "the pod does not have this version");
                }
            } else if observed.in_flight.iter().all(|step| step.container() != Some(name)) && !is_shrinking {
                self.emit(Step::RemoveSidecar { name: name.clone() }, "the pod no longer has this version");
            }
        }
    }
}
