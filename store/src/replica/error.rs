//! Fatal errors, which stop a datastore replica.

use crate::disk::DiskError;
use crate::machine::RestoreError;
use crate::snapshot::SnapshotError;
use crate::wal::{Identity, WalError};
use std::io::ErrorKind;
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
    #[error("no usable snapshot in {}: the log begins after index {start}, and {newest}", dir.display())]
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
    #[error("the log in {} ends with entry {last}, but says that entry {commit} was committed", dir.display())]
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

impl ReplicaError {
    /// Whether the disk has failed or has become read-only. A full disk does not count.
    #[must_use]
    pub fn is_disk_failure(&self) -> bool {
        self.disk_error().is_some_and(DiskError::is_disk_failure)
    }

    /// Whether the data is damaged. A restore would not help against a full or read-only disk, a wrong flag or a newer
    /// file format, and would lose the latest writes.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        if let Some(error) = self.disk_error() {
            return error.is_disk_failure() && error.source.kind() != ErrorKind::ReadOnlyFilesystem;
        }

        !matches!(
            self,
            Self::Identity { .. } | Self::Wal(WalError::Version { .. }) | Self::Snapshot(SnapshotError::Version { .. })
        )
    }

    fn disk_error(&self) -> Option<&DiskError> {
        match self {
            Self::Disk(error) | Self::Wal(WalError::Disk(error)) | Self::Snapshot(SnapshotError::Disk(error)) => {
                Some(error)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn a_full_disk_and_a_newer_format_are_neither_damage_nor_a_disk_failure() {
        for (code, expected) in
            [(libc::EIO, (true, true)), (libc::ENOSPC, (false, false)), (libc::EROFS, (false, true))]
        {
            let error = DiskError::new("open", Path::new("wal"), std::io::Error::from_raw_os_error(code));
            let error = ReplicaError::from(WalError::Disk(error));
            assert_eq!((error.is_damage(), error.is_disk_failure()), expected, "{error}");
        }

        assert!(!ReplicaError::from(WalError::Version { file: "wal".into(), found: 9, known: 1 }).is_damage());
    }
}
