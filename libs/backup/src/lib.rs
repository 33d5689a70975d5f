//! Backs up volumes and API objects in restic's repository format. All calls block.
//!
//! A [`Storage`] holds the files of a [`Repository`]. A backup consists of one snapshot per PVC
//! and a final snapshot with the [`Manifest`]. Without the final snapshot, the backup is incomplete.
//!
//! A node saves a volume in three steps, and the pod is frozen only during the second: [`Repository::save_pre_copy`],
//! [`PreCopy::capture`] and [`Repository::save_capture`].
//!
//! | module | purpose |
//! |---|---|
//! | `repository`, `keys` | open, create and unlock a repository |
//! | `save`, `finish`, `image_blobs` | write a backup |
//! | `catalog`, `manifest`, `restore` | list and restore backups |
//! | `maintenance` | verify, repair, delete and prune |
//! | `migrate` | reads the manifests and indexes of every earlier format |
//! | `format` | restic's file formats and terms (blob, pack, index, snapshot) |
//! | `files`, `index`, `reader` | read and write encrypted files, and locate blobs in them |
//! | `storage`, `node_access` | directory, S3 and remote backends, and wrappers that restrict them |
//! | `previous_release` | what a rolling upgrade needs |
//!
//! Only Linux can save and restore volumes. On other systems the crate serves `minictl backup fetch`.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only volumes need some parts of the format"))]

mod catalog;
mod error;
mod files;
mod finish;
mod format;
mod image_blobs;
mod index;
mod keys;
mod maintenance;
mod manifest;
mod migrate;
mod node_access;
mod previous_release;
mod reader;
mod repository;
#[cfg(target_os = "linux")]
mod restore;
mod save;
mod storage;
mod task;

pub use error::Error;
pub use image_blobs::{FoundBlobs, OpenBlob, SavedBlobs};
pub use keys::{namespace_password, new_password};
pub use maintenance::{prune::PruneReport, repair::VerifyReport};
pub use manifest::{ClaimCopy, MISSING_IMAGE, Manifest};
pub use repository::{CLUSTER_REPOSITORY, Repository, namespace_repository};
#[cfg(target_os = "linux")]
pub use save::volume::{
    SavedVolume, SourceVolume,
    capture::{PreCopy, VolumeCapture},
    selection::{open_without_links, path_of_handle},
};
pub use storage::{
    SharedStorage, Storage,
    directory::directory,
    limit::{limited, used_bytes},
    rate_limit::{RateLimiter, rate_limited},
    s3::{S3Config, s3},
    views::{append_only, read_only, subdirectory},
    wire::{remote, serve, serve_destination},
};

/// The current time, as the timestamp type used in restic's files.
fn now() -> jiff::Timestamp {
    minipod_clock::now().try_into().unwrap_or_default()
}
