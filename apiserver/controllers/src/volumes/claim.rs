//! Decides the next step for a claim that has no directory: finds its PersistentVolume, and follows that volume.

use std::collections::BTreeMap;

use minipod_proto::{
    Kind, Resource, claims,
    quantity::Quantity,
    selector::LabelSelector,
    v1::{ObjectReference, PersistentVolumeClaim as Claim},
};

use super::{
    BOUND_BY_CONTROLLER, Step,
    class::{BindingMode, StorageClass},
    get_volume,
};
use crate::{View, kinds::persistent_volume::Volume};

/// Annotation of a claim that has had its volume. Without the volume it is `Lost`, and not `Pending`.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Annotations of a claim that ask a provisioner for a new volume. Older provisioners know only the second one.
const PROVISIONER_ANNOTATIONS: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// The provisioner of a class whose volumes are made by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// The volumes that claims without a `volumeName` may get.
pub(super) struct Offers<'a> {
    /// The volumes without a `claimRef`, by their class. The smallest comes first.
    free: BTreeMap<&'a str, Vec<&'a Volume>>,
    /// The other volumes, by the namespace and the name in their `claimRef`.
    reserved: BTreeMap<(&'a str, &'a str), Vec<&'a Volume>>,
}

impl<'a> Offers<'a> {
    pub(super) fn new(volumes: &'a [Volume]) -> Offers<'a> {
        let mut offers = Offers { free: BTreeMap::new(), reserved: BTreeMap::new() };
        for volume in volumes.iter().filter(|volume| !volume.is_dormant()) {
            match &volume.spec.claim_ref {
                Some(named) => offers.reserved.entry((&named.namespace, &named.name)).or_default().push(volume),
                None => offers.free.entry(&volume.spec.storage_class_name).or_default().push(volume),
            }
        }
        for volumes in offers.free.values_mut() {
            volumes.sort_by_cached_key(|volume| (volume.spec.access_modes.len(), volume.size()));
        }
        offers
    }

    fn reserved_for(&self, claim: &Claim) -> Option<&'a Volume> {
        let named = self.reserved.get(&(claim.namespace(), claim.name()))?;
        named.iter().copied().find(|volume| takes_reserved(claim, volume))
    }

    /// Takes the best free volume out of the offers.
    fn take_free(&mut self, claim: &Claim) -> Option<&'a Volume> {
        let selector = claim.spec.as_ref()?.selector.as_ref().map(LabelSelector::from_message).transpose().ok()?;
        let is_selected = |volume: &Volume| selector.as_ref().is_none_or(|it| it.matches(&volume.meta.labels));
        let volumes = self.free.get_mut(claim.class())?;
        let position = volumes.iter().position(|volume| satisfies(volume, claim) && is_selected(volume))?;
        Some(volumes.remove(position))
    }
}

/// Whether a claim takes a volume because of the volume's `claimRef`. The classes need not agree then.
pub(super) fn takes_reserved(claim: &Claim, volume: &Volume) -> bool {
    !volume.is_dormant() && volume.is_reserved_for(claim) && (volume.is_bound_to(claim) || satisfies(volume, claim))
}

/// Whether a volume has the size and the modes that a claim asks for.
fn satisfies(volume: &Volume, claim: &Claim) -> bool {
    let Some(wanted) = &claim.spec else { return false };
    let size = claims::size(claim).and_then(|size| size.parse::<Quantity>().ok());
    volume.meta.deletion_timestamp.is_none()
        && volume.size() >= size
        && volume.spec.volume_mode == wanted.volume_mode
        && volume.spec.volume_attributes_class_name.as_deref().unwrap_or("") == wanted.volume_attributes_class_name
        && wanted.access_modes.iter().all(|mode| volume.spec.access_modes.contains(mode))
}

pub(super) fn next_step(claim: &Claim, offers: &mut Offers, view: &dyn View) -> Option<Step> {
    if claim.volume_name().is_empty() { find_volume(claim, offers, view) } else { follow_volume(claim, view) }
}

fn find_volume(claim: &Claim, offers: &mut Offers, view: &dyn View) -> Option<Step> {
    let mut next = claim.clone();
    next.place(None);
    if let Some(volume) = offers.reserved_for(claim) {
        if !volume.is_bound_to(claim) {
            return Some(reserve(volume, claim));
        }
        next.spec.get_or_insert_default().volume_name.clone_from(&volume.meta.name);
    } else if claim.is_directory() {
        return None;
    } else {
        let class = StorageClass::get(view, claim.class());
        if class.volume_binding_mode == BindingMode::Immediate {
            if let Some(volume) = offers.take_free(claim) {
                return Some(reserve(volume, claim));
            }
            if !matches!(class.provisioner.as_str(), "" | NO_PROVISIONER) {
                let asked = PROVISIONER_ANNOTATIONS.map(|name| (name.to_owned(), class.provisioner.clone()));
                next.meta_mut().annotations.extend(asked);
            }
        }
    }
    (next != *claim).then(|| Step::Put(next.into()))
}

fn follow_volume(claim: &Claim, view: &dyn View) -> Option<Step> {
    let was_bound = claim.meta().annotations.contains_key(BIND_COMPLETED);
    // A claim that names its volume and no class takes a volume without a class too.
    let stated_class = claim.spec.as_ref().map_or("", |spec| spec.storage_class_name.as_str());
    let accepts = |volume: &Volume| {
        let has_class = [stated_class, claim.class()].contains(&volume.spec.storage_class_name.as_str());
        volume.spec.claim_ref.is_none() && has_class && satisfies(volume, claim)
    };
    let mut next = claim.clone();
    match get_volume(view, claim.volume_name()) {
        Some(volume) if volume.is_bound_to(claim) => {
            next.meta_mut().annotations.insert(BIND_COMPLETED.to_owned(), "yes".to_owned());
            let status = next.status.get_or_insert_default();
            // A storage driver writes the capacity of a bound claim, when the volume has grown.
            if status.phase != claims::BOUND {
                claims::BOUND.clone_into(&mut status.phase);
                status.access_modes = volume.spec.access_modes;
                status.capacity = volume.spec.capacity;
            }
        }
        Some(volume) if volume.is_reserved_for(claim) || accepts(&volume) => return Some(reserve(&volume, claim)),
        _ => {
            next.place(None);
            if was_bound {
                claims::LOST.clone_into(&mut next.status.get_or_insert_default().phase);
            }
        }
    }
    (next != *claim).then(|| Step::Put(next.into()))
}

fn reserve(volume: &Volume, claim: &Claim) -> Step {
    let mut next = volume.clone();
    if next.spec.claim_ref.replace(reference_to(claim)).is_none() {
        next.meta.annotations.insert(BOUND_BY_CONTROLLER.to_owned(), "yes".to_owned());
    }
    Step::Put(next.to_object())
}

pub(super) fn reference_to(claim: &Claim) -> ObjectReference {
    ObjectReference {
        api_version: Kind::PersistentVolumeClaim.api_version().to_owned(),
        kind: Kind::PersistentVolumeClaim.name().to_owned(),
        namespace: claim.namespace().to_owned(),
        name: claim.name().to_owned(),
        uid: claim.uid().to_owned(),
        ..ObjectReference::default()
    }
}
