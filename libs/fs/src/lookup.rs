//! Opens a path within a directory while other processes may change that directory.

use std::os::fd::{AsFd, OwnedFd};

use nix::NixPath;
use nix::errno::Errno;
use nix::fcntl::{OpenHow, openat2};

/// The maximum number of retries if files keep being renamed during the lookup.
const MAX_TRIES: usize = 1000;

/// Calls openat2(2), and retries if the kernel gives up because a file was renamed during the lookup. The number of
/// retries is limited, because a container could rename files forever.
///
/// # Errors
/// The error of openat2.
pub fn open_within(dir: impl AsFd, path: &(impl NixPath + ?Sized), how: OpenHow) -> nix::Result<OwnedFd> {
    let mut tries = 0;
    loop {
        match openat2(&dir, path, how) {
            Err(Errno::EAGAIN | Errno::EINTR) if tries < MAX_TRIES => tries += 1,
            result => return result,
        }
    }
}
