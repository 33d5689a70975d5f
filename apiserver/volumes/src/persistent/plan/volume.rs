//! Decides the next phase of a PersistentVolume from the PVC in its `claimRef`.

use minipod_api_types::{ClusterView, PersistentVolumePhase as Phase, PersistentVolumeStatus, ReclaimPolicy};
use minipod_proto::{Kind, Resource, claims, v1::Time};
use minipod_volume_binding::volume::{PROTECTION, PROVISIONED_BY, Volume};

use super::{BOUND_BY_CONTROLLER, BindingStep, to_object};

const NOT_RECLAIMED: &str = "minipod deletes no data of this volume, whatever its reclaim policy. Remove the data \
    yourself, and then delete the PersistentVolume";

/// The relation between a volume and the claim in its `claimRef`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClaimRefState {
    /// There is no `claimRef`, or it has no uid.
    Nobody,
    /// The claim is gone.
    Gone,
    /// The PVC references no volume yet.
    Undecided,
    /// The PVC references this volume.
    Bound,
    /// The PVC references another volume.
    Elsewhere,
}

fn holder(volume: &Volume, view: &dyn ClusterView) -> ClaimRefState {
    let Some(named) = volume.spec.claim_ref.as_ref().filter(|named| !named.uid.is_empty()) else {
        return ClaimRefState::Nobody;
    };
    let object = view.get(Kind::PersistentVolumeClaim, &format!("{}/{}", named.namespace, named.name));
    match object.as_ref().and_then(|object| object.as_claim()).filter(|claim| claim.uid() == named.uid) {
        None => ClaimRefState::Gone,
        Some(claim) if claim.volume_name().is_empty() => ClaimRefState::Undecided,
        Some(claim) if claim.volume_name() == volume.meta.name => ClaimRefState::Bound,
        Some(_) => ClaimRefState::Elsewhere,
    }
}

pub(super) fn next_step(volume: &Volume, view: &dyn ClusterView, now: Time) -> Option<BindingStep> {
    let holder = holder(volume, view);
    let mut next = volume.clone();
    let is_free = !matches!(holder, ClaimRefState::Bound | ClaimRefState::Undecided);
    if volume.meta.deletion_timestamp.is_some() && is_free {
        next.meta.finalizers.retain(|finalizer| finalizer != PROTECTION);
        if next.meta.finalizers.is_empty() {
            return Some(BindingStep::Remove(to_object(&next)));
        }
    }

    let is_provisioned = volume.meta.annotations.contains_key(PROVISIONED_BY);
    match holder {
        ClaimRefState::Nobody => set_phase(&mut next, Phase::Available, now),
        ClaimRefState::Undecided => {}
        ClaimRefState::Bound => set_phase(&mut next, Phase::Bound, now),
        ClaimRefState::Elsewhere if !is_provisioned => unbind(&mut next),
        ClaimRefState::Gone if has_gone_with_claim(volume) => {
            if volume.meta.finalizers.iter().all(|finalizer| finalizer == PROTECTION) {
                return Some(BindingStep::Remove(to_object(&next)));
            }
            next.meta.deletion_timestamp.get_or_insert(now);
        }
        ClaimRefState::Gone | ClaimRefState::Elsewhere => release(&mut next, now),
    }

    (next != *volume).then(|| BindingStep::Put(to_object(&next)))
}

/// Whether the node deleted the directory behind this built-in volume before the PVC was removed. A volume that is
/// already `Released` had the `Retain` policy at that time.
fn has_gone_with_claim(volume: &Volume) -> bool {
    volume.is_built_in()
        && volume.spec.persistent_volume_reclaim_policy == ReclaimPolicy::Delete
        && !matches!(volume.status.phase, Phase::Released | Phase::Failed)
}

/// Undoes a reservation that the PVC did not use. A user's own choice of PVC in `claimRef` is kept.
fn unbind(volume: &mut Volume) {
    if volume.meta.annotations.remove(BOUND_BY_CONTROLLER).is_some() {
        volume.spec.claim_ref = None;
    } else if let Some(named) = &mut volume.spec.claim_ref {
        named.uid.clear();
    }
}

fn release(volume: &mut Volume, now: Time) {
    let provisioner = volume.meta.annotations.get(PROVISIONED_BY);
    let has_deleter = volume.spec.csi.is_some() || provisioner.is_some_and(|name| name != claims::PROVISIONER);
    match volume.spec.persistent_volume_reclaim_policy {
        ReclaimPolicy::Retain | ReclaimPolicy::Unknown(_) => set_phase(volume, Phase::Released, now),
        // The provisioner deletes a released volume, and may report a failure.
        ReclaimPolicy::Delete if has_deleter && volume.status.phase == Phase::Failed => {}
        ReclaimPolicy::Delete if has_deleter => set_phase(volume, Phase::Released, now),
        ReclaimPolicy::Delete | ReclaimPolicy::Recycle => {
            set_phase(volume, Phase::Failed, now);
            NOT_RECLAIMED.clone_into(&mut volume.status.message);
        }
    }
}

/// A reason and message written by a client are kept until the phase changes.
fn set_phase(volume: &mut Volume, phase: Phase, now: Time) {
    if volume.status.phase != phase {
        volume.status = PersistentVolumeStatus { phase, last_phase_transition_time: Some(now), ..Default::default() };
    }
}
