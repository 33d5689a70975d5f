//! Compressed blocks of old versions in the MVCC store. A *version* is the value of a key after one write, and a
//! *tombstone* is the version that records a key's removal. Only lagging watchers, snapshots and reads of old revisions
//! need a version that is no longer current. So such a version may be slow to read (a few microseconds), but should use
//! little memory.
//!
//! A version is *dead* when compaction has made it unreadable. Its memory can then be freed.

use super::version::{Revision, Version};
use crate::wire::{Fields, KeyValue, put_varint};
use std::collections::VecDeque;
use std::sync::Arc;

/// The number of decompressed blocks that a [`Decompressor`] keeps.
const RECENT_BLOCKS: usize = 16;

/// Versions that are compressed together. Similar versions in one block need space only for the bytes in which they
/// differ.
#[derive(Debug)]
pub struct Block {
    /// An LZ4 block. Decompressed, it has five fields for each version: `dead_from` minus the revision, the order
    /// within the revision, 1 for a tombstone, the length of the `KeyValue`, and the `KeyValue`. The numbers are
    /// varints.
    compressed: Box<[u8]>,
    decompressed_len: usize,
    /// The [`Entry::dead_from`] of the first version. Allows checking for dead versions without decompressing the
    /// block.
    pub(super) first_dead_from: i64,
}

/// One version in a decompressed block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub at: Revision,
    is_tombstone: bool,
    encoded: &'a [u8],
    /// The version is dead once the store is compacted at this revision or a later one.
    pub dead_from: i64,
    /// The offset of the next version.
    pub end: usize,
}

impl<'a> Entry<'a> {
    /// Reads the version at an offset of a decompressed block; `None` at the end of the block, or if the bytes are
    /// invalid.
    pub fn read(block: &'a [u8], offset: usize) -> Option<Self> {
        let mut fields = Fields::new("block", block.get(offset..).filter(|rest| !rest.is_empty())?);
        let lifetime = fields.varint().ok()?;
        let sub = fields.varint().ok()?;
        let is_tombstone = fields.varint().ok()?;
        let len = fields.varint().ok()?;
        let encoded = fields.take(len).ok()?;
        let main = KeyValue::decode(encoded).ok()?.mod_revision;
        Some(Self {
            at: Revision { main, sub: sub as u32 },
            is_tombstone: is_tombstone == 1,
            encoded,
            dead_from: main.wrapping_add(lifetime as i64),
            end: block.len() - fields.left(),
        })
    }
}

impl Block {
    /// Compresses versions, each with the revision from which it is dead. Returns the block, and the offset of each
    /// version in the decompressed block.
    pub fn new(versions: &[(i64, Version)]) -> (Self, Vec<u32>) {
        let mut bytes = Vec::new();
        let mut offsets = Vec::with_capacity(versions.len());
        for (dead_from, version) in versions {
            offsets.push(bytes.len() as u32);
            put_varint(&mut bytes, dead_from.wrapping_sub(version.at.main) as u64);
            put_varint(&mut bytes, version.at.sub.into());
            put_varint(&mut bytes, version.is_tombstone.into());
            put_varint(&mut bytes, version.encoded().len() as u64);
            bytes.extend_from_slice(version.encoded());
        }

        let block = Self {
            compressed: lz4_flex::block::compress(&bytes).into(),
            decompressed_len: bytes.len(),
            first_dead_from: versions.first().map_or(0, |(dead_from, _)| *dead_from),
        };
        (block, offsets)
    }

    /// The block's memory usage, in bytes.
    pub fn bytes(&self) -> usize {
        self.compressed.len() + size_of::<Self>()
    }
}

/// Decompresses blocks. It caches the most recent blocks, because versions of the same block are often read one after
/// the other.
#[derive(Debug, Default)]
pub struct Decompressor {
    recent: VecDeque<(Arc<Block>, Vec<u8>)>,
    bytes: usize,
}

impl Decompressor {
    /// The number of bytes decompressed so far. Callers use it to limit their work.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn read(&mut self, block: &Arc<Block>) -> &[u8] {
        let known = self.recent.iter().position(|(recent, _)| Arc::ptr_eq(recent, block));
        let index = known.unwrap_or_else(|| {
            if self.recent.len() == RECENT_BLOCKS {
                self.recent.pop_front();
            }
            // This cannot fail: the block was compressed in this process.
            let bytes = lz4_flex::block::decompress(&block.compressed, block.decompressed_len).unwrap_or_default();
            self.bytes += bytes.len();
            self.recent.push_back((Arc::clone(block), bytes));
            self.recent.len() - 1
        });
        self.recent.get(index).map_or(&[], |(_, bytes)| bytes)
    }
}

