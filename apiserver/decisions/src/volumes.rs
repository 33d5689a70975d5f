//! Finds the PersistentVolumes of PVCs, and their classes and attachments. The controllers
//! bind and attach them.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{StorageClass, VolumeAttachment};
use minipod_kube_schema::defaults;
use minipod_proto::{
    Kind, Resource, node_loss,
    v1::{Node, Object, PersistentVolumeClaim},
};
use minipod_volume_binding::{
    Inventory, StorageIndex, StorageQuery,
    volume::{CsiVolume, Volume},
};
use sha2::{Digest, Sha256};

use crate::{ClusterView, SharedObject};

/// The name of a volume that is reserved for this PVC. Such a PVC must not be provisioned with an empty local
/// directory, even if its first pod arrives before the binding controller has run, or the volume does not fit.
#[must_use]
pub fn reserved_for(claim: &PersistentVolumeClaim, index: &StorageIndex, view: &dyn ClusterView) -> Option<String> {
    reserved_volumes(claim, index, view).into_iter().next().map(|volume| volume.meta.name)
}

/// The volumes whose `claimRef` refers to the PVC.
pub fn reserved_volumes(claim: &PersistentVolumeClaim, index: &StorageIndex, view: &dyn ClusterView) -> Vec<Volume> {
    let key = claim.key();
    let named = index.keys(StorageQuery::VolumesOfClaim, &key).filter_map(|name| volume_by_name(view, name));
    named.filter(|volume| volume.is_reserved_for(claim)).collect()
}

/// The cluster's storage inventory.
#[must_use]
pub fn inventory(view: &dyn ClusterView) -> Inventory {
    inventory_with(view.list(Kind::PersistentVolume, ""), view)
}

/// The cluster's storage inventory, with only those volumes that these PVCs have or may get.
#[must_use]
pub fn inventory_for<'a>(
    claims: impl Iterator<Item = &'a PersistentVolumeClaim>,
    index: &StorageIndex,
    view: &dyn ClusterView,
) -> Inventory {
    let mut names = BTreeSet::new();
    let mut classes = BTreeSet::new();
    for claim in claims {
        if !claim.volume_name().is_empty() {
            names.insert(claim.volume_name().to_owned());
        } else if !claim.is_directory() {
            names.extend(index.keys(StorageQuery::VolumesOfClaim, &claim.key()).map(str::to_owned));
            classes.insert(claim.class());
        }
    }

    for group in [StorageQuery::FreeVolumes, StorageQuery::UnboundVolumes] {
        names.extend(classes.iter().flat_map(|class| index.keys(group, class)).map(str::to_owned));
    }
    inventory_with(names.iter().filter_map(|name| view.get(Kind::PersistentVolume, name)).collect(), view)
}

fn inventory_with(mut volumes: Vec<SharedObject>, view: &dyn ClusterView) -> Inventory {
    let mut inventory = Inventory::default();
    for kind in Inventory::KINDS {
        let objects = if kind == Kind::PersistentVolume { std::mem::take(&mut volumes) } else { view.list(kind, "") };
        for object in objects {
            inventory.set(kind, &object.key(), object.as_document());
        }
    }
    inventory
}

/// The class with this name. A class that does not exist has the defaults.
#[must_use]
pub fn get_class(view: &dyn ClusterView, name: &str) -> StorageClass {
    view.get_typed::<StorageClass>(name).as_deref().cloned().unwrap_or_default()
}

/// The volume in the form in which it is stored.
#[must_use]
pub fn to_object(volume: &Volume) -> Object {
    let mut document = volume.to_document();
    defaults::apply(&mut document);
    document.into()
}

/// `None` if the object is not a PersistentVolume, or cannot be read.
pub fn read(object: &Object) -> Option<Volume> {
    Volume::read(object.as_document()?)
}

/// The current state of a volume. It is at least as new as each PVC that was read before.
pub fn volume_by_name(view: &dyn ClusterView, name: &str) -> Option<Volume> {
    read(&*view.get(Kind::PersistentVolume, name)?)
}

/// Whether an administrator has declared that the node's machine is off. A node that is ready disproves that.
#[must_use]
pub fn is_out_of_service(node: &Node) -> bool {
    !node.is_ready() && node.spec().taints.iter().any(|taint| taint.key == node_loss::OUT_OF_SERVICE)
}

/// The publish context with which a CSI driver finds an attached volume on its node.
///
/// # Errors
/// The message for users, while the node must not use the volume.
pub fn publish_context(
    volume: &CsiVolume,
    node: &str,
    view: &dyn ClusterView,
) -> Result<BTreeMap<String, String>, String> {
    let name = attachment_name(volume, node);
    let attachment = view.get_typed::<VolumeAttachment>(&name);
    let attachment = attachment.ok_or_else(|| format!("the volume is not attached to node {node} yet"))?;
    let state = match &attachment.status.attach_error {
        _ if attachment.meta().deletion_timestamp.is_some() => "is being detached".to_owned(),
        _ if attachment.status.attached => return Ok(attachment.status.attachment_metadata.clone()),
        Some(error) => format!("has failed: {}", error.message),
        None => format!("waits for the attacher of the driver {}: check that its pod runs", volume.driver),
    };
    Err(format!("volumeattachment {name} {state}"))
}

/// The name that Kubernetes gives to an attachment.
#[must_use]
pub fn attachment_name(volume: &CsiVolume, node: &str) -> String {
    let digest = Sha256::digest(format!("{}{}{node}", volume.volume_handle, volume.driver));
    digest.iter().fold("csi-".to_owned(), |name, byte| format!("{name}{byte:02x}"))
}
