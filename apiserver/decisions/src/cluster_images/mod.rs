//! Decisions about cluster images: images from `minictl image load`, which are replicated to several nodes (their
//! *holders*). minipod-apiserver-image-replicas carries the decisions out.
//!
//! | file | decides |
//! |---|---|
//! | `copies.rs` | which nodes hold a version, and the conditions that report its availability and redundancy |
//! | `timers.rs` | when a holder has been unhealthy for too long, and when an older version or a tag expires |
//! | `versions.rs` | the versions after a load or a removal |
//! | `removal.rs` | which tags and versions are unused, and whether a removal takes a needed last copy |

mod copies;
mod removal;
#[cfg(test)]
mod tests;
mod timers;
#[cfg(test)]
mod usage_tests;
mod versions;

pub use copies::{HolderState, HolderStates, candidate_holders, is_fetchable, reconcile_status, versions_for_node};
pub use minipod_cluster_images::can_hold_replicas;
pub use removal::{
    ImageCopies, exclusive_bytes, leftover_ids, unpacked_references, unused_tags, unused_versions, version_references,
};
pub use timers::{ImageTimers, OLD_VERSION_GRACE, VersionKey, version_key};
pub use versions::{add_load, architecture_of, fits, is_mistaken_load, remove_named, renew_expiry};
