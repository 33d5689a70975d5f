//! Saves what is still intact in a damaged data directory as a snapshot file. That is often newer than any saved
//! snapshot, but lacks acknowledged writes, so only an administrator's restore puts it to use.

use super::error::AdminError;
use crate::disk::{Disk, DiskError, RealDisk, read_all};
use crate::machine::Machine as _;
use crate::overlay::{Overlay, open_in_memory};
use crate::records::SnapshotMeta;
use crate::replica::{ReplicaError, snapshot_dir, wal_dir};
use crate::snapshot::{Reader, Snapshots, parse_name};
use crate::state::StateMachine;
use crate::wal::{END_MARK_FILE, WalError, segment_sequence};
use bytes::Bytes;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory of salvaged snapshots within a data directory.
#[must_use]
pub fn salvage_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("salvage")
}

/// A state that was recovered in memory.
struct Salvaged {
    revision: i64,
    index: u64,
    chunks: Box<dyn Iterator<Item = Bytes> + Send>,
}

impl From<&StateMachine> for Salvaged {
    fn from(machine: &StateMachine) -> Self {
        let revision = machine.shared().read().revision();

        Self { revision, index: machine.applied(), chunks: machine.snapshot() }
    }
}

/// Writes the newest intact state of a sole member to a file in [`salvage_dir`], and returns its path. Returns `None`
/// if no state has a revision above `known_revision`. Changes no other file.
///
/// # Errors
/// When the file cannot be written.
pub fn salvage(data_dir: &Path, known_revision: i64) -> Result<Option<PathBuf>, AdminError> {
    let states = [replay_until_damage(data_dir), newest_intact_snapshot(data_dir)];
    let newest = states.into_iter().flatten().max_by_key(|state| state.revision);
    let Some(mut newest) = newest.filter(|state| state.revision > known_revision) else { return Ok(None) };

    let dir = salvage_dir(data_dir);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    created.map_err(|source| DiskError::new("create directory", &dir, source))?;

    // A service manager repeats a failed start every second.
    let meta = SnapshotMeta { index: newest.index, ..SnapshotMeta::default() };
    let files = Snapshots::new(Arc::new(RealDisk), &dir, meta.cluster_id)?;
    if files.verify(meta.index, meta.term).is_err() {
        files.write(&meta, &mut newest.chunks)?;
    }

    Ok(Some(files.path(meta.index, meta.term)))
}

fn replay_until_damage(data_dir: &Path) -> Option<Salvaged> {
    let overlay = Overlay::default();

    // Each round shortens the log, and can uncover earlier damage that a later record had made harmless.
    let mut last_cut = None;
    loop {
        let cut = match open_in_memory::<()>(overlay.clone(), data_dir, StateMachine::new()) {
            Ok(core) => return core.map(|core| core.machine().into()),
            Err(ReplicaError::Wal(WalError::Damaged { file, offset, .. })) => (file, offset),
            Err(ReplicaError::Wal(WalError::Missing { file } | WalError::Disk(DiskError { path: file, .. }))) => {
                (file, 0)
            }
            Err(_) => return None,
        };
        if last_cut.is_some_and(|last_cut| last_cut <= cut) {
            return None;
        }

        cut_log(&overlay, &wal_dir(data_dir), &cut.0, cut.1).ok()?;
        last_cut = Some(cut);
    }
}

/// Makes the log in `dir` end at `offset` in the segment `last`.
fn cut_log(overlay: &Overlay, dir: &Path, last: &Path, offset: u64) -> Result<(), DiskError> {
    for name in overlay.list(dir)? {
        let path = dir.join(&name);
        if name == END_MARK_FILE || (segment_sequence(&name).is_some() && *path > *last) {
            overlay.remove(&path)?;
        }
    }
    if offset == 0 {
        return overlay.remove(last);
    }

    let mut bytes = read_all(&*overlay.open(last)?, last)?;
    bytes.truncate(usize::try_from(offset).unwrap_or(usize::MAX));
    overlay.create(last, 0)?.write_at(0, &bytes)
}

fn newest_intact_snapshot(data_dir: &Path) -> Option<Salvaged> {
    let dir = snapshot_dir(data_dir);
    let names = RealDisk.list(&dir).ok()?;

    names.iter().rev().filter(|name| parse_name(name).is_some()).find_map(|name| load_snapshot(&dir.join(name)))
}

fn load_snapshot(path: &Path) -> Option<Salvaged> {
    Reader::open(&RealDisk, path).and_then(Reader::verify).ok()?;

    let mut machine = StateMachine::new();
    machine.restore(&mut Reader::open(&RealDisk, path).ok()?).ok()?;
    Some(Salvaged::from(&machine))
}
