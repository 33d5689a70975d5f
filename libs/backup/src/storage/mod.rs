//! The `Storage` trait for backup repositories, its backends (directory, S3, remote) and its wrappers.

pub(crate) mod directory;
pub(crate) mod limit;
pub(crate) mod names;
pub(crate) mod rate_limit;
mod reserve;
pub(crate) mod s3;
pub(crate) mod views;
pub(crate) mod wire;

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;

/// The hint in the error message when the storage is full.
const FREE_SPACE_HINT: &str = "delete backups, and run minictl backup prune";

/// The files of one restic repository, or of a backup destination, which is a tree of repositories.
///
/// Names are relative, such as `config` or `data/ab/ab…`.
pub trait Storage: Send + Sync + 'static {
    /// The base name and size of each file below `dir`, recursively. A missing directory counts as empty.
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>>;
    /// The names of the directories directly in `dir`. Only the storage of a whole destination needs it.
    fn directories(&self, _dir: &str) -> io::Result<Vec<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Reads a file or a part of it. The range is clamped to the file size. A missing file is `NotFound`.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes>;
    /// Writes a file atomically and durably. Fails with `StorageFull` if there is not enough space.
    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()>;
    /// Like `write`, but may use the reserved space of a full disk. A prune uses it for pack files that replace larger
    /// ones.
    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.write(name, content)
    }
    /// Removes a file. A missing file is not an error.
    fn remove(&self, name: &str) -> io::Result<()>;
}

fn total_bytes(content: &[Bytes]) -> u64 {
    content.iter().map(|part| part.len() as u64).sum()
}

/// A storage shared between threads.
pub type SharedStorage = Arc<dyn Storage>;
