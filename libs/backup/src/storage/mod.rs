//! Places for the files of repositories.

pub(crate) mod directory;
pub(crate) mod names;
pub(crate) mod s3;
pub(crate) mod views;
pub(crate) mod wire;

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;

/// The files of one repository, or of a destination, which is a tree of repositories.
///
/// Names are relative, such as `config` or `data/ab/ab…`.
pub trait Storage: Send + Sync + 'static {
    /// The name without directories and the size of each file below `dir`, at any depth. A missing directory is empty.
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>>;
    /// Reads a file or a part of it. A range ends at the file's end at the latest. A missing file is `NotFound`.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes>;
    /// Writes a file atomically and durably.
    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()>;
    /// Removes a file. A missing file is no error.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// A storage that several threads use.
pub type Shared = Arc<dyn Storage>;
