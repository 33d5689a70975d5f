//! Decides on which nodes a pod can have its PersistentVolumes. The scheduler asks this for every node, and the API
//! server asks again for the node that the scheduler proposes. The directories of the built-in class are no part of it.
//!
//! | module | what it has |
//! |---|---|
//! | [`volume`] | which claim a PersistentVolume fits |
//! | [`class`] | which StorageClass makes directories |
//! | [`removal`] | which pods keep a deleted claim |
//! | [`anchor`] | which claim binds a compose project to the node of its host paths |
//! | `driver` | the limits and the free space of a CSI driver |
//! | `inventory` | all such objects of a cluster |
//! | `index` | the keys of the objects that belong together |
//! | `wait` | the reasons that hold on every node |
//! | `fit` | the reasons against one node, and the choice of free volumes |

pub mod anchor;
pub mod class;
mod driver;
mod fit;
mod index;
mod inventory;
pub mod removal;
#[cfg(test)]
mod tests;
pub mod volume;
mod wait;

pub use fit::{Host, VolumeChoice, has_own_storage};
pub use index::{HANDLE, StorageIndex, StorageQuery};
pub use inventory::Inventory;
pub use wait::VolumeWaitReason;

/// Annotation of a claim: the uid of the pod for which its node was selected. Schedulers keep that pod's room on the
/// node until the volume exists.
pub const SELECTED_FOR: &str = "minipod.dev/selected-for";
/// Annotation of a cordoned Node: its claims do not follow their pods, whatever their class says. The API server
/// removes it when the cordon ends.
pub const LEAVE_CLAIMS: &str = "minipod.dev/leave-claims";
