//! Writes files so that they survive a power loss once a command has reported success.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use minipod_fs::replace::{Fsync, ReadableBy, replace, sync_parent};
use minipod_fs::{FileError, file_error};

/// Like [`write()`], for a file that only its owner may read.
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), FileError> {
    write(path, content, ReadableBy::Owner)
}

/// An existing file is replaced only when the new one is complete.
pub fn write(path: &Path, content: &[u8], readers: ReadableBy) -> Result<(), FileError> {
    replace(path, &path.with_added_extension("part"), content, readers, Fsync::Content)
        .map_err(file_error("write", path))?;
    sync_name(path)
}

/// Flushes the directory entry of a new or renamed file.
pub fn sync_name(path: &Path) -> Result<(), FileError> {
    ignore_unsupported(sync_parent(path)).map_err(file_error("flush the directory of", path))
}

/// Flushes a file, or a directory with everything in it.
pub(crate) fn sync_tree(path: &Path) -> Result<(), FileError> {
    let synced = if path.is_dir() {
        sync_file_system(path)
    } else if path.is_file() {
        File::open(path).and_then(|file| file.sync_all())
    } else {
        Ok(())
    };

    ignore_unsupported(synced).map_err(file_error("flush", path))?;
    sync_name(path)
}

#[cfg(target_os = "linux")]
fn sync_file_system(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(path)?)?)
}

/// Only Linux can flush a single file system. sync(2) may leave data in the disk's cache, which `sync_all` flushes.
#[cfg(not(target_os = "linux"))]
fn sync_file_system(path: &Path) -> io::Result<()> {
    rustix::fs::sync();
    File::open(path)?.sync_all()
}

/// Some file systems cannot flush a directory, and a user may be allowed to write where they cannot read.
fn ignore_unsupported(result: io::Result<()>) -> io::Result<()> {
    let kinds = [ErrorKind::InvalidInput, ErrorKind::Unsupported, ErrorKind::PermissionDenied];
    result.or_else(|error| if kinds.contains(&error.kind()) { Ok(()) } else { Err(error) })
}
