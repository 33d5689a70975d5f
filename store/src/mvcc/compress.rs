//! Compresses superseded versions of keys in the MVCC store, in three steps: select a batch, compress it, and swap it
//! in. The second step does not need the store's lock.

use super::block::{Block, StoredVersion};
use super::superseded::Garbage;
use super::{Store, Version};
use std::sync::Arc;

/// A batch of versions selected for compression.
#[derive(Debug)]
pub struct CompressionJob {
    /// The [`Store`] queue that holds the versions: 0 for `replaced` (superseded in a later revision), 1 for
    /// `short_lived` (tombstones, and versions superseded within their own transaction).
    queue: usize,
    /// Each version with the first revision at which a compaction makes it unreadable.
    versions: Vec<(i64, Version)>,
}

/// Compressed versions, for [`Store::put_compressed`].
#[derive(Debug)]
pub struct CompressedVersions {
    queue: usize,
    versions: Vec<StoredVersion>,
    block: Arc<Block>,
}

impl CompressionJob {
    /// Compresses the versions. This takes a few microseconds per version, so the store should not be locked meanwhile.
    pub fn compress(self) -> CompressedVersions {
        let (block, offsets) = Block::new(&self.versions);
        let block = Arc::new(block);
        let stored = |((_, version), offset): (&(i64, Version), u32)| {
            StoredVersion::compressed(version, offset, Arc::clone(&block))
        };
        let versions = self.versions.iter().zip(offsets).map(stored).collect();
        CompressedVersions { queue: self.queue, versions, block }
    }
}

impl Store {
    /// Chooses versions to compress: the oldest ones that are no longer current, totalling at least `min_bytes`. `None`
    /// if no queue has that many uncompressed bytes.
    pub fn to_compress(&self, min_bytes: usize) -> Option<CompressionJob> {
        [&self.replaced, &self.short_lived].into_iter().enumerate().find_map(|(queue, superseded)| {
            let uncompressed = |garbage: Garbage| match self.log.get(garbage.at) {
                Some(StoredVersion::Uncompressed(version)) => Some((garbage.dead_from, version.clone())),
                _ => None,
            };
            let versions: Vec<_> = superseded.to_compress(min_bytes).map_while(uncompressed).collect();
            (!versions.is_empty()).then_some(CompressionJob { queue, versions })
        })
    }

    /// Replaces the chosen versions with their compressed form. [`Store::sweep`], which frees compacted versions, must
    /// not have run since they were chosen, because they must still be the first uncompressed versions of their queue.
    pub fn put_compressed(&mut self, compressed: CompressedVersions) {
        let CompressedVersions { queue, versions, block } = compressed;
        let queue = if queue == 0 { &mut self.replaced } else { &mut self.short_lived };
        queue.replace_with_block(versions.len(), block);
        for stored in versions {
            self.log.replace(stored);
        }
    }
}
