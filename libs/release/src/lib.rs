//! The metadata of a minipod release, and its signature. docs/design/upgrades.md describes the files.
//!
//! | module | purpose |
//! |---|---|
//! | `version` | parses and orders versions |
//! | `checksums` | parses `SHA256SUMS`, and the file that identifies an unpacked release |
//! | `signature` | verifies `SHA256SUMS.sig` |
//! | `key_set` | the keys that a cluster or a machine trusts |
//! | `levels` | the cluster levels at which a release works |
#![forbid(unsafe_code)]

mod checksums;
mod key_set;
pub mod levels;
mod signature;
mod version;

pub use checksums::{Checksums, FormatError, ReleaseInfo, sha256};
pub use key_set::{KEYS_CONFIG_MAP, KEYS_NAMESPACE, KeySet};
pub use signature::{KeyError, PublicKey};
pub use version::{Version, VersionError};

/// The file that lists a release's version, levels and checksums.
pub const CHECKSUMS_FILE: &str = "SHA256SUMS";
/// The Ed25519 signature of [`CHECKSUMS_FILE`].
pub const SIGNATURE_FILE: &str = "SHA256SUMS.sig";
/// The directory with the public keys whose releases a machine accepts.
pub const KEYS_DIR: &str = "/etc/minipod/release-keys";

/// The space that must stay free beside the releases, because the datastore may be on the same disk.
pub const RESERVE_BYTES: u64 = 100_000_000;

/// The free space that a machine needs for an archive of this size and its files, with the reserve.
#[must_use]
pub fn space_to_unpack(archive_bytes: u64) -> u64 {
    archive_bytes.saturating_mul(5).saturating_add(RESERVE_BYTES)
}
