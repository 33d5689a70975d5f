//! Determines how far each pod that a Sidecar selects has progressed towards the desired revision of its injected
//! sidecar. In the pod's API, each version of that sidecar container is a `PodSidecar`.

use std::collections::HashMap;

use minipod_decisions::sidecar::FailedSidecarChange;
use minipod_proto::{
    Kind, Phase, Resource,
    injected_sidecars::{CREATING, HANDING_OVER, POD_INITIALIZING, Role},
    node_loss,
    sidecars::{Attach, Revision, Sidecar},
    v1::{OwnerReference, Pod, PodSidecar, PodSidecarStatus, Time},
};

use super::{
    history, steps,
    versions::{self, BlockerReason, InjectionBlocker, SidecarChange},
};
use crate::{
    ClusterView, ObjectRef, PlanContext,
    owner::top_workload,
    rollout_analysis::{PodEvidence, PodFinding},
};

/// How often to recheck a pod that waits for something that triggers no reconcile pass, such as its node.
pub(super) const RECHECK_S: i64 = 2;
/// The retry delays for a waiting pod and for a skipped pod.
const RETRY_WAITING_S: i64 = 2;
const RETRY_SKIPPED_S: i64 = 30;

/// The failed pod updates of one Sidecar, by pod uid.
pub type FailedUpdates = HashMap<String, FailedSidecarChange>;

#[derive(Debug)]
pub(super) enum UpdateState {
    /// The pod has the desired revision.
    Updated,
    /// The pod can be updated to the desired revision.
    Outdated,
    /// The last update attempt failed.
    UpdateFailed(FailedSidecarChange),
    /// An update cannot succeed.
    Blocked(InjectionBlocker),
    /// The pod has no injected sidecar and is not meant to get one, mostly because it is older than the Sidecar.
    LeftOut,
}

/// A pod that a Sidecar selects: a *member* of its rollout.
#[derive(Debug)]
pub(super) struct SelectedPod<'a> {
    pub pod: &'a Pod,
    pub current: Option<&'a PodSidecar>,
    pub state: UpdateState,
    /// Whether the pod's node is ready, supports injected sidecars, and has reported the pod. Otherwise its status is
    /// meaningless.
    pub is_reachable: bool,
    pub workload: Option<OwnerReference>,
    /// The pod's health with its current sidecar version, if that is relevant and known.
    pub evidence: Option<PodEvidence<'a>>,
}

