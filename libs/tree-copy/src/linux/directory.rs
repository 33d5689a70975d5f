//! Opens a directory without following a symbolic link, and keeps referring to it whatever happens to its name.

use super::handle::{self, file_type};
use super::target::existing;
use crate::error::{Context, Error, invalid};
use rustix::fs::{self, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// An open directory.
#[derive(Debug)]
pub struct OpenDirectory(pub(crate) OwnedFd);

impl OpenDirectory {
    /// Opens `path` below `root`. `root` may be a symbolic link, but no part of `path` may. An absolute `path` counts
    /// from `root`.
    pub fn below(root: &Path, path: &Path) -> Result<OpenDirectory, Error> {
        let root = handle::open_root(root)?;
        let relative = Path::new(".").join(path.strip_prefix("/").unwrap_or(path));
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;

        let opened = fs::openat2(&root, &relative, flags, Mode::empty(), resolve).map_err(|errno| match errno {
            Errno::LOOP => invalid("the path has a symbolic link, which is not followed: name the real directory"),
            other => other.into(),
        });
        opened.map(OpenDirectory).at("open the directory", path.as_os_str().as_bytes())
    }

    /// A path to the directory. It is valid in this process, while this value exists.
    pub fn path(&self) -> PathBuf {
        handle::proc_path(&self.0).into()
    }
}

/// Opens a directory entry that must be a directory, and creates it with this mode if it is missing.
pub(crate) fn provide_child(parent: &OwnedFd, name: &[u8], mode: Mode) -> io::Result<OwnedFd> {
    match fs::mkdirat(parent, name, mode) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(errno) => return Err(errno.into()),
    }

    let child = existing(parent, name)?;
    if is_directory(&child)? { Ok(child) } else { Err(Errno::NOTDIR.into()) }
}

/// As [`provide_child`], for a directory that only this user can enter, and only one process can use at a time. The
/// lock lasts while the result is open.
pub(crate) fn provide_private_child(parent: &OwnedFd, name: &[u8]) -> io::Result<OwnedFd> {
    let child = provide_child(parent, name, Mode::RWXU)?;
    if fs::fstat(&child)?.st_uid != rustix::process::geteuid().as_raw() {
        return Err(invalid("it belongs to another user"));
    }

    let child = handle::reopen(child, OFlags::RDONLY | OFlags::DIRECTORY)?;
    fs::fchmod(&child, Mode::RWXU)?;
    child.try_lock().map_err(|_| io::Error::other("another copy to this place is running"))?;
    Ok(child.into())
}

pub(crate) fn is_directory(handle: &OwnedFd) -> io::Result<bool> {
    Ok(file_type(&fs::fstat(handle)?) == FileType::Directory)
}
