//! Translates a Compose project into Kubernetes objects and a plan for `minictl compose up`. The crate does no I/O: it
//! reads local files through [`LocalFiles`]. `docs/reference/compose.md` says what each key becomes.
//!
//! | module | purpose |
//! |---|---|
//! | `translation` | the entry point, and service dependencies. Read it first |
//! | `plan` | the result types |
//! | `facts`, `image_facts`, `network_facts` | the inputs from the cluster: what images declare, and shared networks |
//! | `groups` | which services share a pod or run once, and their start order |
//! | `pod`, `workload` | a pod template, and its Deployment or Job |
//! | `restart`, `updates` | what happens when a process exits, and automatic image updates |
//! | `process`, `health`, `security`, `resources`, `devices`, `pre_start` | container settings |
//! | `mounts`, `claims`, `files` | volumes, PVCs, ConfigMaps and Secrets |
//! | `data_layout`, `data_decision` | where each bind mount is, and the rules that decide it |
//! | `bind_mounts`, `path_claims`, `inherited` | bind mounts, the PVCs that stand for host paths, and `volumes_from` |
//! | [`real_files`] | small read-only paths that pods mount from the home node, and their snapshots |
//! | `colocation` | the node of each PVC |
//! | `declared`, `overlaps` | the origin of each PVC, and warnings about nested bind mounts |
//! | `service_names`, `networks`, `access_points`, `ports` | Services, NetworkPolicies and Ingresses |
//! | `extension`, `unsupported_keys` | `x-minipod`, and the keys that are rejected or ignored |
//! | `names`, `local` | object names, and the interface to local files and images |
//! | [`migrate`] | everything about projects that an earlier release has started |
//! | `draft`, `diagnostics`, `object_set` | intermediate state |
#![forbid(unsafe_code)]

mod access_points;
mod bind_mounts;
mod claims;
mod colocation;
pub mod data_decision;
pub mod data_layout;
mod declared;
mod devices;
mod diagnostics;
mod draft;
mod extension;
mod facts;
mod files;
mod groups;
mod health;
pub mod image_facts;
mod inherited;
mod local;
pub mod migrate;
mod mounts;
mod names;
pub mod network_facts;
mod networks;
mod object_set;
mod overlaps;
mod path_claims;
mod plan;
mod pod;
mod ports;
mod pre_start;
mod process;
pub mod real_files;
mod resources;
mod restart;
mod security;
mod service_names;
#[cfg(test)]
mod tests;
mod translation;
mod unsupported_keys;
mod updates;
mod workload;

pub use data_layout::NODE_CLAIM;
pub use declared::{DeclaredClaim, declared_claims, is_bind_mount_name, uploaded_source, volume_claims};
pub use facts::ClusterFacts;
pub use local::{LocalEntry, LocalFiles, PinnedImages};
pub use names::object_name;
pub use plan::*;
pub use ports::ClusterPublishing;
pub use translation::{translate, translate_for};
