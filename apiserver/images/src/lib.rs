//! The API server's work for images that belong to the cluster. The server stores no image. It passes blobs from a
//! client or a node to another node, and records the copies in ClusterImages. The decisions are in
//! `minipod_decisions::cluster_images`. docs/design/images.md has the reasons.
//!
//! | file | what it does |
//! |---|---|
//! | `records.rs` | reads and writes the ClusterImages |
//! | `transfer.rs` | gives orders to nodes, and passes blobs on |
//! | `copying.rs` | chooses a node for a copy, and makes the copy |
//! | `load.rs` | the steps of a load |
//! | `unpacking.rs` | lets nodes unpack images before a pod needs them |
//! | `removal.rs` | removes images from the cluster |
//! | `upkeep.rs` | repairs copies, and drops older versions |
#![forbid(unsafe_code)]

mod copying;
mod load;
mod reconcile;
mod records;
mod removal;
mod transfer;
mod unpacking;

pub use load::ImageLoad;
pub use reconcile::ImageReconciler;
pub use records::ImageReplicas;
pub use transfer::BlobStream;
