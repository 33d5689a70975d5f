//! The facts that a translation needs from the user's machine.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

/// The reference that pods get for an image's name, such as `minipod.local/shop-web@sha256:ID`. An image without an
/// entry keeps its name.
pub type PinnedImages = BTreeMap<String, String>;

/// The files of the user's machine. All paths are absolute.
pub trait LocalFiles {
    /// Describes a path, and follows symbolic links.
    ///
    /// # Errors
    /// `NotFound` if the path does not exist.
    fn describe(&self, path: &Path) -> io::Result<LocalEntry>;

    /// The paths of a directory's entries, in any order.
    ///
    /// # Errors
    /// Those of the file system.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;

    /// Reads a file. The translation asks only for files of at most 1 MiB.
    ///
    /// # Errors
    /// Those of the file system.
    fn read(&self, file: &Path) -> io::Result<Vec<u8>>;
}

/// The sort of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalEntry {
    /// A regular file.
    File {
        /// Its size.
        size_bytes: u64,
        /// Its permissions, such as `0o644`.
        mode: u32,
    },
    /// A directory.
    Directory,
    /// A socket, a pipe or a device.
    Special,
}
