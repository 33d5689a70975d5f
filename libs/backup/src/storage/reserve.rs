//! Reserves disk space in a backup directory, because a prune must write index files before it can free anything.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::Path,
};

use rustix::fs::{FallocateFlags, Mode, OFlags};

use super::names;
use crate::CLUSTER_REPOSITORY;

/// A preallocated file whose blocks neither backups nor other processes can use.
const RESERVE_FILE: &str = ".reserve";
/// Enough for a restic pack (data file) and two large index files. A small disk reserves 1/32 of its size.
const RESERVE_BYTES: u64 = 16 << 20;
/// macOS cannot allocate blocks without extending the file.
const ALLOCATION: FallocateFlags = cfg_select! {
    target_os = "linux" => FallocateFlags::KEEP_SIZE,
    _ => FallocateFlags::empty(),
};
/// The name prefix of files that are still being written.
pub(super) const TEMPORARY: &str = ".tmp";

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Ensures that a pack of this size leaves the reserve intact. NFS cannot preallocate, so free space counts too.
pub(super) fn ensure_reserved_space(root: &Path, pack_bytes: u64) -> io::Result<()> {
    // Some network file systems do not report their size.
    let Some(disk) = rustix::fs::statvfs(root).ok().filter(|disk| disk.f_blocks > 0) else { return Ok(()) };
    let reserve_bytes = RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 32);
    let is_kept = allocate(&root.join(RESERVE_FILE), reserve_bytes).is_ok()
        || disk.f_bavail.saturating_mul(disk.f_frsize) >= reserve_bytes + pack_bytes;
    if is_kept { Ok(()) } else { Err(rustix::io::Errno::NOSPC.into()) }
}

fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let flags = OFlags::CREATE | OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR)?);
    let is_allocated = || file.metadata().is_ok_and(|metadata| metadata.blocks() * 512 >= bytes);
    if !is_allocated() {
        rustix::fs::fallocate(&file, ALLOCATION, 0, bytes)?;
    }
    // A file system may report success, and allocate nothing.
    if is_allocated() { Ok(()) } else { Err(ErrorKind::Unsupported.into()) }
}

/// Frees what it can on a full disk. The next write shows whether that was enough.
pub(super) fn reclaim_space(root: &Path, may_take_reserve: bool) {
    if may_take_reserve {
        let _ = fs::remove_file(root.join(RESERVE_FILE));
    }

    // Other directories on the disk may belong to other software.
    let mut pending = vec![root.join(CLUSTER_REPOSITORY), root.join(names::NAMESPACES)];
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(entry.path());
            } else if is_left_over(&entry) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

/// Whether the writer of a temporary file has died. A writer locks its file before writing the first byte.
fn is_left_over(entry: &fs::DirEntry) -> bool {
    let is_free = |file: File| !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    entry.file_name().to_string_lossy().starts_with(TEMPORARY)
        && entry.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0)
        && File::open(entry.path()).is_ok_and(is_free)
}
