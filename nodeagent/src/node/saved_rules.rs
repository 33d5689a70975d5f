//! Scrubs the files with the node's Services and NetworkPolicies. They change too often to have a second copy, and
//! are written again from memory.

use std::path::Path;

use minipod_fs::{FileError, file_error};
use minipod_scrub::{Pass, is_damage};

/// Reads a file from the disk without the rate limit, because the caller holds its writer's lock. A missing or
/// unreadable file is read as empty.
pub(super) fn read_for_scrub(path: &Path, pass: &Pass) -> Result<Vec<u8>, FileError> {
    let content = match Pass::unlimited().read(path) {
        Err(error) if is_damage(&error) => Vec::new(),
        result => result.map_err(file_error("read", path))?,
    };

    pass.count(content.len() as u64);
    Ok(content)
}

/// Records that a damaged file was written again, or could not be.
pub(super) fn report_rewrite(path: &Path, is_written: bool, pass: &Pass) {
    let damage = "differs from what the agent has written";
    if is_written {
        pass.repaired(path, damage, "memory");
    } else {
        pass.unrepaired(path, damage, "make its directory writable, and run `minictl scrub`");
    }
}
