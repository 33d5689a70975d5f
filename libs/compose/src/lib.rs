//! Translates a Compose project into Kubernetes objects and a plan for `minictl compose up`. The crate does no I/O: it
//! reads local files through [`LocalFiles`]. `docs/reference/compose.md` says what each key becomes.
//!
//! | module | purpose |
//! |---|---|
//! | `translation` | the entry point, and service dependencies. Read it first |
//! | `plan` | the result types |
//! | `groups` | which services share a pod or run once, and their start order |
//! | `pod`, `workload` | a pod template, and its Deployment or Job |
//! | `process`, `health`, `security`, `resources` | container settings |
//! | `mounts`, `claims`, `files` | volumes, PersistentVolumeClaims (PVCs), ConfigMaps and Secrets |
//! | `declared`, `overlaps` | the origin of each PVC, and warnings about nested bind mounts |
//! | `service_names`, `networks`, `access_points`, `ports` | Services, NetworkPolicies and Ingresses |
//! | `extension`, `unsupported_keys` | `x-minipod`, and the keys that are rejected or ignored |
//! | `draft`, `diagnostics`, `object_set` | intermediate state |
#![forbid(unsafe_code)]

mod access_points;
mod claims;
mod declared;
mod diagnostics;
mod draft;
mod extension;
mod files;
mod groups;
mod health;
mod local;
mod mounts;
mod names;
mod networks;
mod object_set;
mod overlaps;
mod plan;
mod pod;
mod ports;
mod process;
mod resources;
mod security;
mod service_names;
#[cfg(test)]
mod tests;
mod translation;
mod unsupported_keys;
mod workload;

pub use declared::{DeclaredClaim, declared_claims, is_bind_mount_name};
pub use local::{LocalEntry, LocalFiles, PinnedImages};
pub use mounts::NODE_CLAIM;
pub use names::object_name;
pub use plan::*;
pub use ports::ClusterPublishing;
pub use translation::{translate, translate_for};
