//! The part of the pod planner that replaces containers [in place](minipod_proto::in_place). A container is *outdated*
//! while its latest run has another version than the pod's spec.
//!
//! 1. All outdated containers are prepared while they still run. If one cannot start, none stops.
//! 2. They stop, apps first and then sidecars in reverse order.
//! 3. Once all have exited, they start in the order of a new pod. So two versions never share a volume.

use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::in_place::REPLACING;

use super::model::{ContainerSpecView, Ended, Image, Kind, ObservedContainer, ObservedPod, PodSpecView, Run, RunState};
use super::view::ConditionView;
use super::{backoff, exits};

fn outdated<'a>(spec: &'a PodSpecView, observed: &'a ObservedPod) -> impl Iterator<Item = &'a ContainerSpecView> {
    spec.containers.iter().filter(|container| observed.container(&container.name).is_outdated(container))
}

/// Resets a container for the pod's new revision, as if the pod were new: earlier crashes do not count against the
/// revision, and a container that has exited starts again at once.
pub fn begin_revision(container: &ContainerSpecView, observed: &mut ObservedContainer) {
    let is_outdated = observed.is_outdated(container);
    observed.image = Image::Unknown;
    exits::start_again(observed);
    backoff::forget(observed);

    let Some(Run { attempt, state, .. }) = &mut observed.run else { return };
    if let Some(previous) = &mut observed.previous {
        settle(previous, *attempt);
    }
    if let RunState::Ended(ended) = state {
        settle(ended, attempt.saturating_add(1));
        ended.restart |= is_outdated;
    }
}

/// Records that the first `runs` runs belong to no crash loop.
pub fn settle(ended: &mut Ended, runs: u32) {
    ended.details.get_or_insert_default().settled_runs = runs;
}

/// The running containers that have to stop now.
#[must_use]
pub fn due_to_stop<'a>(spec: &'a PodSpecView, observed: &'a ObservedPod) -> Vec<&'a str> {
    if outdated(spec, observed).any(|container| observed.container(&container.name).image != Image::Ready) {
        return Vec::new();
    }

    let names = outdated(spec, observed).map(|container| container.name.as_str());
    names.filter(|name| observed.is_live(name) && observed.container(name).pending_kill.is_none()).collect()
}

/// Whether an outdated sidecar must keep running for a later container that is being replaced too.
pub(super) fn delays_stop(container: &ContainerSpecView, spec: &PodSpecView, observed: &ObservedPod) -> bool {
    let mut later = outdated(spec, observed).skip_while(|other| other.name != container.name).skip(1);
    container.kind == Kind::Sidecar && later.any(|other| observed.container(&other.name).is_restarting())
}

/// Whether the new version of a container must wait for other containers.
pub(super) fn delays_start(container: &ContainerSpecView, spec: &PodSpecView, observed: &ObservedPod) -> bool {
    if !observed.container(&container.name).is_outdated(container) {
        return false;
    }

    let awaits_exit = outdated(spec, observed).any(|other| observed.is_live(&other.name));
    let awaits_sidecar = spec
        .containers
        .iter()
        .take_while(|earlier| earlier.name != container.name)
        .filter(|earlier| earlier.kind == Kind::Sidecar && earlier.is_awaited() && earlier.injected.is_none())
        .any(|sidecar| !observed.container(&sidecar.name).is_started(sidecar.gates));
    awaits_exit || awaits_sidecar
}

/// The condition [`REPLACING`], while a container is outdated.
pub(super) fn condition(spec: &PodSpecView, observed: &ObservedPod) -> Option<ConditionView> {
    let first = outdated(spec, observed).next()?;
    let failure = outdated(spec, observed).find_map(|container| match &observed.container(&container.name).image {
        Image::Failed { reason, message, .. } => {
            Some((WaitingReason::of(reason), format!("the new version of container {}: {message}", container.name)))
        }
        Image::Unknown | Image::Ready => None,
    });

    let (reason, message) =
        failure.unwrap_or_else(|| (WaitingReason::HandingOver, format!("container {} is being replaced", first.name)));
    Some(ConditionView { kind: REPLACING, status: true, reason: reason.as_str(), message })
}
