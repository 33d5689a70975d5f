//! The images of a node: the image store, the registry client, and the unpacking of layers.
//!
//! # Entry points
//!
//! - [`ImageStore`] keeps images. It loads them from archives, saves them to archives, and gives a container the
//!   directories of its image's layers.
//! - [`pull::Puller`] pulls images from registries into a store.
//! - [`cluster::ClusterImageStore`] has the table of the images that belong to the cluster. It keeps their blobs, and
//!   fetches them into a store.
//! - [`secrets`] reads the credentials in a pod's imagePullSecrets.
//! - [`gc`] chooses the images that the agent can remove.
//!
//! # Tasks
//!
//! This crate starts no task that lives as long as the process. It has four kinds of short tasks:
//!
//! - A blocking task of tokio loads an archive.
//! - After a failed pull, a task keeps the fetched data for ten minutes, for the next attempt, and then deletes it.
//! - After an archive is described for the cluster, a task keeps its unpacked layers for a minute.
//! - After a failed pull, a thread removes the layers that belong to no image.
//!
//! # Files
//!
//! The store keeps one JSON record per image in `<data-dir>/images`. It keeps each layer once, unpacked, in
//! `<data-dir>/layers/<diff id>/fs`, ready to be a lower directory of an overlayfs mount. A node of a cluster with
//! loaded images also has their table in `<data-dir>/images/cluster-table`. A *keeper* of such an image has its blobs
//! in `<data-dir>/images/blobs`, because a tar that is made from an unpacked layer has another digest.
//!
//! Terms of the OCI image specification: a *manifest* lists an image's *config* and its *layers*; an *index* lists
//! manifests, one for each platform. All of these are stored and sent as *blobs*, named by their digest. A layer's
//! *diff id* is the digest of its uncompressed tar.
//!
//! Images come from outside, so nothing in them is trusted. The store compares each blob with its digest and each layer
//! with its diff id, and unpacking never leaves the layer's directory. The last step of a load renames the image's
//! record into place, which makes the image visible. A crash leaves only temporary directories and layers without an
//! image, which the next [`ImageStore::open`] removes.
#![forbid(unsafe_code)]

pub mod access;
mod archive;
mod certs;
pub mod cluster;
mod error;
pub mod gc;
mod implied;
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
mod tarball;
mod tree;
mod unpack;
mod user;
mod view;
mod zstd;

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
pub use store::{ImageStore, Limits, LoadKind, LoadOptions, ReusedLayers, StoreOptions};
pub use user::ResolvedUser;
