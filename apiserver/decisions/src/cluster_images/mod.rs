//! Decisions about cluster images: images from `minictl image load`, which are replicated to several nodes (their
//! *holders*). minipod-apiserver-images carries the decisions out.
//!
//! | file | decides |
//! |---|---|
//! | `copies.rs` | which nodes hold a version, and the conditions that report its availability and redundancy |
//! | `timers.rs` | when a holder has been unhealthy for too long, and when an older version is removed |
//! | `versions.rs` | the versions after a load or a removal, and which older ones are still needed |

mod copies;
#[cfg(test)]
mod tests;
mod timers;
mod versions;

pub use copies::{HolderState, HolderStates, candidate_holders, is_fetchable, reconcile_status, versions_for_node};
pub use minipod_cluster_images::can_hold_replicas;
pub use timers::{ImageTimers, OLD_VERSION_GRACE, VersionKey, version_key};
pub use versions::{add_load, digests_in, remove_named};
