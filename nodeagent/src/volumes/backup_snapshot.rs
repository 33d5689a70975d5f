//! Temporary btrfs snapshots from which backups read. Each holds a shared lock on the root directory of the *disk*, the
//! btrfs image that backs the volume. So if nobody holds the lock, all such snapshots are leftovers from an agent that
//! died.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use minipod_fs::{FileError, file_error};

use super::disk::BtrfsDisk;

const PREFIX: &str = "backup-";

/// A snapshot that is deleted when this is dropped.
#[derive(Debug)]
pub struct BackupSnapshot {
    disk: BtrfsDisk,
    name: String,
    _lock: File,
}

impl BackupSnapshot {
    /// Takes a snapshot of `dir`, a PersistentVolumeClaim's directory.
    ///
    /// # Errors
    /// When btrfs fails.
    pub fn make(disk: BtrfsDisk, dir: &Path) -> Result<BackupSnapshot, FileError> {
        static MADE: AtomicU64 = AtomicU64::new(0);
        let lock = File::open(&disk.top).and_then(|top| top.lock_shared().map(|()| top));
        let lock = lock.map_err(file_error("lock", &disk.top))?;
        let name = format!("{PREFIX}{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let snapshot = BackupSnapshot { disk, name, _lock: lock };
        snapshot.disk.snapshot(dir, &snapshot.name, true)?;
        Ok(snapshot)
    }

    /// The snapshot's directory.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.disk.top.join(&self.name)
    }

    /// Deletes leftover snapshots, unless a backup is reading the disk.
    pub fn sweep(disk: &BtrfsDisk) {
        let left = disk.subvolumes(PREFIX);
        if !left.is_empty() && File::open(&disk.top).is_ok_and(|top| top.try_lock().is_ok()) {
            left.iter().for_each(|name| delete(disk, name));
        }
    }
}

impl Drop for BackupSnapshot {
    fn drop(&mut self) {
        delete(&self.disk, &self.name);
    }
}

fn delete(disk: &BtrfsDisk, name: &str) {
    if let Err(error) = disk.delete_subvolume(name) {
        tracing::warn!(error = crate::report::chain(&error), "the snapshot for a backup stays");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_snapshot_stays_only_while_a_backup_reads_it() {
        let claims = tempfile::tempdir().expect("a directory");
        let disk = BtrfsDisk::at(claims.path(), "id");
        let live = disk.provide(1 << 20).and_then(|()| disk.create_subvolume("live")).expect("a disk (needs root)");

        // Earlier releases put a timestamp in the name. This one is in the future.
        let left = disk.snapshot(&live, "backup-99999999999999", true).expect("made");
        BackupSnapshot::sweep(&disk);
        let read = BackupSnapshot::make(disk.clone(), &live).expect("made");
        BackupSnapshot::sweep(&disk);

        let seen = [left.exists(), read.path().exists()];
        drop(read);
        let rest = disk.subvolumes(PREFIX);
        disk.delete().expect("deleted");
        assert_eq!((seen, rest.len()), ([false, true], 0));
    }
}