impl<'a> SelectedPod<'a> {
    pub fn all(
        sidecar: &Sidecar,
        pods: &[&'a Pod],
        failed_updates: &mut FailedUpdates,
        context: &PlanContext,
    ) -> Vec<SelectedPod<'a>> {
        let source = sidecar.source();
        let wanted = history::wanted(sidecar).map(|revision| versions::of(sidecar, revision, false));
        let mut known = std::mem::take(failed_updates);
        let member = |pod: &'a Pod| {
            let current = pod.spec().helper_from(&source, Role::Current);
            let of_node = node_blocker(pod, context.view);
            let is_reachable = of_node.is_none();
            let revision = wanted.as_ref().map_or(0, |wanted| wanted.revision);
            let failed_update =
                known.remove(&pod.meta().uid).filter(|failed_update| failed_update.revision == revision);
            let state = match (state_of(pod, current, wanted.as_ref(), sidecar), of_node, failed_update) {
                (UpdateState::Outdated, Some(blocker), _) => UpdateState::Blocked(blocker),
                (UpdateState::Outdated, None, Some(failed_update)) => {
                    failed_updates.insert(pod.meta().uid.clone(), failed_update.clone());
                    UpdateState::UpdateFailed(failed_update)
                }
                (state, ..) => state,
            };
            SelectedPod {
                pod,
                current,
                state,
                is_reachable,
                workload: top_workload(pod.meta(), context.view),
                evidence: None,
            }
        };
        pods.iter().copied().map(member).collect()
    }

    pub fn blocker(&self) -> Option<&InjectionBlocker> {
        match &self.state {
            UpdateState::UpdateFailed(FailedSidecarChange { blocker, .. }) | UpdateState::Blocked(blocker) => {
                Some(blocker)
            }
            UpdateState::Updated | UpdateState::Outdated | UpdateState::LeftOut => None,
        }
    }

    /// The uid of the workload, if its replicas are interchangeable. The pods of a Job are not.
    pub fn serving_workload(&self) -> Option<&str> {
        self.pod.meta().controller().filter(|owner| owner.kind != Kind::Job.name())?;
        Some(&self.workload.as_ref()?.uid)
    }

    pub fn finding(&self, sidecar: &Sidecar, now: Time) -> Option<PodFinding> {
        Some(self.evidence.as_ref()?.finding(&steps::rules(sidecar), now))
    }

    /// Whether this Sidecar is observing the pod after an update (`on_trial`).
    pub fn is_on_trial(&self) -> bool {
        self.current.is_some_and(|current| current.on_trial)
    }

    pub fn joins_later(&self) -> bool {
        self.current.map_or(self.pod.node_name().is_some(), |current| current.joined_later)
    }

    pub fn target(&self) -> ObjectRef {
        let uid = self.pod.meta().uid.clone();
        ObjectRef { kind: Kind::Pod, key: self.pod.key(), uid, resource_version: String::new() }
    }

    /// The node's report on the current version.
    pub fn report(&self) -> Option<&'a PodSidecarStatus> {
        self.pod.status().of_helper(self.current?).filter(|_| self.is_reachable)
    }

    /// The current version and the outgoing ones.
    pub fn versions(&self) -> impl Iterator<Item = &'a PodSidecar> {
        let all = self.pod.spec().helpers.iter();
        all.filter(|version| self.current.is_some_and(|current| current.source == version.source))
    }

    pub fn has_ready_sidecar(&self) -> bool {
        self.is_reachable && self.versions().filter_map(|it| self.pod.status().of_helper(it)).any(|status| status.ready)
    }

    /// Whether the pod does no useful work, so that an update cannot make it worse.
    pub fn is_unready(&self) -> bool {
        let has_begun =
            self.report().is_some_and(|it| !matches!(it.reason.as_str(), POD_INITIALIZING | CREATING | HANDING_OVER));
        (has_begun && !self.has_ready_sidecar()) || (self.is_running() && !self.pod.condition_true("Ready"))
    }

    pub fn is_running(&self) -> bool {
        self.pod.phase() == Phase::Running
    }

    /// Whether the pod has the desired revision, and its node can show whether that works.
    pub fn is_verifying_revision(&self) -> bool {
        matches!(self.state, UpdateState::Updated)
            && self.is_reachable
            && self.pod.node_name().is_some()
            && self.report().is_none_or(|report| report.reason != POD_INITIALIZING)
    }

    /// Whether the pod may still show whether the revision works.
    pub fn may_verify_revision(&self) -> bool {
        let is_in_line = match &self.state {
            UpdateState::Updated | UpdateState::Outdated => true,
            UpdateState::UpdateFailed(_) | UpdateState::Blocked(_) => {
                self.blocker().is_some_and(|it| it.reason.is_temporary())
            }
            UpdateState::LeftOut => false,
        };
        self.is_verifying_revision() || (is_in_line && (self.is_running() || self.is_unready()))
    }

    /// Whether the rollout cannot complete until this pod is updated.
    pub fn must_change(&self) -> bool {
        match &self.state {
            UpdateState::Outdated => true,
            UpdateState::UpdateFailed(FailedSidecarChange { blocker: InjectionBlocker { reason, .. }, .. }) => {
                *reason == BlockerReason::DisruptionBudget || (reason.is_temporary() && self.current.is_some())
            }
            UpdateState::Updated | UpdateState::Blocked(_) | UpdateState::LeftOut => false,
        }
    }

    /// Whether an update can be attempted now.
    pub fn may_change(&self, now: Time) -> bool {
        let UpdateState::UpdateFailed(failed_update) = &self.state else {
            return matches!(self.state, UpdateState::Outdated);
        };
        let pause_s = if failed_update.blocker.reason.is_temporary() { RETRY_WAITING_S } else { RETRY_SKIPPED_S };
        !(failed_update.at.unix_ms()..failed_update.at.plus_seconds(pause_s).unix_ms()).contains(&now.unix_ms())
    }

    /// The change that gives the pod a revision, or removes its sidecar.
    pub fn change_to(
        &self,
        sidecar: &Sidecar,
        revision: Option<&Revision>,
        on_trial: bool,
    ) -> (ObjectRef, SidecarChange) {
        let target = self.target();
        let source = sidecar.source();
        let Some(revision) = revision else { return (target, SidecarChange::Remove { source }) };
        let mut version = versions::of(sidecar, revision, self.joins_later());

        // Running both versions at once (`overlaps`) needs spare capacity. Brief downtime is better than a rollback
        // that waits for it.
        let goes_back = self.current.is_some_and(|current| current.revision > revision.number);
        version.overlaps &=
            !(goes_back && self.blocker().is_some_and(|blocker| blocker.reason == BlockerReason::NoRoom));
        let predecessor = self.pod.spec().helper_from(&source, Role::Predecessor);
        if predecessor.is_some_and(|old| is_wanted_version(self.pod, old, &version)) {
            return (target, SidecarChange::RollBack { source, on_trial });
        }

        // A rollback waits for the pods that the rollout broke.
        let replaces_unready = self.is_unready() && (!goes_back || self.current.is_some_and(|it| it.replaces_unready));
        (target, SidecarChange::Install(Box::new(PodSidecar { replaces_unready, on_trial, ..version })))
    }
}

