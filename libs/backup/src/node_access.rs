//! Restricts what a cluster node may write to a backup repository.
//!
//! A node knows the repository key. If it could forge manifests (the records of completed backups), it could make a
//! schedule's retention delete all genuine backups.

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;

use crate::{
    files::{INDEX, RepositoryFiles, SNAPSHOTS},
    format::snapshot::Snapshot,
    index::IndexFile,
    repository::Repository,
    storage::{SharedStorage, Storage, views::append_only},
};

/// The snapshot file of a volume is about 1 kB.
const MAX_SNAPSHOT_BYTES: u64 = 16 << 10;

impl Repository {
    /// The storage to give to a node that backs up volumes. It is [`append_only`], and rejects manifests, non-minipod
    /// snapshots and damage records (lists of unrestorable snapshots).
    pub fn for_node(&self) -> SharedStorage {
        append_only(Arc::new(NodeStorage(self.files.clone())))
    }
}

struct NodeStorage(RepositoryFiles);

impl Storage for NodeStorage {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        self.0.storage.list(dir)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.0.storage.read(name, range)
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let is_allowed = match name.split_once('/') {
            Some((SNAPSHOTS, _)) => {
                let snapshot = self.0.decode::<Snapshot>(&content.concat(), MAX_SNAPSHOT_BYTES);
                snapshot.is_some_and(|snapshot| snapshot.is_of_claim() && snapshot.original.is_none())
            }
            Some((INDEX, _)) => {
                self.0.decode_in::<IndexFile>(INDEX, &content.concat()).is_some_and(|file| file.damage.is_none())
            }
            _ => true,
        };
        if !is_allowed {
            let reason = "a node may write only packs, their index and the snapshots of claims";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        }

        self.0.storage.write(name, content)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.storage.remove(name)
    }
}
