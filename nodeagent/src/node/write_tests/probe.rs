//! Performs one test write. The calls block, on a broken disk for any length of time.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use minipod_fs::is_disk_failure;
use minipod_proto::v1::unwritable_disk::Failure;
use rustix::fs::{Advice, fadvise};

use super::health::Outcome;

/// A whole block, so that the kernel need not read the old content first.
const BLOCK: [u8; 4096] = [0; 4096];

/// Opens `file` for writing, which a read-only or shut down file system refuses. Only with `must_flush` does it write:
/// one block, through to the device.
pub(super) fn run(file: &Path, must_flush: bool) -> Outcome {
    let attempted = attempt(file, must_flush).or_else(|error| {
        // One bad block below this file does not make the disk unwritable.
        std::fs::remove_file(file).map_err(|_| error)?;
        attempt(file, true)
    });

    match attempted {
        Ok(()) if must_flush => Outcome::Flushed,
        Ok(()) => Outcome::Opened,
        Err(error) => outcome_of(&error),
    }
}

fn attempt(path: &Path, must_flush: bool) -> io::Result<()> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).mode(0o600).custom_flags(libc::O_NOATIME);
    let file = options.open(path)?;

    if must_flush {
        file.write_all_at(&BLOCK, 0)?;
        return file.sync_data();
    }

    // These calls wear nothing out, but hang with a frozen file system or a stuck device. The directory does not exist.
    let _ = std::fs::remove_dir(path.with_extension("none"));
    fadvise(&file, 0, None, Advice::DontNeed)?;
    file.read_at(&mut [0], 0).map(drop)
}

fn outcome_of(error: &io::Error) -> Outcome {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Outcome::Full,
        ErrorKind::ReadOnlyFilesystem => Outcome::Failed(Failure::ReadOnly, error.to_string()),
        _ if is_disk_failure(error) => Outcome::Failed(Failure::IoError, error.to_string()),
        _ => Outcome::Inconclusive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_disk_are_failures() {
        let outcome = |errno| outcome_of(&io::Error::from_raw_os_error(errno));

        assert!(matches!(outcome(libc::EROFS), Outcome::Failed(Failure::ReadOnly, _)));
        assert!(matches!(outcome(libc::EIO), Outcome::Failed(Failure::IoError, _)));
        assert_eq!([libc::ENOSPC, libc::EDQUOT].map(outcome), [Outcome::Full, Outcome::Full]);
        assert_eq!([libc::EMFILE, libc::ENOMEM].map(outcome), [Outcome::Inconclusive, Outcome::Inconclusive]);
    }
}