fn state_of(pod: &Pod, current: Option<&PodSidecar>, wanted: Option<&PodSidecar>, sidecar: &Sidecar) -> UpdateState {
    let Some(wanted) = wanted else {
        return if current.is_some() { UpdateState::Outdated } else { UpdateState::LeftOut };
    };
    if current.is_some_and(|current| is_wanted_version(pod, current, wanted)) {
        return UpdateState::Updated;
    }
    if let Err(blocker) = versions::check_names(pod, wanted) {
        return UpdateState::Blocked(blocker);
    }

    let created_ms = |time: Option<Time>| time.map(|time| time.unix_ms());
    let is_younger = created_ms(pod.meta().creation_timestamp) >= created_ms(sidecar.metadata.creation_timestamp);
    let is_meant = current.is_some() || sidecar.spec.attach == Attach::Running || is_younger;
    if is_meant { UpdateState::Outdated } else { UpdateState::LeftOut }
}

/// Whether a version has the desired revision and image. Its image may have been resolved before the revision pinned
/// one.
fn is_wanted_version(pod: &Pod, version: &PodSidecar, wanted: &PodSidecar) -> bool {
    let found = pod.status().of_helper(version).and_then(|status| status.image.as_ref());
    let has_other_image = version.pinned_image.is_none()
        && found.zip(wanted.pinned_image.as_ref()).is_some_and(|(found, pinned)| found.contradicts(pinned));
    version.source_uid == wanted.source_uid && version.revision == wanted.revision && !has_other_image
}

/// Why the node of a pod cannot change its injected sidecars now.
pub(super) fn node_blocker(pod: &Pod, view: &dyn ClusterView) -> Option<InjectionBlocker> {
    let name = pod.node_name()?;
    let object = view.get(Kind::Node, name);
    if !object.as_ref().and_then(|object| object.as_node()).is_some_and(|node| node.is_ready()) {
        return Some(BlockerReason::NodeNotReady.because(format!("node {name} is not ready")));
    }

    if node_loss::has_stale_status(pod) {
        return Some(
            BlockerReason::NodeNotReady.because(format!("node {name} is back, and has not reported the pod yet")),
        );
    }

    None
}
