//! Performs one test write. The calls block, on a broken disk for any length of time.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use minipod_fs::is_disk_failure;
use minipod_proto::v1::unwritable_disk::Failure;

use super::health::Outcome;

/// A whole block, so that the kernel need not read the old content first.
const BLOCK: [u8; 4096] = [0; 4096];

/// Opens `file` for writing, which a read-only or shut down file system refuses, and which writes nothing. With
/// `must_flush`, also writes one block through to the device.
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
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    if must_flush {
        file.write_all_at(&BLOCK, 0)?;
        file.sync_data()?;
    }

    Ok(())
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
