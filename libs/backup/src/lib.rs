//! Backups of volumes and of objects, in the repository format of restic. All calls block.
//!
//! A [`Storage`] holds the files of a [`Repository`]. A backup is one snapshot for each claim, and a last snapshot with
//! the [`Manifest`]. Without that last snapshot a backup is not complete.
//!
//! A node saves a volume in three steps, so that the pod is frozen only for the second one:
//! [`Repository::save_tree`], [`PreCopy::capture`] and [`Repository::save_instant`].
//!
//! `format` has restic's format, `save` writes it, and `care` verifies, deletes and prunes.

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
mod node_access;
mod reader;
mod repository;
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
pub use save::{
    SavedVolume, SourceVolume,
    capture::{PreCopy, VolumeCapture},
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

/// The wall clock, in the type of the times in restic's files.
fn now() -> jiff::Timestamp {
    minipod_clock::now().try_into().unwrap_or_default()
}
