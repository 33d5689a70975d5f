//! Admin commands for the datastore: verify and restore data directories, query running members, and generate
//! certificates.
//!
//! `verify`, `dump`, `salvage` and `snapshot_file` work offline. [`restore`] rejects a directory that is
//! in use. [`remote`] is a client for a running member, and `download` saves that member's snapshot.

pub mod certs;
mod disk_recovery;
mod download;
mod dump;
mod error;
pub mod remote;
mod salvage;
mod snapshot_file;
mod verify;

pub use disk_recovery::wait_until_usable;
pub use dump::dump;
pub use error::{AdminError, ReplayedState};
pub use salvage::{salvage, salvage_dir};
pub use snapshot_file::{RESTORED_KEY, SnapshotReport, restore, verify_snapshot};
pub use verify::{DataDirReport, verify};
