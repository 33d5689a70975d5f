//! Writes files that only their owner may read.

use std::path::Path;

use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_fs::{FileError, file_error};

/// An existing file is replaced only when the new one is complete.
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), FileError> {
    replace(path, &path.with_added_extension("part"), content, ReadableBy::Owner, Fsync::Content)
        .map_err(file_error("write", path))
}
