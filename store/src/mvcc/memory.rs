//! Reports the MVCC store's memory usage, for tests.

use super::Store;

/// The memory of each part of the state, in bytes. The allocator adds some bytes to each allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Versions that are not compressed.
    pub uncompressed: usize,
    /// Compressed versions.
    pub compressed: usize,
    /// The revision log, without the versions' content.
    pub log: usize,
    /// The keys, and the positions of their versions.
    pub index: usize,
    /// The queues of versions that are no longer current.
    pub queues: usize,
}

impl Store {
    /// The memory that each part of the state takes. Reads the whole state.
    pub fn memory(&self) -> MemoryUsage {
        let (uncompressed, log) = self.log.memory();
        let replaced = self.replaced.memory();
        let short_lived = self.short_lived.memory();
        let queues = replaced.1 + short_lived.1;
        MemoryUsage { uncompressed, compressed: replaced.0 + short_lived.0, log, index: self.index.memory(), queues }
    }
}
