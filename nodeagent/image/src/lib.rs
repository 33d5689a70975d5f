//! Container images on a node: the node agent's image store, registry client and layer unpacking.
//!
//! # Entry points
//!
//! - [`ImageStore`] stores images. It loads them from archives, saves them to archives, and provides the layer
//!   directories for a container's root file system.
//! - [`pull::Puller`] pulls images from registries into a store.
//! - [`cluster::ClusterImageStore`] handles *cluster images*, which are uploaded with `minictl image load` and
//!   distributed without a registry. It keeps the API server's list (*table*) of these images, stores their blobs, and
//!   fetches them into a store.
//! - [`secrets`] reads the credentials in a pod's imagePullSecrets.
//! - [`gc`] selects the images to garbage-collect.
//!
//! # Other modules
//!
//! | modules | purpose |
//! |---|---|
//! | `store`, `record`, `layers`, `recent_set` | image records and unpacked layers on disk |
//! | `access`, `keyring` | which pods may use an image, and which credentials match it |
//! | `reference`, `registries`, `certs` | image references and registry configuration |
//! | `registry`, `layout`, `progress` | a pull's HTTP client, download directory and progress |
//! | `archive`, `tarball`, `zstd`, `save` | reading and writing archives |
//! | `unpack`, `tree`, `implied` | unpacking untrusted layers safely |
//! | `integrity`, `suspects` | checksums of unpacked layers, their repair, and when they are checked |
//! | `view`, `user` | reading an image's files, to resolve users and groups |
//!
//! # Tasks
//!
//! This crate starts no long-lived task, and four kinds of short ones:
//!
//! - A blocking tokio task loads an archive.
//! - After a failed pull, a task keeps the downloaded data for ten minutes, for the next attempt, and then deletes it.
//! - After an archive is inspected for a load into the cluster, a task keeps its unpacked layers for a minute.
//! - After a failed pull, a thread removes the layers that belong to no image.
//!
//! # Files
//!
//! The store keeps one JSON record per image in `<data-dir>/images`. It keeps each layer once, unpacked, in
//! `<data-dir>/layers/<diff id>/fs`, ready to be a lower directory of an overlayfs mount, with its checksums beside
//! it. If there are cluster images, their table is in `<data-dir>/images/cluster-table`. A *replica holder*, a node
//! that serves such an image to the others, also has the original blobs in `<data-dir>/images/blobs`, because a tar
//! rebuilt from an unpacked layer has a different digest.
//!
//! Terms of the OCI image specification: a *manifest* lists an image's *config* and its *layers*; an *index* lists
//! manifests, one for each platform. All of these are stored and sent as *blobs*, named by their digest. A layer's
//! *diff id* is the digest of its uncompressed tar.
//!
//! Images are untrusted input. The store verifies each blob against its digest and each layer against its diff id, and
//! unpacking never leaves the layer's directory. The last step of a load renames the image's record into place, which
//! makes the image visible. A crash leaves only temporary directories and unreferenced layers, which the next
//! [`ImageStore::open`] removes.
#![forbid(unsafe_code)]

pub mod access;
mod archive;
mod certs;
pub mod cluster;
mod error;
pub mod gc;
mod implied;
mod integrity;
mod keyring;
mod layers;
mod layout;
#[cfg(test)]
mod platform_tests;
mod progress;
pub mod pull;
mod recent_set;
mod record;
mod reference;
mod registries;
mod registry;
mod save;
pub mod secrets;
mod store;
mod suspects;
mod tarball;
mod tree;
mod unpack;
mod user;
mod view;
mod zstd;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod hostile_tests;
#[cfg(test)]
mod mounted_tests;
#[cfg(test)]
mod save_tests;
#[cfg(test)]
mod tests;

pub use error::ImageError;
pub use keyring::Keyring;
pub use recent_set::RecentSet;
pub use record::{Digest, ImageConfig, ImageRecord};
pub use reference::Reference;
pub use store::{ImageStore, LayerHealth, Limits, LoadKind, LoadOptions, ReusedLayers, StoreOptions};
pub use suspects::{SuspectLayers, Suspicion};
pub use user::{ResolvedUser, resolve as resolve_user};
