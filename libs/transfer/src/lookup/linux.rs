//! Opens paths with `O_PATH` and openat2(2), so that the kernel confines each lookup.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};

use minipod_fs::lookup::open_within;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open};
use nix::sys::stat::{Mode, fstat};
use nix::sys::statfs::fstatfs;

use super::{Found, Lookup};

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

/// Resolves a user's path in a container's root, or else in that of this process.
#[derive(Debug)]
pub(crate) struct LinuxLookup {
    pub(crate) container_root: Option<OwnedFd>,
}

impl Lookup for LinuxLookup {
    fn find(&self, path: &[u8]) -> io::Result<Found> {
        let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
        let handle = match &self.container_root {
            Some(root) => {
                let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
                open_within(root, path, OpenHow::new().flags(flags).resolve(resolve))?
            }
            None => open(path, flags, Mode::empty())?,
        };
        Ok(Found { stat: fstat(&handle)?, handle: Some(handle) })
    }

    /// Opens the descriptor's entry in `/proc/self/fd`, so it gets the same file even if somebody has replaced the
    /// original path in the meantime.
    fn open_for_reading(&self, _path: &[u8], found: &Found) -> io::Result<OwnedFd> {
        let handle = found.handle.as_ref().ok_or(io::ErrorKind::InvalidInput)?;
        let path = format!("/proc/self/fd/{}", handle.as_raw_fd());
        Ok(open(path.as_str(), OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC, Mode::empty())?)
    }

    fn open_below(&self, dir: BorrowedFd<'_>, path: &[u8], flags: OFlag) -> io::Result<OwnedFd> {
        let resolve =
            ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_MAGICLINKS;
        let how = OpenHow::new().flags(flags | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC).resolve(resolve);
        let path = if path.is_empty() { b"." } else { path };
        Ok(open_within(dir, path, how)?)
    }

    fn find_directory_below(&self, dir: BorrowedFd<'_>, path: &[u8]) -> io::Result<OwnedFd> {
        self.open_below(dir, path, OFlag::O_PATH | OFlag::O_DIRECTORY)
    }
}

/// Whether a file is on one of the [`KERNEL_FILE_SYSTEMS`].
pub(crate) fn is_pseudo(file: impl AsFd) -> io::Result<bool> {
    let kind = fstatfs(file)?.filesystem_type().0;
    Ok(KERNEL_FILE_SYSTEMS.contains(&kind))
}
