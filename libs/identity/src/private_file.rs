//! Writes files that contain keys or logins.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

/// Creates or replaces a file that only its owner can read. The function writes and flushes the temporary file `draft`,
/// and renames it to `path`. So no reader sees half of the content.
///
/// # Errors
/// When the temporary file cannot be written or renamed. An existing file then stays as it is.
pub fn replace(path: &Path, draft: &Path, content: &[u8]) -> io::Result<()> {
    // An interrupted run may have left the temporary file, and `create_new` would fail on it.
    let _ = fs::remove_file(draft);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(draft)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(draft, path)
}
