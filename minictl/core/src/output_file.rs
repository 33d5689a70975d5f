//! Validates output paths, so that commands do not replace devices or pipes.

use std::path::Path;

use crate::error::CliError;

/// Whether `path` exists and must not be replaced by a rename, such as a device, a pipe or the link `/dev/stdout`.
pub(crate) fn is_special(path: &Path) -> bool {
    let is_device_link = path.starts_with("/dev") && path.is_symlink();

    is_device_link || path.metadata().is_ok_and(|metadata| !metadata.is_file())
}

/// For commands that read their output file again, or write a second file beside it.
pub fn refuse_special(path: &Path) -> Result<(), CliError> {
    if is_special(path) {
        return Err(CliError::failed(
            format!("{} is not a regular file", path.display()),
            "name a new or regular file",
        ));
    }

    Ok(())
}
