//! Why a machine refuses a release or a switch.

use std::path::PathBuf;

use minipod_fs::FileError;
use minipod_release::{FormatError, KeyError, Version, VersionError};

/// A request about a machine's releases has failed.
#[derive(Debug, thiserror::Error)]
pub enum InstallationError {
    /// A file operation has failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The request has an invalid version.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// A release's metadata is malformed.
    #[error("read the release's metadata")]
    Format(#[from] FormatError),
    /// The request is malformed.
    #[error("{0}")]
    Request(String),
    /// The machine's daemons do not run from `/opt/minipod`.
    #[error("{0}")]
    Unmanaged(String),
    /// The machine has no key.
    #[error("the machine trusts no release, because {} has no key: run `minictl upgrade key add FILE`", .0.display())]
    NoKeys(PathBuf),
    /// A key file is invalid, and no other key verifies the signature.
    #[error("read {}", .0.display())]
    Key(PathBuf, #[source] KeyError),
    /// No key verifies the signature.
    #[error(
        "no key in {} verifies the release's signature: get the release again, or add its publisher's key with \
         `minictl upgrade key add FILE`",
        .0.display()
    )]
    Signature(PathBuf),
    /// The release lacks the machine's architecture.
    #[error("the release has no {0}")]
    NoArchive(String),
    /// The archive is not the one that was signed.
    #[error("{0} does not match the signed checksums")]
    Checksum(String),
    /// The disk is too full.
    #[error("{} has {free_mb} MB free, and the upgrade needs {needed_mb} MB", dir.display())]
    NoSpace {
        /// The directory of the releases.
        dir: PathBuf,
        /// The free space there.
        free_mb: u64,
        /// The space that is needed, with a reserve.
        needed_mb: u64,
    },
    /// The release's preflight check has failed, with this output.
    #[error("the release refuses the machine: {0:.2000}")]
    Preflight(String),
    /// The release of a switch is missing.
    #[error("release {0} is not on the machine")]
    NotUnpacked(Version),
    /// Another process changes the releases.
    #[error("another upgrade is in progress on the machine")]
    Busy,
    /// The unit of a switch has not started.
    #[error("start the unit minipod-switch: {0}")]
    Launch(String),
}
