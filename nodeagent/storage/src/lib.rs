//! Mounts the volumes that minipod has not made: those of CSI drivers, NFS shares, and the disks of a node.
//!
//! ```text
//!  mount     record ▸ report "in use" ▸ wait for the attachment ▸ stage ▸ publish ▸ expand
//!  unmount   unpublish ▸ unstage, if no other pod has the volume ▸ remove the record ▸ report
//! ```
//!
//! The record is on the disk before the first step and until after the last one, and each step can be repeated. So the
//! agent, the driver or the machine may die at any point. This crate removes only empty directories and its own files.
//!
//! | module | what it does |
//! |---|---|
//! | `mounter` | performs the steps |
//! | [`csi`] | finds the drivers of the node, and calls them |
//! | `file_systems` | mounts NFS shares and local disks with the machine's program `mount` |
//! | `records` | keeps the records |
//! | `layout` | chooses the paths, which are those of a kubelet |
//! | `api` | asks the API server, and reports to it |
#![forbid(unsafe_code)]

mod api;
pub mod csi;
mod error;
mod file_systems;
mod layout;
mod locks;
mod mount_points;
mod mounter;
mod records;

pub use error::MountError;
pub use layout::MirrorKind;
pub use mounter::{MountRequest, MountedVolume, Mounter, MounterConfig, PodVolumeHooks};

/// Turns a path as pods know it into the path on the machine. They differ on a node with its own `/var/lib/kubelet`.
pub type HostPathMapper = std::sync::Arc<dyn Fn(&std::path::Path) -> std::path::PathBuf + Send + Sync>;
