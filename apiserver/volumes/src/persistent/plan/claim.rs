//! Reconciles a PVC that is not backed by a node directory of the built-in provisioner: finds
//! its PersistentVolume, and tracks that volume's state.

use minipod_api_types::ClusterView;
use minipod_proto::{Kind, Resource, claims, v1::PersistentVolumeClaim as Claim};
use minipod_volume_binding::{StorageIndex, volume::Volume};

use super::{BindingStep, get_class, reserved_volumes, to_object, volume_by_name};

/// Marks a PVC that has been bound. If its volume disappears, it becomes `Lost` rather than `Pending`.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The PVC annotations that request a new volume from a provisioner. Older provisioners know only the second one.
const PROVISIONER_ANNOTATIONS: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];

/// The best free volume that fits the PVC and that `is_allowed` accepts. Lower-ranked volumes are not read.
pub(super) fn best_free(
    claim: &Claim,
    index: &StorageIndex,
    view: &dyn ClusterView,
    is_allowed: impl Fn(&Volume) -> bool,
) -> Option<Volume> {
    let mut free = index.free_volumes_for(claim).filter_map(|name| volume_by_name(view, name));
    // The view may be newer than the index, and show that another server has just reserved the volume for this claim.
    free.find(|volume| volume.is_prebound_to(claim) || (volume.is_offered_to(claim) && is_allowed(volume)))
}

pub(super) fn next_step(claim: &Claim, index: &StorageIndex, view: &dyn ClusterView) -> Option<BindingStep> {
    if claim.volume_name().is_empty() { find_volume(claim, index, view) } else { follow_volume(claim, view) }
}

fn find_volume(claim: &Claim, index: &StorageIndex, view: &dyn ClusterView) -> Option<BindingStep> {
    let mut next = claim.clone();
    set_unbound(&mut next, claims::PENDING);
    if let Some(volume) = reserved_volumes(claim, index, view).iter().find(|volume| volume.is_prebound_to(claim)) {
        if !volume.is_bound_to(claim) {
            return Some(reserve(volume, claim));
        }
        next.spec.get_or_insert_default().volume_name.clone_from(&volume.meta.name);
    } else if claim.prefers_volume() {
        return best_free(claim, index, view, |_| true).map(|volume| reserve(&volume, claim));
    } else if claim.is_directory() {
        return None;
    } else if let Some(volume) = take_or_provision(&mut next, index, view) {
        return Some(reserve(&volume, claim));
    }

    (next != *claim).then(|| BindingStep::Put(next.into()))
}

/// Returns a free volume for the PVC, or changes the PVC so that a provisioner or a scheduler acts.
fn take_or_provision(claim: &mut Claim, index: &StorageIndex, view: &dyn ClusterView) -> Option<Volume> {
    let class = get_class(view, claim.class());
    let node = claim.selected_node().and_then(|name| view.get(Kind::Node, name));
    let is_ordered = claim.meta().annotations.contains_key(PROVISIONER_ANNOTATIONS[0]);
    let free = match &node {
        _ if !class.waits_for_pod() => best_free(claim, index, view, |_| true),
        Some(node) if !is_ordered => {
            best_free(claim, index, view, |volume| volume.allows_node(&node.meta().name, &node.meta().labels))
        }
        _ => None,
    };

    let annotations = &mut claim.meta_mut().annotations;
    match class.external_provisioner() {
        Some(provisioner) if node.is_some() || !class.waits_for_pod() => {
            annotations.extend(PROVISIONER_ANNOTATIONS.map(|name| (name.to_owned(), provisioner.to_owned())));
        }
        // The node or its free volume is gone, so the scheduler must choose again.
        _ if class.waits_for_pod() => drop(annotations.remove(claims::SELECTED_NODE)),
        _ => {}
    }

    free
}

fn set_unbound(claim: &mut Claim, phase: &str) {
    let status = claim.status.get_or_insert_default();
    phase.clone_into(&mut status.phase);
    status.access_modes.clear();
    status.capacity.clear();
}

fn follow_volume(claim: &Claim, view: &dyn ClusterView) -> Option<BindingStep> {
    let was_bound = claim.meta().annotations.contains_key(BIND_COMPLETED);
    let mut next = claim.clone();
    match volume_by_name(view, claim.volume_name()) {
        Some(volume) if volume.is_bound_to(claim) => {
            next.meta_mut().annotations.insert(BIND_COMPLETED.to_owned(), "yes".to_owned());
            let status = next.status.get_or_insert_default();

            // Once a PVC is bound, the storage driver updates its capacity after an expansion.
            if status.phase != claims::BOUND {
                claims::BOUND.clone_into(&mut status.phase);
                status.access_modes = volume.spec.access_modes;
                status.capacity = volume.spec.capacity;
                status.current_volume_attributes_class_name =
                    volume.spec.volume_attributes_class_name.unwrap_or_default();
            }
        }
        Some(volume) if volume.refusal(claim).is_none() => return Some(reserve(&volume, claim)),
        _ => set_unbound(&mut next, if was_bound { claims::LOST } else { claims::PENDING }),
    }

    (next != *claim).then(|| BindingStep::Put(next.into()))
}

fn reserve(volume: &Volume, claim: &Claim) -> BindingStep {
    let mut next = volume.clone();
    next.reserve(claim);
    BindingStep::Put(to_object(&next))
}
