//! Translates a compose project into ordinary objects, and into a plan for `minictl compose up`. The crate does no I/O:
//! it reads local files through [`LocalFiles`]. `docs/reference/compose.md` says what each key becomes.
//!
//! | module | job |
//! |---|---|
//! | `translation` | the steps, and what each service waits for. Read it first |
//! | `groups` | the services that share a pod, the one-off services, and their order |
//! | `pod`, `workload` | one pod, and its Deployment or Job |
//! | `process`, `health`, `security`, `resources` | the keys of a container |
//! | `mounts`, `claims`, `files` | volumes, and their claims, ConfigMaps and Secrets |
//! | `declared`, `overlaps` | what each claim stands for, and warnings about nested bind mounts |
//! | `service_names`, `networks`, `entrances` | Services, NetworkPolicies and Ingresses |
//! | `extension`, `unsupported_keys` | `x-minipod`, and the keys that are refused or have no effect |
//! | `draft`, `findings`, `object_set` | the results so far |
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
pub use translation::translate;
