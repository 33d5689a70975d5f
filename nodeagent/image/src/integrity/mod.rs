//! Detects and undoes changes to the directory of one unpacked layer.
//!
//! | file | purpose |
//! |---|---|
//! | `fingerprint.rs` | condenses each file and directory into a number |
//! | `checksums.rs` | the stored list of these numbers |
//! | `restore.rs` | makes a damaged layer equal to a fresh copy, in place |

mod checksums;
mod fingerprint;
mod restore;

pub(crate) use checksums::{CHECKSUMS_FILE, Checksums};
pub(crate) use fingerprint::{ContentChecksums, copy_with_checksum};
pub(crate) use restore::restore;
