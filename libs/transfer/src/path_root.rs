//! Opens paths for `minictl cp` without escaping a container's root or the copied directory.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use minipod_fs::lookup::open_within;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open};
use nix::sys::stat::Mode;
use nix::sys::statfs::fstatfs;

/// The kernel's pseudo file systems, by their magic numbers in linux/magic.h. Reading or writing their files can have
/// side effects, so they are not copied.
const KERNEL_FILE_SYSTEMS: [i64; 12] = [
    0x9fa0,      // proc
    0x6265_6572, // sysfs
    0x27_e0eb,   // cgroup
    0x6367_7270, // cgroup2
    0x6462_6720, // debugfs
    0x7472_6163, // tracefs
    0x7363_6673, // securityfs
    0xcafe_4a11, // bpf
    0x1cd1,      // devpts
    0x6265_6570, // configfs
    0xde5e_81e4, // efivarfs
    0x1980_0202, // mqueue
];

/// The root from which a user's path is resolved.
#[derive(Debug)]
pub enum PathRoot {
    /// This process's root. Symbolic links are followed as usual.
    Process,
    /// A container's root. Symbolic links and `..` cannot escape it.
    Container(OwnedFd),
}

impl PathRoot {
    /// Opens a user's path as a location (`O_PATH`), not for reading.
    pub(crate) fn open(&self, path: &[u8]) -> io::Result<OwnedFd> {
        let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
        let Self::Container(root) = self else { return Ok(open(path, flags, Mode::empty())?) };
        let how =
            OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        Ok(open_within(root, path, how)?)
    }
}

/// Opens a relative path below a directory. It follows no symbolic link, neither in the directories of the path nor in
/// its last component.
pub(crate) fn open_below(dir: BorrowedFd<'_>, path: &[u8], flags: OFlag) -> io::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(flags | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let path = if path.is_empty() { b"." } else { path };
    Ok(open_within(dir, path, how)?)
}

/// Whether a file is on one of the [`KERNEL_FILE_SYSTEMS`].
pub(crate) fn is_pseudo(file: impl AsFd) -> io::Result<bool> {
    let kind = fstatfs(file)?.filesystem_type().0;
    Ok(KERNEL_FILE_SYSTEMS.contains(&kind))
}
