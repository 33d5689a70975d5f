//! Places for the files of repositories.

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

/// The advice in the error of a full place.
const FREE_SPACE_HINT: &str = "delete backups, and run minictl backup prune";

/// The files of one repository, or of a destination, which is a tree of repositories.
///
/// Names are relative, such as `config` or `data/ab/ab…`.
pub trait Storage: Send + Sync + 'static {
    /// The name without directories and the size of each file below `dir`, at any depth. A missing directory is empty.
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>>;
    /// The names of the directories directly in `dir`. The agent of an earlier release answers `Unsupported`.
    fn directories(&self, _dir: &str) -> io::Result<Vec<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Reads a file or a part of it. A range ends at the file's end at the latest. A missing file is `NotFound`.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes>;
    /// Writes a file atomically and durably. A place without room for it gives `StorageFull`.
    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()>;
    /// Writes a pack with which a prune frees larger ones. It may take the reserve of a full disk.
    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.write(name, content)
    }
    /// Removes a file. A missing file is no error.
    fn remove(&self, name: &str) -> io::Result<()>;
}

fn total_bytes(content: &[Bytes]) -> u64 {
    content.iter().map(|part| part.len() as u64).sum()
}

/// A storage that several threads use.
pub type SharedStorage = Arc<dyn Storage>;
