//! Makes the content of ConfigMaps, Secrets and loaded images a part of a guarded Deployment's revisions.
//!
//! The template of a ReplicaSet keeps the original names, because helm finds ReplicaSets by their templates. Its
//! annotations name the copies and the versions of the images, and its pods get these names.
//! [`minipod_api_types::release_sources`] has the annotations.
//!
//! | file | what it decides |
//! |---|---|
//! | `named.rs` | which sources a pod names |
//! | `wanted.rs` | which copies the Deployment's present revision has |
//! | `quiet.rs` | how long a release waits for further changes |
//! | `pins.rs` | which version of each loaded image a ReplicaSet has |
//! | `copies.rs` | when a copy is made and deleted, and which names a pod gets |
//! | `index.rs` | which objects need a new plan after a change of a source |

mod copies;
mod debounce;
mod index;
mod pins;
mod references;
#[cfg(test)]
mod tests;
mod wanted;

pub(crate) use copies::{CopiesOfSet, has_lost_its_secret};
pub(crate) use index::SourceIndex;
pub(crate) use pins::note_pins;
pub(crate) use wanted::WantedSources;
