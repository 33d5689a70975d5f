//! Closes the directories of root's local clusters, which `minictl up` of version 0.1.3 has left open to all users.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;

/// Each has a subdirectory for each local cluster, as in `minictl/core/src/local_clusters.rs`.
const BASE_DIRS: [&str; 2] = ["/run/mp", "/var/lib/minipod-local"];

/// Lets only root enter the directories of its local clusters, whether these run or only keep their data.
///
/// # Errors
/// When a mode cannot be changed.
pub fn close_local_clusters() -> io::Result<()> {
    let entries = BASE_DIRS.into_iter().flat_map(fs::read_dir).flatten().flatten();
    for dir in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        match fs::set_permissions(dir.path(), Permissions::from_mode(0o700)) {
            // The cluster is being removed.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            outcome => outcome?,
        }
    }
    Ok(())
}
