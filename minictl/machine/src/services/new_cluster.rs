//! A marker file recording that `minictl init` has created a cluster but not yet enabled network encryption. Without
//! it, a rerun after a failure could not tell that cluster from an existing one, which must stay unchanged.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use minictl_core::error::CliError;
use minipod_fs::replace::ReadableBy;

use super::options::DIR;

fn path() -> PathBuf {
    Path::new(DIR).join("new-cluster")
}

/// Call this before the API server initializes its datastore.
pub fn mark_encryption_pending() -> Result<(), CliError> {
    fs::create_dir_all(DIR).map_err(CliError::file("make directory", DIR))?;
    Ok(minictl_core::files::write(&path(), b"`minictl init` has not finished.\n", ReadableBy::Umask)?)
}

/// Whether network encryption is still pending for this machine's cluster.
pub fn is_encryption_pending() -> bool {
    path().exists()
}

/// Call this once encryption has been decided either way, and when the machine gets another cluster's datastore.
pub fn clear_encryption_pending() -> Result<(), CliError> {
    match fs::remove_file(path()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(CliError::file("remove", path())),
    }
}
