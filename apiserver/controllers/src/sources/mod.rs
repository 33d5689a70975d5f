//! Makes the content of ConfigMaps and Secrets (*sources*) and of images part of a guarded Deployment's revisions, so
//! that a rollback restores them too. A *guarded* Deployment rolls back failed updates automatically.
//!
//! A ReplicaSet's template keeps the original names, because Helm finds ReplicaSets by their templates. Its annotations
//! list snapshot *copies* of the sources and the pinned image versions, and its pods reference those.
//! `minipod_api_types` defines the annotations.
//!
//! | file | what it determines |
//! |---|---|
//! | `references.rs` | which sources a pod references |
//! | `wanted.rs` | which copies have the sources' present content |
//! | `debounce.rs` | how long a rollout waits for more changes |
//! | `pins.rs` | which version of each image a revision gets |
//! | `pod_pins.rs` | which pins a pod gets, and which a ReplicaSet adopts from its pods |
//! | `copies.rs` | when a copy is created and deleted, and which names a pod gets |
//! | `revision_content.rs` | which containers differ between two revisions |
//! | `index.rs` | which objects to reconcile after a source changes |

mod copies;
mod debounce;
mod index;
mod pins;
mod pod_pins;
mod references;
mod revision_content;
#[cfg(test)]
mod tests;
mod wanted;

pub(crate) use copies::{CopiesOfSet, copy_overridden_sources, has_lost_its_secret, lost_content, stored_copy};
pub(crate) use index::SourceIndex;
pub(crate) use pins::{TemplateImages, write_pins};
pub use pod_pins::without_pinned_digests;
pub(crate) use pod_pins::{pin_existing_pods, reconcile_pins, running_pins};
pub(crate) use revision_content::changes_between;
pub(crate) use wanted::{WantedSources, present_copies, with_stored_copies};
