//! MVCC compaction, which removes old versions of keys, and the hash that shows whether two members have the same
//! state.
//!
//! A compaction only makes versions unreadable, or *dead*. The *sweep* frees their memory later, in small steps.

use super::block::{Block, Decompressor, Entry};
use super::{Log, Revision, Store};
use crate::etcd_error::EtcdError;
use std::collections::HashSet;
use std::sync::Arc;

impl Store {
    /// Makes `revision` the oldest one that can be read. [`Store::sweep`] frees the memory later.
    ///
    /// Keeps all versions from `revision` on, and for each key the one that was valid at `revision`.
    ///
    /// # Errors
    /// [`EtcdError::Compacted`] if that revision or a later one was compacted before, or [`EtcdError::FutureRevision`].
    pub fn compact(&mut self, revision: i64) -> Result<(), EtcdError> {
        if revision <= self.compacted {
            return Err(EtcdError::Compacted);
        }
        if revision > self.revision {
            return Err(EtcdError::FutureRevision);
        }
        self.compacted = revision;
        Ok(())
    }

    /// Raises the revision by `by`, as if there had been that many changes, and compacts everything before.
    pub(crate) fn bump(&mut self, by: i64) {
        self.revision = self.revision.saturating_add(by);
        self.compacted = self.revision;
    }

    /// Frees up to `max_versions` versions that compaction has made unreadable. Returns whether there are more.
    ///
    /// Watchers cannot get the event of a freed version. So the thread that delivers watch events calls this function,
    /// and only after it has delivered the events of the dead versions.
    pub fn sweep(&mut self, max_versions: usize) -> bool {
        let mut dead = Vec::new();
        let mut blocks = Decompressor::default();
        for queue in [&mut self.replaced, &mut self.short_lived] {
            while dead.len() < max_versions
                && let Some(at) = queue.pop_dead(self.compacted, &mut blocks)
            {
                if let Some(stored) = self.log.get(at) {
                    let version = stored.open(&mut blocks);
                    self.bytes = self.bytes.saturating_sub(version.encoded().len() as u64);
                    self.index.forget(version.key(), at);
                }
                dead.push(at);
            }
        }

        dead.sort_unstable();
        self.log.remove(&dead);
        self.has_garbage()
    }

    /// Whether [`Store::sweep`] has something to do.
    pub fn has_garbage(&self) -> bool {
        self.replaced.has_dead_version(self.compacted) || self.short_lived.has_dead_version(self.compacted)
    }

    /// Hashes everything that can be read up to `revision` (0 means the current revision). Returns the hash and the
    /// revision that it covers. For a given revision, members have the same hash if they have compacted to the same
    /// revision.
    ///
    /// # Errors
    /// [`EtcdError::Compacted`] or [`EtcdError::FutureRevision`].
    pub fn hash(&self, revision: i64) -> Result<(u32, i64), EtcdError> {
        self.prepare_hash(revision).map(PendingHash::finish)
    }

    /// Prepares [`Store::hash`]. The caller can then unlock the store and compute the hash, which may read a gigabyte.
    ///
    /// # Errors
    /// Like [`Store::hash`].
    pub fn prepare_hash(&self, revision: i64) -> Result<PendingHash, EtcdError> {
        let revision = if revision <= 0 { self.revision } else { revision };
        if revision < self.compacted {
            return Err(EtcdError::Compacted);
        }
        if revision > self.revision {
            return Err(EtcdError::FutureRevision);
        }

        // The hash skips dead versions, because each member sweeps them at a different time.
        let queues = [&self.replaced, &self.short_lived];
        Ok(PendingHash {
            log: self.log.clone(),
            dead: queues.iter().flat_map(|queue| queue.uncompressed_dead(self.compacted)).collect(),
            blocks_with_dead: queues
                .iter()
                .flat_map(|queue| queue.blocks_with_dead_versions(self.compacted))
                .cloned()
                .collect(),
            compacted: self.compacted,
            revision,
        })
    }
}

/// A hash that is still to be computed.
#[derive(Debug)]
pub struct PendingHash {
    log: Log,
    dead: HashSet<Revision>,
    blocks_with_dead: Vec<Arc<Block>>,
    compacted: i64,
    revision: i64,
}

impl PendingHash {
    /// Computes the hash. Returns it with the revision that it covers.
    pub fn finish(mut self) -> (u32, i64) {
        for block in &self.blocks_with_dead {
            let mut blocks = Decompressor::default();
            let bytes = blocks.read(block);
            let entries = std::iter::successors(Entry::read(bytes, 0), |entry| Entry::read(bytes, entry.end));
            self.dead.extend(entries.take_while(|entry| entry.dead_from <= self.compacted).map(|entry| entry.at));
        }

        let mut hasher = crc32fast::Hasher::new();
        for version in self.log.from(i64::MIN).take_while(|version| version.at.main <= self.revision) {
            if !self.dead.contains(&version.at) {
                hasher.update(&version.at.main.to_be_bytes());
                hasher.update(&version.at.sub.to_be_bytes());
                hasher.update(&[u8::from(version.is_tombstone)]);
                hasher.update(version.encoded());
            }
        }

        (hasher.finalize(), self.revision)
    }
}
