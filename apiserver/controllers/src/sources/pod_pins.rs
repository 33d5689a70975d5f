//! Passes image pins between a guarded Deployment's ReplicaSet and its pods. Pods get the ReplicaSet's pins, and a
//! ReplicaSet that lacks one *adopts* the image that its pods run. Neither restarts a container.

use minipod_api_types::{
    image_pins::{ImagePin, ImagePins, POD_ANNOTATION},
    revision_record::{PINS, UNKNOWN_ARCHITECTURE, has_served, pins_of},
};
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::{Kind, Resource, images, in_place, node_loss::has_stale_status, v1::Pod};

use super::pins::{TemplateImages, cluster_image, is_usable, usable};
use crate::{
    ClusterView, ControllerPlan, MetadataChange, PlannedWrite, SharedObject,
    owner::StoredDocument,
    pods::{self, BURST},
};

/// Plans the adoption of missing pins. Returns the pins for the pods. These leave out removed versions, because
/// a pod with a newer image is better than no pod. `None` if the record is unreadable.
pub(crate) fn reconcile_pins(
    set: &StoredDocument,
    view: &dyn ClusterView,
    plan: &mut ControllerPlan,
) -> Option<ImagePins> {
    let stored = plan.require(pins_of(set.meta()))?;
    if !set.meta().annotations.contains_key(PINS) || set.is_terminating() {
        return Some(usable(&stored, view));
    }

    let adopted = running_pins(set, &stored, view);
    if adopted != stored {
        plan.change(&set.object, MetadataChange::Annotate(PINS, Some(adopted.to_annotation())));
    }

    Some(usable(&adopted, view))
}

/// Pins the existing pods in `owned`, unless the plan creates or deletes anything. Admission may refuse every update
/// of a pod, and a refused update cancels the plan's deletions.
pub(crate) fn pin_existing_pods(
    set: &StoredDocument,
    owned: &[SharedObject],
    pins: &ImagePins,
    plan: &mut ControllerPlan,
) {
    let is_scaling =
        plan.writes.iter().any(|write| matches!(write, PlannedWrite::Create(_) | PlannedWrite::Delete(..)));
    if is_scaling || !set.meta().annotations.contains_key(PINS) || set.is_terminating() {
        return;
    }

    let annotation = (!pins.is_empty()).then(|| pins.to_annotation());
    let outdated = pods::pods(owned).filter(|(_, pod)| pods::is_active(pod) && has_other_pins(pod, pins));
    for (pod, _) in outdated.take(BURST) {
        plan.change(pod, MetadataChange::Annotate(POD_ANNOTATION, annotation.clone()));
    }
}

/// A pod's pins are a copy of its ReplicaSet's, so unreadable ones are written again.
fn has_other_pins(pod: &Pod, pins: &ImagePins) -> bool {
    let Ok(own) = ImagePins::of_pod(pod.meta()) else { return true };
    images::of_spec(pod.spec()).any(|(image, _)| own.get(image) != pins.get(image))
}

/// Applies a ReplicaSet's pins to a pod that is not stored yet.
pub(super) fn pin_new_pod(pod: &mut Pod, pins: &ImagePins, view: &dyn ClusterView) {
    pins.apply_to_new_pod(pod, |image, pin| cluster_image(image, view)?.common_id(pin));
}

/// A new pod with the image names of its template, for admission that accepts only these. Its annotation still pins
/// it. `None` if no pin has added a digest.
#[must_use]
pub fn without_pinned_digests(pinned: &Pod) -> Option<Pod> {
    let pins = ImagePins::of_pod(pinned.meta()).ok()?;
    let mut pod = pinned.clone();
    let spec = pod.spec_mut();
    let of_containers =
        spec.init_containers.iter_mut().chain(&mut spec.containers).map(|container| &mut container.image);
    let of_volumes = spec.volumes.iter_mut().filter_map(|volume| Some(&mut volume.image.as_mut()?.reference));

    for image in of_containers.chain(of_volumes) {
        if let Some((tag, digest)) = image.split_once('@')
            && pins.get(tag).is_some_and(|pin| pin.keys().any(|key| key == digest))
        {
            *image = tag.to_owned();
        }
    }

    (pod != *pinned).then_some(pod)
}

/// The pins of a ReplicaSet, including those that it is about to adopt.
pub(crate) fn running_pins(set: &StoredDocument, stored: &ImagePins, view: &dyn ClusterView) -> ImagePins {
    let mut pins = stored.clone();
    let images = TemplateImages::of(&set.object);
    let open: Vec<&String> = images.references().filter(|image| !is_settled(image, &pins, view)).collect();
    if open.is_empty() {
        return pins;
    }

    let proven = proven_by_pods(set, view);
    for image in open {
        if let Some(pin) = proven.get(image).and_then(|pin| for_all_architectures(image, pin, view)) {
            pins.0.insert(image.clone(), pin);
        }
    }

    pins
}

/// A pin without an architecture may not be what the pods run.
fn is_settled(image: &str, pins: &ImagePins, view: &dyn ClusterView) -> bool {
    pins.get(image).is_some_and(|pin| !pin.ids.contains_key(UNKNOWN_ARCHITECTURE) && is_usable(image, pin, view))
}

/// The images on which a ReplicaSet's pods agree. Pods prove nothing until one of them is ready. An unreachable
/// node hides that, so its pods count unless the revision has never served.
fn proven_by_pods(set: &StoredDocument, view: &dyn ClusterView) -> ImagePins {
    let owned = set.children(view, Kind::Pod);
    let may_have_served = has_served(set.meta()) != Some(false);
    if !pods::pods(&owned).any(|(_, pod)| pods::is_ready(pod) || (may_have_served && has_stale_status(pod))) {
        return ImagePins::default();
    }

    // Listed pods may lack the statuses of their containers.
    let complete: Vec<SharedObject> = owned.iter().filter_map(|pod| view.get(Kind::Pod, &pod.key())).collect();
    let placed: Vec<(&Pod, String)> = pods::pods(&complete)
        .filter(|(_, pod)| !pod.is_terminal() && !in_place::is_pending(pod))
        .filter_map(|(_, pod)| Some((pod, architecture_of(pod, view)?)))
        .collect();
    ImagePins::proven_by(placed.iter().map(|(pod, architecture)| (*pod, architecture.as_str())))
}

fn architecture_of(pod: &Pod, view: &dyn ClusterView) -> Option<String> {
    let node = view.get(Kind::Node, pod.node_name()?)?;
    Some(node.as_node()?.status().node_info.as_ref()?.architecture.clone())
}

/// An architecture without pods gets the version from the same load, or else the newest. `None` for an image that
/// exists only on individual nodes.
fn for_all_architectures(image: &str, running: &ImagePin, view: &dyn ClusterView) -> Option<ImagePin> {
    if !running.digest.is_empty() {
        return Some(running.clone());
    }

    let loaded = cluster_image(image, view)?;
    let mut pin = loaded.pin_of(image)?;
    for same_load in running.keys().filter_map(|id| loaded.pin_of(id)) {
        pin.ids.extend(same_load.ids);
    }

    pin.ids.extend(running.ids.clone());
    Some(pin)
}
