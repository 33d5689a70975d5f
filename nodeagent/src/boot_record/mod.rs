//! The *boot record*: what the node keeps on its disk to start its pods after a reboot without an API server. See
//! `docs/design/boot-record.md`.
//!
//! | file | responsibility |
//! |---|---|
//! | `decide.rs` | which pods may start without the cluster |
//! | `save.rs` | brings the record up to date |
//! | `load.rs` | reads it after a reboot |
//! | `files.rs`, `seal.rs` | its files, and the encryption of Secrets |

mod decide;
mod files;
mod load;
mod save;
mod seal;
#[cfg(test)]
mod tests;

use minipod_proto::v1::Pod;

pub use self::load::{LoadedRecord, WaitingPod};
pub use self::save::RecordInputs;
use crate::manifest::Uid;
use crate::paths::Paths;

/// The names of the files, apart from those of [sources](crate::api::sources).
const POD_PREFIX: &str = "pod_";
const ROUTES: &str = "routes";
const GATEWAY: &str = "gateway";

/// The node's boot record. All its calls block.
pub struct BootRecord {
    paths: Paths,
    files: files::RecordFiles,
    /// The state of each file outside of the record when it was last copied or synced.
    seen: std::collections::BTreeMap<std::path::PathBuf, save::FileState>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RecordedPod {
    /// Only its names, if it has a `wait_reason`.
    #[prost(message, optional, tag = "1")]
    pod: Option<Pod>,
    /// The files of its ConfigMaps, Secrets and PVCs. It needs the optional ones too, or it would run without them.
    #[prost(string, repeated, tag = "2")]
    sources: Vec<String>,
    /// Why it must wait for an API server; empty if it need not.
    #[prost(string, tag = "3")]
    wait_reason: String,
}

impl BootRecord {
    /// Reads nothing yet.
    #[must_use]
    pub fn new(paths: &Paths) -> BootRecord {
        let files = files::RecordFiles::new(paths.boot_record(), seal::SystemdCreds::installed());
        BootRecord { paths: paths.clone(), files, seen: Default::default() }
    }
}

fn pod_file(uid: &Uid) -> String {
    format!("{POD_PREFIX}{uid}")
}

/// The gateway's table has private keys and password hashes.
fn is_secret(file: &str) -> bool {
    file == GATEWAY || file.starts_with(crate::api::sources::SECRET_PREFIX)
}
