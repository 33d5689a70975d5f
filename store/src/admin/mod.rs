//! Tools for operators: they check and restore data directories, query running members, and create certificates.
//!
//! `verify`, `dump` and `saved` work on files. [`verify`](verify()) and [`restore`] refuse a directory that a running
//! store uses. [`remote`] is a client for a running member, and `download` saves that member's snapshot.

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
