//! Finds the states of PVCs and PersistentVolumes that are reported to users in events.

use minipod_api_types::{ClusterView, PersistentVolumePhase};
use minipod_proto::{
    Kind, Resource,
    v1::{ObjectMeta, PersistentVolumeClaim as Claim},
};
use minipod_volume_binding::{Inventory, StorageIndex, StorageQuery, VolumeWaitReason, volume::Volume};

use super::{claim::best_free, reserved_volumes, volume_by_name};

/// A state of an object. An event is emitted when the object enters it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct StorageNotice {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// `Normal` or `Warning`.
    pub severity: &'static str,
    pub reason: &'static str,
    pub message: String,
}

impl StorageNotice {
    /// A notice with severity `Warning`.
    #[must_use]
    pub fn warning(kind: Kind, meta: &ObjectMeta, reason: &'static str, message: String) -> StorageNotice {
        let namespace = meta.namespace.clone();
        let name = meta.name.clone();
        let uid = meta.uid.clone();
        StorageNotice { kind, namespace, name, uid, severity: "Warning", reason, message }
    }

    fn normal(self) -> StorageNotice {
        StorageNotice { severity: "Normal", ..self }
    }
}

/// The notice for a failed volume.
pub(super) fn of_volume(volume: &Volume) -> Option<StorageNotice> {
    let message = (volume.status.phase == PersistentVolumePhase::Failed).then_some(&volume.status.message)?;
    Some(StorageNotice::warning(Kind::PersistentVolume, &volume.meta, "VolumeFailedDelete", message.clone()))
}

/// The notice for a PVC without a usable volume.
pub(super) fn of_claim(claim: &Claim, index: &StorageIndex, view: &dyn ClusterView) -> Option<StorageNotice> {
    if claim.is_directory() || claim.meta().deletion_timestamp.is_some() {
        return None;
    }

    let inventory = relevant_inventory(claim, index, view);
    let warning = |reason, message| StorageNotice::warning(Kind::PersistentVolumeClaim, claim.meta(), reason, message);
    match inventory.volume_wait_reason(claim) {
        Some(VolumeWaitReason::Provisioner(why)) => Some(warning("ExternalProvisioning", why).normal()),
        Some(VolumeWaitReason::NoVolume(why)) => Some(warning("FailedBinding", why)),
        Some(VolumeWaitReason::Lost(why)) => Some(warning("ClaimLost", why)),
        None if inventory.needs_node(claim) => {
            Some(warning("WaitForFirstConsumer", "the PVC gets its volume with its first pod".to_owned()).normal())
        }
        Some(VolumeWaitReason::Binding(_)) | None => None,
    }
}

/// The few objects that give [`Inventory::volume_wait_reason`] the same result as all objects would.
pub(super) fn relevant_inventory(claim: &Claim, index: &StorageIndex, view: &dyn ClusterView) -> Inventory {
    let mut inventory = Inventory::default();
    if !claim.volume_name().is_empty() {
        inventory.set_volume(claim.volume_name(), volume_by_name(view, claim.volume_name()));
        return inventory;
    }

    let class = view.get(Kind::StorageClass, claim.class());
    inventory.set(Kind::StorageClass, claim.class(), class.as_ref().and_then(|class| class.as_document()));
    for volume in reserved_volumes(claim, index, view).into_iter().chain(best_free(claim, index, view, |_| true)) {
        inventory.set_volume(&volume.meta.name.clone(), Some(volume));
    }

    // The message names the first volume of the class that is not bound, and says why it does not fit.
    if matches!(inventory.volume_wait_reason(claim), Some(VolumeWaitReason::NoVolume(_))) {
        let unbound = index.keys(StorageQuery::UnboundVolumes, claim.class());
        let mut unbound = unbound.filter_map(|name| volume_by_name(view, name));
        if let Some(volume) = unbound.find(|volume| volume.refusal(claim).is_some()) {
            inventory.set_volume(&volume.meta.name.clone(), Some(volume));
        }
    }

    inventory
}
