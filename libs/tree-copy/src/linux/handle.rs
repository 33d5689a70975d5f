//! Access to files without following links.
//!
//! A handle is an `O_PATH` descriptor. Opening one has no effect on a pipe or a device, and it refers to the same inode
//! whatever happens to the name. Calls that refuse such a descriptor go through `/proc/self/fd`, which resolves to the
//! inode itself, even for a symbolic link.

use crate::error::{Context, Error, invalid};
use rustix::fs::{self, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub(crate) fn open_root(root: &Path) -> Result<OwnedFd, Error> {
    fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .at("open the directory", root.as_os_str().as_bytes())
}

/// Opens a handle to a directory entry. Returns `None` if it does not exist.
pub(crate) fn open_child(directory: impl AsFd, name: &[u8]) -> io::Result<Option<OwnedFd>> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match fs::openat2(directory, name, flags, Mode::empty(), ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS) {
        Ok(handle) => Ok(Some(handle)),
        Err(Errno::NOENT) => Ok(None),
        Err(Errno::XDEV) => Err(other_file_system()),
        Err(errno) => Err(errno.into()),
    }
}

pub(crate) fn other_file_system() -> io::Error {
    invalid("it is a mount point or a subvolume; the whole tree must be on one file system")
}

pub(crate) fn proc_path(handle: impl AsFd) -> String {
    format!("/proc/self/fd/{}", handle.as_fd().as_raw_fd())
}

/// Opens the inode of a handle. The caller has checked that it is a regular file or a directory.
pub(crate) fn reopen(handle: impl AsFd, access: OFlags) -> io::Result<File> {
    let path = proc_path(&handle);
    let opened = match fs::open(&path, access | OFlags::CLOEXEC | OFlags::NOATIME, Mode::empty()) {
        // Only the owner and root may use O_NOATIME.
        Err(Errno::PERM) => fs::open(&path, access | OFlags::CLOEXEC, Mode::empty()),
        other => other,
    };
    Ok(opened?.into())
}

/// The names in a directory, sorted.
pub(crate) fn names(directory: impl AsFd) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in fs::Dir::new(reopen(directory, OFlags::RDONLY | OFlags::DIRECTORY)?)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(name.to_vec());
        }
    }

    names.sort_unstable();
    // A name that is removed and recreated meanwhile can appear twice.
    names.dedup();
    Ok(names)
}

pub(crate) fn sync_file_system(directory: impl AsFd) -> Result<(), Error> {
    let opened = reopen(directory, OFlags::RDONLY | OFlags::DIRECTORY).during("open the root of the tree")?;
    fs::syncfs(opened).during("sync the file system")
}

pub(crate) fn file_type(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

/// The size of a regular file, excluding holes.
pub(crate) fn data_bytes(stat: &Stat) -> u64 {
    match file_type(stat) {
        FileType::RegularFile => (stat.st_size as u64).min((stat.st_blocks as u64).saturating_mul(512)),
        _ => 0,
    }
}

// The types of these fields differ between architectures.
#[allow(clippy::useless_conversion)]
pub(crate) fn link_count(stat: &Stat) -> u64 {
    u64::from(stat.st_nlink)
}
