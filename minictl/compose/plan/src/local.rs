//! What the Compose translation needs from the user's machine: local files and pinned images.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

/// Maps image names to the digest references that pods use, such as `minipod.local/shop-web@sha256:ID`. Unlisted images
/// keep their names.
pub type PinnedImages = BTreeMap<String, String>;

/// The files of the user's machine. All paths are absolute.
pub trait LocalFiles {
    /// Describes a path, and follows symbolic links.
    ///
    /// # Errors
    /// `NotFound` if the path does not exist.
    fn describe(&self, path: &Path) -> io::Result<LocalEntry>;

    /// Lists a directory's entries, in any order.
    ///
    /// # Errors
    /// Any file system error.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;

    /// Reads a file. The translation reads only files of at most 1 MiB.
    ///
    /// # Errors
    /// Any file system error.
    fn read(&self, file: &Path) -> io::Result<Vec<u8>>;
}

/// The type of a local file.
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
