//! Admin commands for the datastore: verify and restore data directories, query running members, and generate
//! certificates.
//!
//! `verify`, `dump` and `snapshot_file` work offline. [`verify`](verify()) and [`restore`] reject a directory that is
//! in use. [`remote`] is a client for a running member, and `download` saves that member's snapshot.

pub mod certs;
mod download;
mod dump;
mod error;
pub mod remote;
mod snapshot_file;
mod verify;

pub use dump::dump;
pub use error::{AdminError, ReplayedState};
pub use snapshot_file::{SnapshotReport, restore, verify_snapshot};
pub use verify::{DataDirReport, verify};
