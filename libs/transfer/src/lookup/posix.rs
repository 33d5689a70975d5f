//! Opens paths with POSIX calls only, for systems without `O_PATH` and openat2(2). Unlike on Linux, each directory that
//! a copy enters must be readable.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, SFlag, fstat, stat};

use super::{Found, Lookup, kind};
use crate::path::names;

const DIRECTORY: OFlag = OFlag::O_RDONLY.union(OFlag::O_DIRECTORY);

/// Resolves a user's path in the root of this process.
#[derive(Debug)]
pub(crate) struct PosixLookup;

impl Lookup for PosixLookup {
    /// Opens only a directory, because opening a device or a pipe can have side effects.
    fn find(&self, path: &[u8]) -> io::Result<Found> {
        let stat = stat(path)?;
        let mut handle = None;
        if kind(&stat) == SFlag::S_IFDIR {
            handle = Some(open(path, DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?);
        }
        Ok(Found { stat, handle })
    }

    fn open_for_reading(&self, path: &[u8], found: &Found) -> io::Result<OwnedFd> {
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
        let file = open(path, flags, Mode::empty())?;

        let opened = fstat(&file)?;
        if opened.st_dev != found.stat.st_dev || opened.st_ino != found.stat.st_ino {
            return Err(io::Error::other("it was replaced while it was being opened"));
        }
        Ok(file)
    }

    /// Opens one name at a time, because `O_NOFOLLOW` applies only to the last component of a path.
    fn open_below(&self, dir: BorrowedFd<'_>, path: &[u8], flags: OFlag) -> io::Result<OwnedFd> {
        let mut names = if path.is_empty() { Vec::new() } else { names(path).ok_or(Errno::EXDEV)? };
        let last = names.pop().unwrap_or(b".");
        let no_links = OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;

        let mut parent = dir.try_clone_to_owned()?;
        for name in names {
            parent = openat(&parent, name, DIRECTORY | no_links, Mode::empty())?;
        }
        Ok(openat(&parent, last, flags | no_links, Mode::empty())?)
    }

    fn find_directory_below(&self, dir: BorrowedFd<'_>, path: &[u8]) -> io::Result<OwnedFd> {
        self.open_below(dir, path, DIRECTORY)
    }
}
