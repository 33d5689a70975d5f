//! Errors of the datastore's admin commands, which verify, dump and restore data directories and snapshot files.

use crate::disk::DiskError;
use crate::machine::RestoreError;
use crate::mvcc::bolt::ImportError;
use crate::replica::{ReplicaError, wal_dir};
use crate::service::StoreError;
use crate::snapshot::SnapshotError;
use crate::wal::WalError;
use std::io;
use std::path::PathBuf;

/// Why an admin command failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The replica cannot be opened.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// The configuration is invalid, or another process is using the directory.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The directory does not contain a datastore.
    #[error("{} has no datastore: there is no log in {}", dir.display(), wal_dir(dir).display())]
    Empty {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory already contains a datastore.
    #[error("{} has a datastore already: name an empty directory", dir.display())]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
    },
    /// The saved snapshot cannot be read.
    #[error("read {}", file.display())]
    Read {
        /// The file.
        file: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is corrupt or is not a snapshot.
    #[error("{} is no snapshot of etcd or of this datastore", file.display())]
    InvalidSnapshot {
        /// The file.
        file: PathBuf,
        /// The problem with the file.
        #[source]
        source: ImportError,
    },
    /// The directory's two snapshots yield different states when the log is replayed on top of each.
    #[error(
        "{}: snapshot {} and the log after it come to revision {} with hash {}, snapshot {} to revision {} with hash {}: the directory \
         contradicts itself; restore a saved snapshot, or, in a cluster, remove this member, empty its data directory and join it again",
        dir.display(), older.index, older.revision, older.hash, newer.index, newer.revision, newer.hash
    )]
    Inconsistent {
        /// The directory.
        dir: PathBuf,
        /// The state from the older snapshot.
        older: ReplayedState,
        /// The state from the newer snapshot.
        newer: ReplayedState,
    },
    /// The state machine rejects the snapshot.
    #[error("restore {}", file.display())]
    Restore {
        /// The file.
        file: PathBuf,
        /// The state machine's error.
        #[source]
        source: RestoreError,
    },
}

/// The state that results from restoring a snapshot and replaying the log after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplayedState {
    /// The log index at which the snapshot was taken.
    pub index: u64,
    /// The store's revision after the replay.
    pub revision: i64,
    /// The hash of the keys and their history at this revision.
    pub hash: u32,
}

impl From<WalError> for AdminError {
    fn from(error: WalError) -> Self {
        Self::Replica(error.into())
    }
}

impl From<SnapshotError> for AdminError {
    fn from(error: SnapshotError) -> Self {
        Self::Replica(error.into())
    }
}

impl From<DiskError> for AdminError {
    fn from(error: DiskError) -> Self {
        Self::Replica(error.into())
    }
}
