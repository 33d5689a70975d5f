//! The MVCC store's queue of superseded key versions, in the order in which compactions free them.
//!
//! A version is *dead* when a compaction has made it unreadable. Example: a key is written at revisions 5 and 9. The
//! first version has `dead_from` 9, because reads of the revisions 5 to 8 still need it. The parameter `compacted` is
//! always the revision of the last compaction.

use super::block::{Block, Decompressor, Entry};
use super::version::Revision;
use std::collections::VecDeque;
use std::sync::Arc;

/// A version that is dead once the store is compacted at `dead_from` or later.
#[derive(Debug, Clone, Copy)]
pub struct Garbage {
    pub dead_from: i64,
    /// The revision at which the version was written.
    pub at: Revision,
    /// The length of the encoded version in bytes.
    pub len: u32,
}

/// A queue of versions, sorted by `dead_from`. The older ones are compressed (`blocks`), the newer ones are not
/// (`uncompressed`). A compressed version has no `Garbage` entry: its `dead_from` is stored in its block.
#[derive(Debug, Default)]
pub struct SupersededQueue {
    blocks: VecDeque<Arc<Block>>,
    /// The next version in the first block: its offset, and its `dead_from`.
    next: (usize, i64),
    uncompressed: VecDeque<Garbage>,
    uncompressed_bytes: usize,
}

impl SupersededQueue {
    /// Adds a version.
    pub fn push(&mut self, garbage: Garbage) {
        self.uncompressed_bytes += garbage.len as usize;
        self.uncompressed.push_back(garbage);
    }

    /// Whether the next version is dead.
    pub fn has_dead_version(&self, compacted: i64) -> bool {
        let next = if self.blocks.is_empty() {
            self.uncompressed.front().map(|next| next.dead_from)
        } else {
            Some(self.next.1)
        };
        next.is_some_and(|dead_from| dead_from <= compacted)
    }

    /// Removes the next version if it is dead, and returns its position.
    pub fn pop_dead(&mut self, compacted: i64, blocks: &mut Decompressor) -> Option<Revision> {
        if !self.has_dead_version(compacted) {
            return None;
        }

        let Some(first) = self.blocks.front() else {
            let garbage = self.uncompressed.pop_front()?;
            self.uncompressed_bytes -= garbage.len as usize;
            if self.uncompressed.capacity() > 4 * self.uncompressed.len() + 1024 {
                self.uncompressed.shrink_to(2 * self.uncompressed.len());
            }
            return Some(garbage.at);
        };

        let bytes = blocks.read(first);
        let entry = Entry::read(bytes, self.next.0)?;
        match Entry::read(bytes, entry.end) {
            Some(next) => self.next = (entry.end, next.dead_from),
            None => {
                self.blocks.pop_front();
                self.next = (0, self.blocks.front().map_or(0, |block| block.first_dead_from));
            }
        }

        Some(entry.at)
    }

    /// The dead versions that are not compressed.
    pub fn uncompressed_dead(&self, compacted: i64) -> impl Iterator<Item = Revision> {
        self.uncompressed.iter().take_while(move |garbage| garbage.dead_from <= compacted).map(|garbage| garbage.at)
    }

    /// The blocks that have dead versions.
    pub fn blocks_with_dead_versions(&self, compacted: i64) -> impl Iterator<Item = &Arc<Block>> {
        self.blocks.iter().take_while(move |block| block.first_dead_from <= compacted)
    }

    /// The oldest uncompressed versions that add up to at least `min_bytes`. Empty if the queue has fewer uncompressed
    /// bytes.
    pub fn to_compress(&self, min_bytes: usize) -> impl Iterator<Item = Garbage> {
        let enough = self.uncompressed_bytes >= min_bytes;
        let mut bytes = 0;
        self.uncompressed.iter().copied().take_while(move |garbage| {
            let wanted = enough && bytes < min_bytes;
            bytes += garbage.len as usize;
            wanted
        })
    }

    /// Replaces the first `count` versions that are not compressed with the block that contains them.
    pub fn replace_with_block(&mut self, count: usize, block: Arc<Block>) {
        self.uncompressed_bytes -= self
            .uncompressed
            .drain(..count.min(self.uncompressed.len()))
            .map(|garbage| garbage.len as usize)
            .sum::<usize>();
        if self.blocks.is_empty() {
            self.next = (0, block.first_dead_from);
        }
        self.blocks.push_back(block);
    }

    /// Memory usage in bytes: (compressed versions, the queue itself).
    pub fn memory(&self) -> (usize, usize) {
        let queue =
            self.uncompressed.capacity() * size_of::<Garbage>() + self.blocks.capacity() * size_of::<Arc<Block>>();
        (self.blocks.iter().map(|block| block.bytes()).sum(), queue)
    }
}
