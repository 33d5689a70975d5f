//! Wrappers for the descriptor-based mount API (fsopen(2), open_tree(2), move_mount(2), mount_setattr(2)). With it, a
//! path is resolved only once and cannot change between two steps.

use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::ptr;

use nix::errno::Errno;

/// The result of a system call.
pub type Result<T> = std::result::Result<T, Errno>;

fn owned(result: libc::c_long) -> Result<OwnedFd> {
    let fd = i32::try_from(Errno::result(result)?).map_err(|_| Errno::EBADF)?;
    // SAFETY: the callers pass the result of a system call that creates a descriptor. Nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// A mount that may not be attached to a directory yet. Closing the descriptor removes a mount that was never attached.
pub type Tree = OwnedFd;

/// Copies the mount at `path`, which is relative to `dir`; an empty path means `dir` itself. With `recursive`, includes
/// the mounts below it.
///
/// # Errors
/// If the system call fails.
pub fn open_tree(dir: BorrowedFd<'_>, path: &CStr, recursive: bool) -> Result<Tree> {
    let mut flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | libc::AT_EMPTY_PATH.cast_unsigned();
    if recursive {
        flags |= libc::AT_RECURSIVE.cast_unsigned();
    }
    // SAFETY: `path` is a C string that lives until the call returns.
    owned(unsafe { libc::syscall(libc::SYS_open_tree, dir.as_raw_fd(), path.as_ptr(), flags) })
}

/// Attaches a mount to the open file or directory `target`.
///
/// # Errors
/// If the system call fails.
pub fn attach(tree: impl AsFd, target: impl AsFd) -> Result<()> {
    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH;
    let from = tree.as_fd().as_raw_fd();
    let to = target.as_fd().as_raw_fd();
    // SAFETY: both paths are static, empty C strings.
    Errno::result(unsafe { libc::syscall(libc::SYS_move_mount, from, c"".as_ptr(), to, c"".as_ptr(), flags) })?;
    Ok(())
}

/// Sets flags (`MOUNT_ATTR_*`) and the propagation (such as `MS_PRIVATE`; 0 leaves it unchanged) of a mount.
///
/// # Errors
/// If the system call fails.
pub fn set_attributes(tree: impl AsFd, recursive: bool, set: u64, propagation: u64) -> Result<()> {
    mount_setattr(tree, recursive, &libc::mount_attr { attr_set: set, attr_clr: 0, propagation, userns_fd: 0 })
}

/// Lets processes open device files on a mount.
///
/// # Errors
/// If the system call fails.
pub fn allow_devices(tree: impl AsFd) -> Result<()> {
    let attributes = libc::mount_attr { attr_set: 0, attr_clr: libc::MOUNT_ATTR_NODEV, propagation: 0, userns_fd: 0 };
    mount_setattr(tree, false, &attributes)
}

/// Turns a detached mount into an idmapped mount for a user namespace.
///
/// # Errors
/// If the system call fails.
pub fn set_idmap(tree: impl AsFd, recursive: bool, users: BorrowedFd<'_>) -> Result<()> {
    let userns_fd = u64::from(users.as_raw_fd().cast_unsigned());
    let attributes = libc::mount_attr { attr_set: libc::MOUNT_ATTR_IDMAP, attr_clr: 0, propagation: 0, userns_fd };
    mount_setattr(tree, recursive, &attributes)
}

fn mount_setattr(tree: impl AsFd, recursive: bool, attributes: &libc::mount_attr) -> Result<()> {
    let mut flags = libc::AT_EMPTY_PATH;
    if recursive {
        flags |= libc::AT_RECURSIVE;
    }

    let size = size_of::<libc::mount_attr>();
    let fd = tree.as_fd().as_raw_fd();

    // SAFETY: the path is an empty C string, and `size` is the size of `attributes`.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_mount_setattr, fd, c"".as_ptr(), flags, &raw const *attributes, size)
    })?;
    Ok(())
}

/// Commands of fsconfig(2).
const FSCONFIG_SET_FLAG: libc::c_uint = 0;
const FSCONFIG_SET_STRING: libc::c_uint = 1;
const FSCONFIG_CMD_CREATE: libc::c_uint = 6;
const FSOPEN_CLOEXEC: libc::c_uint = 1;
const FSMOUNT_CLOEXEC: libc::c_uint = 1;

/// Creates a detached mount of a new file system of the type `kind`, with its options (`key=value` or `key`) and mount
/// flags.
///
/// # Errors
/// If a system call fails.
pub fn new_mount(kind: &CStr, options: &[(CString, Option<CString>)], attributes: u64) -> Result<Tree> {
    // SAFETY: `kind` is a C string.
    let context = owned(unsafe { libc::syscall(libc::SYS_fsopen, kind.as_ptr(), FSOPEN_CLOEXEC) })?;
    let fd = context.as_raw_fd();
    let config = |command: libc::c_uint, key: *const libc::c_char, value: *const libc::c_char| {
        // SAFETY: keys and values are null pointers or C strings that live until the call returns, as each command
        // requires.
        Errno::result(unsafe { libc::syscall(libc::SYS_fsconfig, fd, command, key, value, 0) })
    };

    for (key, value) in options {
        match value {
            Some(value) => config(FSCONFIG_SET_STRING, key.as_ptr(), value.as_ptr())?,
            None => config(FSCONFIG_SET_FLAG, key.as_ptr(), ptr::null())?,
        };
    }

    config(FSCONFIG_CMD_CREATE, ptr::null(), ptr::null())?;
    // SAFETY: the arguments are plain integers.
    owned(unsafe { libc::syscall(libc::SYS_fsmount, fd, FSMOUNT_CLOEXEC, attributes) })
}
