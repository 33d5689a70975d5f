//! Decides on which nodes a pod's PersistentVolumes are usable. The scheduler evaluates this for every node, and the
//! API server checks again for the node that the scheduler proposes. The node-local directories of the built-in
//! StorageClass are handled elsewhere.
//!
//! | module | contents |
//! |---|---|
//! | [`volume`] | matching PersistentVolumes with PVCs |
//! | [`class`] | which StorageClasses use the built-in provisioner |
//! | [`removal`] | which pods block the deletion of a PVC |
//! | [`anchor`] | the PVC that pins a Compose project to the node with its host paths |
//! | [`budgets`] | whether the pods that share volumes may all stop at once |
//! | [`host_claims`] | the PVCs that minipod creates for host paths, and the pods that use them |
//! | [`writers`] | which pods of a Deployment must not write to a volume at the same time |
//! | `driver` | volume limits and capacity of CSI drivers |
//! | `inventory` | all of a cluster's storage objects |
//! | `index` | lookup of related objects |
//! | `wait` | why a pod must wait, regardless of the node |
//! | `fit` | the check of one node, and the choice of free volumes |

pub mod anchor;
pub mod budgets;
pub mod class;
mod driver;
mod fit;
pub mod host_claims;
mod index;
mod inventory;
pub mod removal;
#[cfg(test)]
mod tests;
pub mod volume;
mod wait;
pub mod writers;

use minipod_proto::{Kind, annotation_record::RecordType};

pub use fit::{Host, VolumeChoice, has_own_storage};
pub use index::{HANDLE, StorageIndex, StorageQuery};
pub use inventory::Inventory;
pub use wait::VolumeWaitReason;

/// The records that this crate stores in annotations.
pub const RECORDS: &[RecordType] = &[RecordType::on::<host_claims::PathUsersRecord>(Kind::PersistentVolumeClaim)];
/// Annotation of a PVC: the uid of the pod for which its node was selected. Schedulers reserve that pod's capacity on
/// the node until the volume exists.
pub const SELECTED_FOR: &str = "minipod.dev/selected-for";
/// Annotation of a cordoned Node: its node-local PVCs do not move with their pods, regardless of their class. The API
/// server removes it when the node is uncordoned.
pub const LEAVE_CLAIMS: &str = "minipod.dev/leave-claims";
