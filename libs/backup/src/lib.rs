//! Backups of volumes and of objects, in the repository format of restic. All calls block.
//!
//! A [`Storage`] holds the files of a [`Repository`]. A backup is one snapshot for each claim, and a last snapshot with
//! the [`Manifest`]. Without that last snapshot a backup is not complete.
//!
//! A node saves a volume in three steps, so that the pod is frozen only for the second one:
//! [`Repository::save_tree`], [`Draft::capture`] and [`Repository::save_instant`].

mod archive;
mod backend;
mod blobs;
mod catalog;
mod damage;
mod error;
mod finish;
mod keys;
mod manifest;
mod node;
mod prune;
mod repository;
mod restore;
mod save;
mod spool;
mod storage;
mod tags;

pub use archive::Saved;
pub use error::Error;
pub use keys::{namespace_password, new_password};
pub use manifest::{ClaimCopy, Manifest};
pub use repository::{CLUSTER_REPOSITORY, Repository, namespace_repository};
pub use save::{Draft, Instant, Tree};
pub use storage::{
    Shared, Storage,
    directory::directory,
    s3::{S3, s3},
    views::{append_only, below, read_only},
    wire::{remote, serve, serve_destination},
};
