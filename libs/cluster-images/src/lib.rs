//! Types for *cluster images*: images from `minictl image load`, which the cluster replicates across its nodes instead
//! of pulling them from a registry. This crate does no I/O. See docs/design/images.md.
//!
//! A *blob* is a layer or config file, addressed by its digest. A *replica holder* is a node that retains all blobs of
//! an image version, even under disk pressure.
//!
//! | file | contents |
//! |---|---|
//! | `object.rs` | the ClusterImage kind: the versions of one name, and their replica holders |
//! | `pins.rs` | conversions between versions and image pins |
//! | `query.rs` | the requests that resolve and pull an image before a rollout |
//! | `node_local.rs` | the loaded images that are not cluster images |
//! | `table.rs` | a node's table of all cluster images, and the lookup of a pod's image |
//! | `work.rs` | the API server's requests to a node, and the responses |
#![forbid(unsafe_code)]

mod node_local;
mod object;
mod pins;
mod query;
mod table;
#[cfg(test)]
mod tests;
mod work;

pub use node_local::{BUNDLED_IMAGES, node_local_names, node_local_warning};
pub use object::{
    AVAILABLE, ClusterImage, ClusterImageSpec, ClusterImageStatus, ImageBlob, ImageExpiry, ImageLayer, ImageVersion,
    REDUNDANT, WANTED_COPIES, can_hold_replicas, is_digest, object_name, version_for,
};
pub use query::{ImageFailure, ImageFailureKind, ImageQuery, QUERY_HEARTBEAT};
pub use table::{ImageRow, ImageTable};
pub use work::{ArchiveFile, BLOB_FRAME_BYTES, DescribedImage, ImageWork, ImageWorkResponse};
