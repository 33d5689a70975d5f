//! Fatal errors, which stop a datastore replica.

use crate::disk::DiskError;
use crate::machine::RestoreError;
use crate::snapshot::SnapshotError;
use crate::wal::{Identity, WalError};
use std::path::PathBuf;

/// A fatal error that stops the replica. None of these is retried.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The write-ahead log cannot be read or written.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// A snapshot that is needed cannot be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A directory cannot be read.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The state machine rejects a snapshot.
    #[error("restore the snapshot at index {index}")]
    Restore {
        /// The snapshot's index.
        index: u64,
        /// The state machine's error.
        #[source]
        source: RestoreError,
    },
    /// No usable snapshot matches the log.
    #[error("no usable snapshot in {}: the log begins after index {start}, and {newest}; restore a backup, or remove this member, empty its \
             data directory and join it again", dir.display())]
    NoSnapshot {
        /// The snapshot directory.
        dir: PathBuf,
        /// The index after which the log begins.
        start: u64,
        /// Why the newest snapshot is unusable.
        newest: String,
    },
    /// The data directory belongs to another member or cluster.
    #[error("{} belongs to member {:x} of cluster {:x}, and this is member {:x} of cluster {:x}: name the right directory or the right cluster",
            dir.display(), found.member_id, found.cluster_id, expected.member_id, expected.cluster_id)]
    Identity {
        /// The directory.
        dir: PathBuf,
        /// The member that the directory belongs to.
        found: Identity,
        /// The member that is trying to open it.
        expected: Identity,
    },
    /// The log's commit index is beyond its last entry.
    #[error("the log in {} ends with entry {last}, but says that entry {commit} was committed; restore a backup or join the member again",
            dir.display())]
    Commit {
        /// The WAL directory.
        dir: PathBuf,
        /// The index of the log's last entry.
        last: u64,
        /// The commit index that the log has recorded.
        commit: u64,
    },
    /// The Raft library rejected its configuration or an operation.
    #[error("raft: {0}")]
    Raft(#[from] raft::Error),
}
