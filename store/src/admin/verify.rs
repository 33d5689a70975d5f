//! Checks a data directory by starting a replica from it. The replica runs on an [`Overlay`], which reads the real
//! files but keeps all writes in memory.

use super::error::{AdminError, ReplayedState};
use crate::disk::Disk;
use crate::overlay::Overlay;
use crate::replica::{BootMode, Core, NullSink, Settings, snapshot_dir, wal_dir};
use crate::service::{StoreError, lock_if_present};
use crate::snapshot::{Reader, file_name, parse_name};
use crate::state::StateMachine;
use crate::wal::{self, Identity, Wal};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How often the directory of a running member is read before an error counts.
const ATTEMPTS_IN_USE: usize = 5;

/// A summary of a verified data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataDirReport {
    /// The cluster and member ids.
    pub identity: Identity,
    /// The number of records in the log.
    pub records: u64,
    /// Index and term of each snapshot. All of them passed the integrity check.
    pub snapshots: Vec<(u64, u64)>,
    /// The index of the last log entry that this directory knows to be committed.
    pub applied: u64,
    /// The index of the last log entry.
    pub last: u64,
    /// The Raft term.
    pub term: u64,
    /// The store's revision.
    pub revision: i64,
    /// The oldest revision that can be read; −1 when nothing was compacted.
    pub compacted: i64,
    /// The number of keys that exist at the revision.
    pub keys: usize,
    /// The hash of all keys and their history, as `etcdctl endpoint hashkv` shows it.
    pub hash: u32,
}

impl std::fmt::Display for DataDirReport {
    /// Writes one `name value` pair per line.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(
            f,
            "cluster {:x}\nmember {:x}\nrecords {}",
            self.identity.cluster_id, self.identity.member_id, self.records
        )?;
        for (index, term) in &self.snapshots {
            writeln!(f, "snapshot {index} term {term}")?;
        }

        writeln!(f, "last_entry {}\napplied {}\nterm {}", self.last, self.applied, self.term)?;
        write!(f, "revision {}\ncompacted {}\nkeys {}\nhash {}", self.revision, self.compacted, self.keys, self.hash)
    }
}

/// Checks a data directory without changing it. Reads the whole log and all snapshots, restores the state in memory and
/// hashes it. If recovery at startup could fall back to an older snapshot, this function also restores the state from
/// that snapshot, and both states must be equal.
///
/// # Errors
/// When the directory contains no datastore or is corrupt, or when two snapshots lead to different states.
pub fn verify(data_dir: &Path) -> Result<DataDirReport, AdminError> {
    match lock_if_present(data_dir) {
        Ok(_lock) => verify_once(data_dir),
        // A running member may replace a file while it is read. That looks like damage, but only once.
        Err(StoreError::InUse { .. }) => {
            let report = (1..ATTEMPTS_IN_USE).find_map(|_| verify_once(data_dir).ok());
            report.map_or_else(|| verify_once(data_dir), Ok)
        }
        Err(error) => Err(error.into()),
    }
}

fn verify_once(data_dir: &Path) -> Result<DataDirReport, AdminError> {
    let overlay = Overlay::default();
    let disk: Arc<dyn Disk> = Arc::new(overlay);
    if !data_dir.is_dir() || !wal_dir(data_dir).is_dir() || !Wal::is_initialized(&*disk, &wal_dir(data_dir))? {
        return Err(AdminError::Empty { dir: data_dir.to_owned() });
    }

    let mut records = 0;
    let identity = wal::dump(&*disk, &wal_dir(data_dir), &mut |_| records += 1)?;
    let identity = identity.ok_or_else(|| AdminError::Empty { dir: data_dir.to_owned() })?;
    let mut snapshots = Vec::new();
    let dir = snapshot_dir(data_dir);

    for name in disk.list(&dir)? {
        if let Some(index_and_term) = parse_name(&name) {
            Reader::open(&*disk, &dir.join(&name))?.verify()?;
            snapshots.push(index_and_term);
        }
    }

    let newest = restore_in_memory(&disk, data_dir, identity)?;
    for file in &newest.snapshot_files {
        disk.open(file)?;
    }

    // Recovery at startup uses the older snapshot if the newer snapshot is corrupt. So the older snapshot and the log
    // after it must lead to the same state.
    let is_on_disk = |index: &&u64| snapshots.iter().any(|(on_disk, _)| on_disk == *index);
    let older = newest.usable_snapshots.iter().rev().filter(is_on_disk).find(|index| **index < newest.snapshot_index);
    let newer = snapshots.iter().filter(|(index, _)| older.is_some_and(|older| older < index));
    let newer: Vec<PathBuf> = newer.map(|(index, term)| dir.join(file_name(*index, *term))).collect();

    if older.is_some() {
        // This removes the files only from the overlay.
        newer.iter().try_for_each(|file| disk.remove(file))?;
        let older = restore_in_memory(&disk, data_dir, identity)?;
        if (older.revision, older.hash) != (newest.revision, newest.hash) {
            let replayed_state = |restored: &Restored| ReplayedState {
                index: restored.snapshot_index,
                revision: restored.revision,
                hash: restored.hash,
            };
            return Err(AdminError::Inconsistent {
                dir: data_dir.to_owned(),
                older: replayed_state(&older),
                newer: replayed_state(&newest),
            });
        }
    }

    let Restored { applied, last, term, revision, compacted, keys, hash, .. } = newest;
    Ok(DataDirReport { identity, records, snapshots, applied, last, term, revision, compacted, keys, hash })
}

/// The state of a replica that was recovered in memory.
struct Restored {
    /// The index of the snapshot from which the replica was recovered.
    snapshot_index: u64,
    /// The indexes of all snapshots from which it could have been recovered, oldest first.
    usable_snapshots: Vec<u64>,
    /// The files of those snapshots.
    snapshot_files: Vec<PathBuf>,
    applied: u64,
    last: u64,
    term: u64,
    revision: i64,
    compacted: i64,
    keys: usize,
    hash: u32,
}

fn restore_in_memory(disk: &Arc<dyn Disk>, data_dir: &Path, identity: Identity) -> Result<Restored, AdminError> {
    let machine = StateMachine::new();
    let shared = machine.shared();
    let mut core = Core::<_, ()>::open(disk, data_dir, Settings::new(identity), &BootMode::Join, machine)?;
    if let Some(damage) = core.take_skipped_damage().into_iter().next() {
        return Err(damage.into());
    }

    let snapshot_index = core.applied();
    let usable_snapshots = core.usable_snapshot_indexes();
    core.advance(&mut NullSink)?;

    let store = shared.read();
    let (hash, revision) = store.hash(0).unwrap_or((0, store.revision()));
    Ok(Restored {
        snapshot_index,
        usable_snapshots,
        snapshot_files: core.stored_files().snapshots,
        applied: core.applied(),
        last: core.raft().raft_log.last_index(),
        term: core.raft().term,
        revision,
        compacted: store.compacted(),
        keys: store.keys(),
        hash,
    })
}