/// A version as stored in the revision log, which lists all versions in write order.
#[derive(Debug, Clone)]
pub enum StoredVersion {
    /// Not compressed. A current version shares its bytes with the index.
    Uncompressed(Version),
    /// Compressed.
    Compressed {
        /// The position at which the version was written.
        at: Revision,
        /// The lowest bit is set for a tombstone. The other bits are the offset in the decompressed block. The flag and
        /// the offset share one number so that this variant is no larger than a [`Version`].
        offset_and_tombstone: u32,
        /// The block.
        block: Arc<Block>,
    },
}

impl StoredVersion {
    /// The compressed form of a version, which is at `offset` in the decompressed block.
    pub fn compressed(version: &Version, offset: u32, block: Arc<Block>) -> Self {
        StoredVersion::Compressed {
            at: version.at,
            offset_and_tombstone: offset << 1 | u32::from(version.is_tombstone),
            block,
        }
    }

    /// The position at which the version was written.
    pub fn at(&self) -> Revision {
        match self {
            StoredVersion::Uncompressed(version) => version.at,
            StoredVersion::Compressed { at, .. } => *at,
        }
    }

    /// Whether the version is the removal of its key.
    pub fn is_tombstone(&self) -> bool {
        match self {
            StoredVersion::Uncompressed(version) => version.is_tombstone,
            StoredVersion::Compressed { offset_and_tombstone, .. } => offset_and_tombstone & 1 == 1,
        }
    }

    /// A copy of the version, decompressed if necessary.
    pub fn open(&self, blocks: &mut Decompressor) -> Version {
        self.clone().into_version(blocks)
    }

    /// The version, decompressed if necessary.
    pub fn into_version(self, blocks: &mut Decompressor) -> Version {
        match self {
            StoredVersion::Uncompressed(version) => version,
            StoredVersion::Compressed { at, offset_and_tombstone, block } => {
                let entry = Entry::read(blocks.read(&block), (offset_and_tombstone >> 1) as usize);
                Version::from_encoded(at, offset_and_tombstone & 1 == 1, entry.map_or(&[], |entry| entry.encoded))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(main: i64, sub: u32, is_tombstone: bool, value: &[u8]) -> Version {
        let kv = KeyValue { key: b"key", mod_revision: main, value, ..KeyValue::default() };
        Version::new(Revision { main, sub }, is_tombstone, &kv, &mut Vec::new())
    }

    #[test]
    fn versions_round_trip_through_compression() {
        let large = vec![7; 100_000];
        let versions = [
            (2, version(1, 0, false, b"")),
            (900, version(2, 300, false, &large)),
            (901, version(900, 1, true, b"")),
            (i64::MAX, version(i64::MAX - 1, u32::MAX, false, b"x")),
        ];
        let (block, offsets) = Block::new(&versions);
        assert!(block.bytes() < 1_000 && block.first_dead_from == 2);

        let block = Arc::new(block);
        let mut blocks = Decompressor::default();
        let mut next = 0;
        for ((dead_from, version), offset) in versions.iter().zip(offsets) {
            assert_eq!(next, offset as usize);
            let entry = Entry::read(blocks.read(&block), next).unwrap();
            assert_eq!((entry.at, entry.dead_from), (version.at, *dead_from));
            next = entry.end;
            let stored = StoredVersion::compressed(version, offset, Arc::clone(&block));
            assert_eq!((stored.at(), stored.is_tombstone()), (version.at, version.is_tombstone));
            assert_eq!(stored.open(&mut blocks), *version);
        }

        assert_eq!(Entry::read(blocks.read(&block), next), None);
        assert_eq!(blocks.bytes(), next, "the block was decompressed once");
    }

    #[test]
    fn a_decompressor_forgets_old_blocks() {
        let block = |main| Arc::new(Block::new(&[(main + 1, version(main, 0, false, b""))]).0);
        let blocks: Vec<_> = (1..100).map(block).collect();
        let mut decompressor = Decompressor::default();
        for (main, block) in (1..).zip(blocks.iter().chain(&blocks)) {
            let main = if main < 100 { main } else { main - 99 };
            assert_eq!(Entry::read(decompressor.read(block), 0).unwrap().at, Revision { main, sub: 0 });
            assert!(decompressor.recent.len() <= RECENT_BLOCKS);
        }
    }

    #[test]
    fn a_stored_version_is_small() {
        // There is one for each version in the history, often a hundred thousand.
        assert_eq!((size_of::<StoredVersion>(), size_of::<Revision>()), (32, 12));
    }
}
