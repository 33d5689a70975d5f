//! Manages *cluster images*: images from `minictl image load`, which the cluster distributes without a registry. Their
//! blobs are replicated on a few nodes, the *replica holders*. The API server stores no image data. It forwards blobs
//! from a client or node to another node, and records the replicas in ClusterImage objects. The decision logic is in
//! `minipod_decisions::cluster_images`, and the design in docs/design/images.md.
//!
//! | file | purpose |
//! |---|---|
//! | `records.rs` | reads and writes ClusterImages |
//! | `transfer.rs` | sends requests to nodes, and forwards blobs |
//! | `copying.rs` | selects a node for a replica, and creates the replica |
//! | `load.rs` | loads an image archive |
//! | `unpacking.rs` | has nodes unpack images before a pod needs them |
//! | `removal.rs` | removes images from the cluster |
//! | `reconcile.rs` | repairs replicas, and garbage-collects older versions and expired tags |
//! | `usage.rs` | finds what uses each image |
#![forbid(unsafe_code)]

mod copying;
mod load;
mod reconcile;
mod records;
mod removal;
mod transfer;
mod unpacking;
mod usage;

pub use load::ImageLoad;
pub use reconcile::ImageReconciler;
pub use records::ImageReplicas;
pub use transfer::BlobStream;
pub use usage::{MayList, current_usage};
