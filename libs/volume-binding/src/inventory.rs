//! The storage objects that volume binding depends on: PersistentVolumes, StorageClasses, CSIDrivers, CSINodes and
//! CSIStorageCapacities. All of them arrive as JSON-encoded objects (`Document`).

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{CSIDriver, CSINode, StorageClass};
use minipod_proto::{
    Kind,
    v1::{Document, PersistentVolumeClaim as Claim},
};

use crate::{driver::Capacity, volume::Volume};

/// Objects of [`Inventory::KINDS`], by name. It may lack the volumes that do not concern the PVCs in question.
#[derive(Debug, Default)]
pub struct Inventory {
    pub(crate) volumes: BTreeMap<String, Volume>,
    /// The volumes without a `claimRef`.
    pub(crate) free: BTreeSet<String>,
    pub(crate) classes: BTreeMap<String, StorageClass>,
    pub(crate) drivers: BTreeMap<String, CSIDriver>,
    pub(crate) nodes: BTreeMap<String, CSINode>,
    /// By `namespace/name`.
    pub(crate) capacities: BTreeMap<String, Capacity>,
}

impl Inventory {
    /// The kinds that an inventory keeps.
    pub const KINDS: [Kind; 5] =
        [Kind::PersistentVolume, Kind::StorageClass, Kind::CSIDriver, Kind::CSINode, Kind::CSIStorageCapacity];

    /// Adds or replaces an object. With `None`, removes it.
    pub fn set(&mut self, kind: Kind, key: &str, document: Option<&Document>) {
        match kind {
            Kind::PersistentVolume => self.set_volume(key, document.and_then(Volume::read)),
            Kind::StorageClass => set(&mut self.classes, key, document.map(StorageClass::of_document)),
            Kind::CSIDriver => set(&mut self.drivers, key, document.map(CSIDriver::of_document)),
            Kind::CSINode => set(&mut self.nodes, key, document.map(CSINode::of_document)),
            Kind::CSIStorageCapacity => set(&mut self.capacities, key, document.and_then(Capacity::read)),
            _ => {}
        }
    }

    /// Like [`Inventory::set`], for a volume that is parsed already.
    pub fn set_volume(&mut self, name: &str, volume: Option<Volume>) {
        if volume.as_ref().is_some_and(|volume| volume.spec.claim_ref.is_none()) {
            self.free.insert(name.to_owned());
        } else {
            self.free.remove(name);
        }
        set(&mut self.volumes, name, volume);
    }

    /// All volumes.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values()
    }

    /// Reserves a free volume for a PVC, and returns the volume's new state.
    pub fn reserve(&mut self, name: &str, claim: &Claim) -> Option<Volume> {
        self.free.remove(name);
        let volume = self.volumes.get_mut(name)?;
        volume.reserve(claim);
        Some(volume.clone())
    }

    /// Whether the PVC gets a volume only when a node is selected for it.
    #[must_use]
    pub fn needs_node(&self, claim: &Claim) -> bool {
        claim.volume_name().is_empty()
            && claim.selected_node().is_none()
            && self.classes.get(claim.class()).is_some_and(StorageClass::waits_for_pod)
    }
}

fn set<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    };
}
