//! Verifies a snapshot file (a backup of the datastore), or restores a data directory from one.

use super::error::AdminError;
use crate::bootstrap;
use crate::disk::{Disk, RealDisk};
use crate::machine::Machine;
use crate::mvcc::bolt;
use crate::replica::{Settings, initialize, restrict_permissions, wal_dir};
use crate::service::{Cluster, lock, random};
use crate::snapshot::Reader;
use crate::state::StateMachine;
use crate::wal::Wal;
use crate::wire::{Put, Range};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

/// The key that tells minipod's API servers that the datastore has gone back in time on purpose. They delete it.
pub const RESTORED_KEY: &str = "/minipod/restored";

/// A summary of a verified snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotReport {
    /// Whether the file is in minipod's native format, like the files in a data directory's `snap/`. Otherwise it is in
    /// etcd's format.
    pub is_own: bool,
    /// Whether a checksum covers the file's content. A plain copy of an etcd database file has no checksum.
    pub is_checked: bool,
    /// The file's length, in bytes.
    pub bytes: u64,
    /// The store's revision.
    pub revision: i64,
    /// The oldest revision that can be read; −1 when nothing was compacted.
    pub compacted: i64,
    /// The number of keys that exist at the revision.
    pub keys: usize,
    /// The hash of all keys and their history, as `etcdctl endpoint hashkv` shows it for this datastore. etcd computes
    /// a different hash for the same data.
    pub hash: u32,
}

impl std::fmt::Display for SnapshotReport {
    /// Writes one `name value` pair per line.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let form = if self.is_own { "minipod" } else { "etcd" };
        let checked = if self.is_checked { "yes" } else { "no" };
        writeln!(f, "form {form}\nchecksum {checked}\nbytes {}", self.bytes)?;
        write!(f, "revision {}\ncompacted {}\nkeys {}\nhash {}", self.revision, self.compacted, self.keys, self.hash)
    }
}

/// Loads a saved snapshot into memory, as a restore would, and returns a summary of its contents. Does not modify any
/// file.
///
/// # Errors
/// When the file cannot be read or is corrupt. The error describes the corruption and its position.
pub fn verify_snapshot(file: &Path) -> Result<SnapshotReport, AdminError> {
    let failed = |source| AdminError::Read { file: file.to_owned(), source };
    let bytes = std::fs::metadata(file).map_err(failed)?.len();
    let mut machine = StateMachine::new();
    let format = read_snapshot(file, &mut machine)?;
    let shared = machine.shared();
    let store = shared.read();
    let (hash, revision) = store.hash(0).unwrap_or((0, store.revision()));
    Ok(SnapshotReport {
        is_own: format == SnapshotFormat::Native,
        is_checked: format != SnapshotFormat::BareDatabase,
        bytes,
        revision,
        compacted: store.compacted(),
        keys: store.keys(),
        hash,
    })
}

/// Creates a data directory for a member of a new cluster from a saved snapshot. The snapshot is either the output of
/// `etcdctl snapshot save` (from this datastore or from a real etcd), or a file from a data directory's `snap/`.
/// Returns the revision of the restored store.
///
/// Members that are restored from the same snapshot with the same list of members form one cluster. That cluster has a
/// new id, so it rejects a member that still has its old directory.
///
/// Clients may have seen revisions after the snapshot, which the restore discards. So this function raises the revision
/// by `bump_revision` and compacts all history before the new revision. Such clients then get a "compacted" error and
/// relist, instead of waiting for the store to reach their revision. If `bump_revision` is 0, the revision and the
/// history stay as they are.
///
/// The data of a minipod cluster gets one more write, of [`RESTORED_KEY`].
///
/// # Errors
/// When the directory already contains a datastore, or when the snapshot is corrupt.
pub fn restore(
    saved: &Path,
    data_dir: &Path,
    name: &str,
    cluster: &Cluster,
    bump_revision: u32,
) -> Result<i64, AdminError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let _lock = lock(data_dir)?;
    if Wal::is_initialized(&*disk, &wal_dir(data_dir))? {
        return Err(AdminError::NotEmpty { dir: data_dir.to_owned() });
    }

    restrict_permissions(data_dir)?;
    let mut machine = StateMachine::new();
    read_snapshot(saved, &mut machine)?;
    let is_marked = mark_restored(&machine);
    if bump_revision > 0 {
        machine.shared().write().bump(i64::from(bump_revision) - i64::from(is_marked));
    }

    let (hash, revision) = {
        let shared = machine.shared();
        let store = shared.read();
        store.hash(0).unwrap_or((0, store.revision()))
    };
    let (identity, boot) = bootstrap::restored(data_dir, name, cluster, (revision, hash))?;
    let mut settings = Settings::new(identity);
    settings.wal.nonce_seed = random();
    initialize(&disk, data_dir, &settings, &boot, &machine)?;
    Ok(revision)
}

/// Writes [`RESTORED_KEY`] if the data is a minipod cluster's, and returns whether it did. The value is constant, because
/// members that are restored from one snapshot must have the same data.
fn mark_restored(machine: &StateMachine) -> bool {
    let shared = machine.shared();
    let mut store = shared.write();

    let cluster_keys = Range { key: b"/minipod/", range_end: b"/minipod0", limit: 1, ..Range::default() };
    let marker = Put { key: RESTORED_KEY.as_bytes(), value: b"true", ..Put::default() };
    store.range(&cluster_keys).is_ok_and(|found| found.count > 0) && store.apply_put(&marker, &mut Vec::new()).is_ok()
}

/// The format of a saved snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SnapshotFormat {
    /// A file from a data directory's `snap`.
    Native,
    /// The output of `snapshot save`, with its digest.
    EtcdSnapshot,
    /// A copy of an etcd database.
    BareDatabase,
}

fn read_snapshot(file: &Path, machine: &mut StateMachine) -> Result<SnapshotFormat, AdminError> {
    let failed = |source| AdminError::Read { file: file.to_owned(), source };
    let refused = |source| AdminError::Restore { file: file.to_owned(), source };
    let mut magic = [0; 8];
    let is_ours = File::open(file).map_err(failed)?.read_exact(&mut magic).is_ok() && magic == *b"MPODSNAP";
    if is_ours {
        // Check the whole file before `machine` is changed.
        Reader::open(&RealDisk, file)?.verify()?;
        machine.restore(&mut Reader::open(&RealDisk, file)?).map_err(refused)?;
        return Ok(SnapshotFormat::Native);
    }

    let bytes = std::fs::read(file).map_err(failed)?;
    let store = bolt::import(&bytes).map_err(|source| AdminError::InvalidSnapshot { file: file.to_owned(), source })?;
    machine.restore(&mut store.snapshot().map(Ok)).map_err(refused)?;
    Ok(if bolt::has_digest(&bytes) { SnapshotFormat::EtcdSnapshot } else { SnapshotFormat::BareDatabase })
}
