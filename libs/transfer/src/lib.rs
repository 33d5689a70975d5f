//! Copies files and directory trees for `minictl cp`. One side packs them into a stream of frames, the other side
//! unpacks it.
//!
//! ```text
//! pack:    files ──▶ frames: entry, data …, entry, data …, complete
//! unpack:  frames ── checked ──▶ files below one directory
//! ```
//!
//! Neither side trusts the other side or the files. A container may replace a directory with a symbolic link during the
//! copy, and its stream may claim any path. So the kernel resolves every path below one open directory (openat2(2) with
//! `RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS`, or on macOS one name at a time), and no call follows a symbolic link in the
//! last component of a path.
//!
//! The receiver creates only regular files, directories, symbolic links and hard links. The sender skips files of
//! other types and unreadable files, and reports each skipped file.
//!
//! `pack` is the sender and `unpack` the receiver. `path` validates paths, and `lookup` opens them safely.

#![forbid(unsafe_code)]

mod lookup;
mod pack;
mod path;
mod unpack;

pub use lookup::PathRoot;
pub use pack::pack;
pub use path::{copy_name, symlink_escapes};
pub use unpack::{UnpackPolicy, Unpacker};

use std::io;

/// Maximum number of content bytes in one frame.
pub const MAX_DATA_BYTES: usize = 64 << 10;
/// Maximum number of directories in one tree. The receiver remembers their times and permissions until the end of the
/// copy.
pub const MAX_DIRECTORIES: usize = 1_000_000;

/// Why a transfer failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A system call failed.
    #[error("{operation} {path}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The user-visible path.
        path: String,
        /// The OS error.
        #[source]
        source: io::Error,
    },
    /// The source is neither a file nor a directory.
    #[error("{path} is neither a file nor a directory")]
    UnsupportedFileType {
        /// The user-visible path.
        path: String,
    },
    /// An existing file blocks the copy.
    #[error("{path}: {why}")]
    Blocked {
        /// The path of the existing file.
        path: String,
        /// The reason, such as "it is no directory".
        why: &'static str,
    },
    /// The stream is malformed, or has an entry whose path is outside of the copied tree.
    #[error("refused entry {path:?}: {why}")]
    Refused {
        /// The path as received from the sender.
        path: String,
        /// The reason.
        why: &'static str,
    },
    /// The source or the destination is on a pseudo file system, such as proc.
    #[error("{path} lies on a file system of the kernel's, whose files are not copied: use exec")]
    PseudoFileSystem {
        /// The user-visible path.
        path: String,
    },
    /// The tree has more directories than [`MAX_DIRECTORIES`].
    #[error("the tree has more than {MAX_DIRECTORIES} directories")]
    TooManyDirectories,
    /// The receiver has disconnected.
    #[error("the other side has gone")]
    Disconnected,
}

impl TransferError {
    fn io(operation: &'static str, path: impl Into<Vec<u8>>, source: impl Into<io::Error>) -> Self {
        let path = String::from_utf8_lossy(&path.into()).into_owned();
        Self::Io { operation, path, source: source.into() }
    }
}
