//! The types of images that belong to the cluster, without I/O. docs/design/images.md has the reasons.
//!
//! A *blob* is a file of an image's archive, named by its digest: a layer or a config. A *keeper* is a node that holds
//! all blobs of a version of an image, whatever its disk says.
//!
//! | file | has |
//! |---|---|
//! | `object.rs` | the kind ClusterImage: the versions of one name, and their keepers |
//! | `table.rs` | all these images, as the session of a node brings them, and the search for a pod's image |
//! | `work.rs` | the orders that the API server gives to a node, and the answers |
#![forbid(unsafe_code)]

mod object;
mod table;
#[cfg(test)]
mod tests;
mod work;

pub use object::{
    AVAILABLE, ClusterImage, ClusterImageSpec, ClusterImageStatus, ImageBlob, ImageLayer, ImageVersion, REDUNDANT,
    WANTED_COPIES, can_hold_replicas, is_digest, object_name, version_for,
};
pub use table::{ImageRow, ImageTable};
pub use work::{ArchiveFile, BLOB_FRAME_BYTES, DescribedImage, ImageWork, ImageWorkResponse};
