//! Sets disk space aside for a future file, so that it can be written after other programs have filled the disk.
//!
//! A *reserve* is an empty file with allocated blocks. It becomes the future file by a rename, so these blocks are never
//! free for anybody else.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A reserve takes at most this fraction of its disk.
#[cfg(target_os = "linux")]
const DISK_FRACTION: u64 = 16;

/// The path of a reserve, which need not exist.
#[derive(Debug, Clone)]
pub struct Reserve(pub PathBuf);

impl Reserve {
    /// Allocates as much of `bytes` as it can, and returns whether that is all. Some file systems cannot do this.
    pub fn fill(&self, bytes: u64) -> bool {
        self.bytes() >= bytes || (self.allocate(bytes).is_ok() && self.bytes() >= bytes)
    }

    /// The allocated bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.metadata().map_or(0, |found| found.blocks() * 512)
    }

    /// Creates an empty file that only its owner can read, or replaces one. It gets the reserve's blocks, if there are
    /// any.
    ///
    /// # Errors
    /// When the file cannot be created.
    pub fn create(&self, path: &Path) -> io::Result<File> {
        let is_empty = self.0.metadata().is_ok_and(|found| found.len() == 0);
        let is_taken = is_empty && std::fs::rename(&self.0, path).is_ok();

        // Truncating would free the blocks.
        OpenOptions::new().read(true).write(true).create(true).truncate(!is_taken).mode(0o600).open(path)
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let disk = rustix::fs::statvfs(self.0.parent().unwrap_or(&self.0))?;
        if bytes > disk.f_blocks.saturating_mul(disk.f_frsize) / DISK_FRACTION {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&self.0)?;
        Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes)?)
    }

    #[cfg(not(target_os = "linux"))]
    fn allocate(&self, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_is_empty_and_has_the_reserved_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve(dir.path().join("reserve"));
        let path = dir.path().join("file");
        std::fs::write(&path, "earlier").unwrap();
        assert!(reserve.fill(1 << 20) && !reserve.fill(u64::MAX));

        let created = reserve.create(&path).unwrap().metadata().unwrap();
        assert_eq!((created.len(), reserve.bytes()), (0, 0));
        assert!(created.blocks() * 512 >= 1 << 20);

        std::fs::write(&path, "earlier").unwrap();
        assert_eq!(reserve.create(&path).unwrap().metadata().unwrap().len(), 0);
    }
}
