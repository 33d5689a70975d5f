//! File operations on absolute paths that follow no symbolic link, because containers can write to these directories.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use minipod_backup::{open_without_links, path_of_handle};
use minipod_fs::{FileError, file_error};
use rustix::fs::{AtFlags, Mode, OFlags, RenameFlags, ResolveFlags};
use rustix::io::Errno;

pub(super) fn open(path: &Path) -> Result<Option<OwnedFd>, FileError> {
    open_without_links(path).map_err(file_error("open", path))
}

pub(super) fn open_existing(path: &Path) -> Result<OwnedFd, FileError> {
    open(path)?.ok_or_else(|| file_error("open", path)(Errno::NOENT.into()))
}

/// The open parent directory and the name in it.
fn split(path: &Path) -> Result<(OwnedFd, &Path), FileError> {
    Ok((open_existing(path.parent().unwrap_or(path))?, Path::new(path.file_name().unwrap_or_default())))
}

/// Whether there is anything at this path, even a link.
pub(crate) fn exists(path: &Path) -> Result<bool, FileError> {
    let Some(parent) = open(path.parent().unwrap_or(path))? else { return Ok(false) };

    match rustix::fs::statat(parent, path.file_name().unwrap_or_default(), AtFlags::SYMLINK_NOFOLLOW) {
        Ok(_) => Ok(true),
        Err(Errno::NOENT) => Ok(false),
        Err(errno) => Err(file_error("look at", path)(errno.into())),
    }
}

pub(super) fn is_directory(path: &Path) -> Result<bool, FileError> {
    Ok(open(path)?.is_some_and(|handle| path_of_handle(&handle).is_dir()))
}

/// The names in a directory; none if it does not exist.
pub(super) fn names(path: &Path) -> Result<Vec<OsString>, FileError> {
    let Some(handle) = open(path)? else { return Ok(Vec::new()) };

    let listed = std::fs::read_dir(path_of_handle(&handle));
    listed.and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect()).map_err(file_error("list", path))
}

/// Whether a file cannot be renamed between this path and its parent: it is a mount point or a btrfs subvolume.
pub(super) fn starts_file_system(path: &Path) -> Result<bool, FileError> {
    let (parent, name) = split(path)?;
    let resolve = ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS;

    let devices_differ =
        match rustix::fs::openat2(&parent, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::XDEV) => return Ok(true),
            opened => opened.map_err(io::Error::from).and_then(|child| {
                let child = path_of_handle(&child).metadata()?;
                Ok(child.is_dir() && child.dev() != path_of_handle(&parent).metadata()?.dev())
            }),
        };
    devices_differ.map_err(file_error("look at", path))
}

/// Creates a directory and its parents, unless they exist. Only the last one gets `mode`.
pub(super) fn make_directory(path: &Path, mode: u32) -> Result<(), FileError> {
    if open(path)?.is_some() {
        return Ok(());
    }

    make_directory(path.parent().unwrap_or(path), 0o755)?;
    let (parent, name) = split(path)?;
    match rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(mode)) {
        // The PVCs of one restore are staged at the same time, and may share a directory.
        Err(Errno::EXIST) => open_existing(path).map(drop),
        made => made.map_err(|errno| file_error("create", path)(errno.into())),
    }
}

pub(super) fn copy_owner_and_mode(from: &Path, to: &Path) -> Result<(), FileError> {
    let source = open_existing(from)?;
    let target = open_existing(to)?;
    let wanted = path_of_handle(&source).metadata().map_err(file_error("look at", from))?;

    // Changing the owner clears the set-group-id bit, so it comes first.
    chown(path_of_handle(&target), Some(wanted.uid()), Some(wanted.gid()))
        .and_then(|()| std::fs::set_permissions(path_of_handle(&target), wanted.permissions()))
        .map_err(file_error("set the owner and the mode of", to))
}

/// Never replaces anything.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    let (old_parent, old_name) = split(from)?;
    let (new_parent, new_name) = split(to)?;

    let renamed = match rustix::fs::renameat_with(&old_parent, old_name, &new_parent, new_name, RenameFlags::NOREPLACE)
    {
        // NFS and some FUSE file systems lack the flag.
        Err(Errno::INVAL) if !exists(to)? => rustix::fs::renameat(&old_parent, old_name, &new_parent, new_name),
        renamed => renamed,
    };
    renamed.map_err(|errno| file_error("move", from)(errno.into()))
}

/// Fails unless the directory is empty.
pub(super) fn remove_empty(path: &Path) -> Result<(), FileError> {
    let (parent, name) = split(path)?;
    rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR).map_err(|errno| file_error("remove", path)(errno.into()))
}

pub(super) fn remove_tree(path: &Path) -> Result<(), FileError> {
    let Some(handle) = open(path)? else { return Ok(()) };

    let readable = std::fs::File::open(path_of_handle(&handle));
    readable.and_then(|top| minipod_fs::remove::content(&top.into())).map_err(file_error("remove", path))?;
    remove_empty(path)
}

pub(super) fn sync_file_system(directory: &Path) -> Result<(), FileError> {
    let handle = open_existing(directory)?;

    let readable = std::fs::File::open(path_of_handle(&handle));
    readable.and_then(|opened| Ok(rustix::fs::syncfs(opened)?)).map_err(file_error("sync", directory))
}
