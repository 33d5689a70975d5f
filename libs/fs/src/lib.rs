//! File system utilities that several minipod binaries share.
//!
//! | module | what it does |
//! |---|---|
//! | [`replace`] | replaces a file atomically |
//! | [`reserve`] | sets disk space aside for a future file |
//! | [`checksum`] | detects damage in stored protobuf messages |
//! | [`lookup`], [`remove`] | open paths and remove trees in directories that a container can change (Linux only) |
//! | [`mountinfo`] | parses the kernel's list of mounts |
//! | [`line_count`] | keeps the line counts of rotated logs |
//!
//! The pod supervisor (shim) links this crate, so it must stay small: it has no async runtime, and does not log.
#![forbid(unsafe_code)]

pub mod checksum;
mod error;
pub mod line_count;
#[cfg(target_os = "linux")]
pub mod lookup;
pub mod mountinfo;
#[cfg(target_os = "linux")]
pub mod remove;
pub mod replace;
pub mod reserve;
mod unwritable;

pub use error::{FileError, file_error, ignore_absence};
pub use unwritable::{CORRUPT_METADATA, ignore_disk_failure, is_disk_failure};
