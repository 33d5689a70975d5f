//! Tools for operators: they check and restore data directories, query running members, and create certificates.
//!
//! `verify`, `dump` and `saved` work on files. [`verify`](verify()) and [`restore`] refuse a directory that a running
//! store uses. [`remote`] is a client for a running member, and `download` saves that member's snapshot.

pub mod certs;
mod download;
mod dump;
mod error;
pub mod remote;
mod saved;
mod verify;

pub use dump::dump;
pub use error::{ReplayedState, ToolError};
pub use saved::{SavedReport, restore, verify_saved};
pub use verify::{Report, verify};
