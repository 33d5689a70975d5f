//! Opens paths for `minictl cp` without escaping a container's root or the copied directory. `linux` and `posix` are
//! two ways to do so, and the tests run both.

#[cfg(target_os = "linux")]
mod linux;
mod posix;

use std::fmt::Debug;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use nix::fcntl::OFlag;
use nix::sys::stat::{FileStat, SFlag};

#[cfg(target_os = "linux")]
pub(crate) use linux::is_pseudo;

/// The root from which a user's path is resolved.
#[derive(Debug)]
pub enum PathRoot {
    /// This process's root. Symbolic links are followed as usual.
    Process,
    /// The same, with only POSIX calls. Outside of Linux, `Process` works this way.
    PosixProcess,
    /// A container's root. Symbolic links and `..` cannot escape it.
    #[cfg(target_os = "linux")]
    Container(OwnedFd),
}

impl PathRoot {
    pub(crate) fn lookup(&self) -> io::Result<Box<dyn Lookup>> {
        Ok(match self {
            #[cfg(target_os = "linux")]
            Self::Process => Box::new(linux::LinuxLookup { container_root: None }),
            #[cfg(target_os = "linux")]
            Self::Container(root) => Box::new(linux::LinuxLookup { container_root: Some(root.try_clone()?) }),
            _ => Box::new(posix::PosixLookup),
        })
    }
}

/// What a user's path leads to.
pub(crate) struct Found {
    pub(crate) stat: FileStat,
    /// A directory always has one. It may be unusable for reading.
    pub(crate) handle: Option<OwnedFd>,
}

impl Found {
    pub(crate) fn into_directory(self) -> Option<OwnedFd> {
        if kind(&self.stat) == SFlag::S_IFDIR { self.handle } else { None }
    }
}

/// A way to open paths.
pub(crate) trait Lookup: Debug + Send + Sync {
    /// Resolves a user's path, without side effects on a device or a pipe.
    fn find(&self, path: &[u8]) -> io::Result<Found>;

    /// Opens the regular file or directory that [`Lookup::find`] has found at `path`, and no other.
    fn open_for_reading(&self, path: &[u8], found: &Found) -> io::Result<OwnedFd>;

    /// Opens a relative path below a directory. It follows no symbolic link, neither in the directories of the path nor
    /// in its last component.
    fn open_below(&self, dir: BorrowedFd<'_>, path: &[u8], flags: OFlag) -> io::Result<OwnedFd>;

    /// Like [`Lookup::open_below`], for a directory in which to create files.
    fn find_directory_below(&self, dir: BorrowedFd<'_>, path: &[u8]) -> io::Result<OwnedFd>;
}

pub(crate) fn kind(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT
}

/// Whether a file is on the pseudo file system of `/dev`.
#[cfg(target_os = "macos")]
pub(crate) fn is_pseudo(file: impl std::os::fd::AsFd) -> io::Result<bool> {
    Ok(nix::sys::statfs::fstatfs(file)?.filesystem_type_name() == "devfs")
}
