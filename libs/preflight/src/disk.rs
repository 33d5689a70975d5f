//! Checks that a data directory is writable and has free space. Writes nothing.

use std::io;
use std::path::Path;

use rustix::fs::{Access, access, statvfs};

use crate::{Check, Finding};

/// The datastore needs room for two segments of its write-ahead log.
const MINIMUM_MIB: u64 = 64;
/// Below this, a few images or snapshots fill the disk.
const RECOMMENDED_MIB: u64 = 1024;

/// The path itself if it exists, or else the closest ancestor that does. A new directory is on that file system.
#[must_use]
pub fn existing_ancestor(path: &Path) -> &Path {
    path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new("."))
}

/// Checks a directory, which need not exist yet.
#[must_use]
pub fn check(dir: &Path) -> Option<Finding> {
    evaluate(dir, writable_mib(existing_ancestor(dir)))
}

fn writable_mib(dir: &Path) -> io::Result<u64> {
    if !dir.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    access(dir, Access::WRITE_OK)?;

    // The daemons run as root, and may use the reserved blocks.
    let usage = statvfs(dir)?;
    Ok(usage.f_bfree.saturating_mul(usage.f_frsize) >> 20)
}

fn evaluate(dir: &Path, free_mib: io::Result<u64>) -> Option<Finding> {
    let dir = dir.display();
    let remedy = "free some space, or mount a larger disk there";

    match free_mib {
        Err(error) => Some(Finding::error(
            Check::Disk,
            format!("{dir} is not writable: {error}"),
            "mount a writable disk there, or choose another directory with --data-dir",
        )),
        Ok(free) if free < MINIMUM_MIB => {
            Some(Finding::error(Check::Disk, format!("{dir} has {free} MiB free, and needs {MINIMUM_MIB} MiB"), remedy))
        }
        Ok(free) if free < RECOMMENDED_MIB => Some(Finding::warning(
            Check::Disk,
            format!("{dir} has {free} MiB free, and should have {RECOMMENDED_MIB} MiB"),
            remedy,
        )),
        Ok(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity;

    #[test]
    fn little_space_is_a_warning_and_almost_none_an_error() {
        for (free_mib, expected) in
            [(63, Some(Severity::Error)), (64, Some(Severity::Warning)), (1023, Some(Severity::Warning)), (1024, None)]
        {
            assert_eq!(evaluate(Path::new("/data"), Ok(free_mib)).map(|finding| finding.severity), expected);
        }
    }

    #[test]
    fn a_missing_directory_is_checked_at_its_ancestor() {
        let top = tempfile::tempdir().expect("a directory");
        std::fs::write(top.path().join("file"), "").expect("written");

        assert!(!check(&top.path().join("a/b")).is_some_and(|finding| finding.is_error()));
        assert!(!top.path().join("a").exists());
        assert!(check(&top.path().join("file/b")).is_some_and(|finding| finding.message.contains("not writable")));
    }
}
