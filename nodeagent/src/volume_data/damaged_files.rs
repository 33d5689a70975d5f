//! Finds out which of a volume's files are affected by the damage in its *disk* (a btrfs image).

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use minipod_scrub::{Pass, is_damage};

use crate::volumes::backup_snapshot::BackupSnapshot;
use crate::volumes::disk::BtrfsDisk;

/// More names would not change what the user has to do.
const MAX_FILES: usize = 3;

/// Returns the first unreadable files of the volume in `dir`, relative to it. Finds none if the disk is too damaged to
/// take a snapshot.
pub(super) fn find(disk: &BtrfsDisk, dir: &Path, pass: &Pass) -> Vec<PathBuf> {
    // No pod can change a snapshot's paths, and its files have no cached pages that would hide the damage.
    let Ok(snapshot) = BackupSnapshot::make(disk.clone(), dir) else { return Vec::new() };
    let root = snapshot.path();

    // Sparse files and shared blocks can make a small volume arbitrarily long to read.
    let mut remaining_bytes = disk.file_bytes();
    let mut pending_dirs = vec![PathBuf::new()];
    let mut damaged = Vec::new();

    while let Some(parent) = pending_dirs.pop() {
        for entry in fs::read_dir(root.join(&parent)).into_iter().flatten().map_while(Result::ok) {
            let Ok(file_type) = entry.file_type() else { continue };
            if file_type.is_dir() {
                pending_dirs.push(parent.join(entry.file_name()));
            } else if file_type.is_file() {
                match read(&entry.path(), remaining_bytes, pass) {
                    Ok(bytes) => remaining_bytes -= bytes,
                    Err(error) if is_damage(&error) => damaged.push(parent.join(entry.file_name())),
                    Err(_) => {}
                }
            }

            if damaged.len() == MAX_FILES || remaining_bytes == 0 {
                return damaged;
            }
        }
    }

    damaged
}

fn read(path: &Path, max_bytes: u64, pass: &Pass) -> io::Result<u64> {
    io::copy(&mut pass.open(path)?.take(max_bytes), &mut io::sink())
}
