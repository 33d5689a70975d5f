//! Mounts externally provisioned volumes for the node agent: CSI volumes, NFS shares and local disks.
//!
//! ```text
//!  mount     record ▸ report "in use" ▸ wait for the attachment ▸ stage ▸ publish ▸ expand
//!  unmount   unpublish ▸ unstage, if no other pod has the volume ▸ remove the record ▸ report
//! ```
//!
//! A *mount record* is a JSON file that exists from before the first step until after the last, and every step is
//! idempotent, so the agent, the driver or the machine may crash at any point. This crate removes only empty
//! directories and its own files.
//!
//! | module | what it does |
//! |---|---|
//! | `mounter` | performs the steps above |
//! | [`csi`] | discovers and calls the node's CSI drivers |
//! | `file_systems` | mounts NFS shares and local disks with the host's `mount` command |
//! | `records` | persists the mount records |
//! | `layout` | chooses the paths, which are the same as the kubelet's |
//! | `mount_points`, `locks` | manage mount points, and the per-pod and per-volume locks |
//! | `api` | queries the API server, and reports to it |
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

/// Maps a kubelet path, as pods specify it, to the real host path. They differ if the node keeps its `/var/lib/kubelet`
/// elsewhere.
pub type HostPathMapper = std::sync::Arc<dyn Fn(&std::path::Path) -> std::path::PathBuf + Send + Sync>;
