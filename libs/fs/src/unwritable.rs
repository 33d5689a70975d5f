//! Recognizes the errors of a disk that can no longer be written, so that startup and cleanup can go on without it.

use std::error::Error;
use std::io;

use rustix::io::Errno;

/// The error with which a file system reports that its own metadata is corrupt.
#[cfg(target_os = "linux")]
pub const CORRUPT_METADATA: Errno = Errno::UCLEAN;
/// Only Linux has a separate error for corrupt metadata.
#[cfg(not(target_os = "linux"))]
pub const CORRUPT_METADATA: Errno = Errno::IO;

/// What file systems return once they are read-only, shut down or inconsistent, or have lost their device.
const DISK_ERRORS: [Errno; 6] = [Errno::ROFS, Errno::IO, CORRUPT_METADATA, Errno::BADMSG, Errno::NODEV, Errno::NXIO];

/// Whether `error`, or one of its sources, says that the disk has failed. A full disk has not.
#[must_use]
pub fn is_disk_failure(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| (*error).source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .filter_map(Errno::from_io_error)
        .any(|errno| DISK_ERRORS.contains(&errno))
}

/// Treats the failure of the disk as success. It is for writes and removals that can be repeated later.
///
/// # Errors
/// Any other error of `result`.
pub fn ignore_disk_failure<E: Error + 'static>(result: Result<(), E>) -> Result<(), E> {
    result.or_else(|error| if is_disk_failure(&error) { Ok(()) } else { Err(error) })
}
