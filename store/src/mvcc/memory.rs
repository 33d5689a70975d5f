//! Reports the MVCC store's memory usage, for tests. A *version* is the value of a key after one write.

use super::Store;

/// Memory usage of each part of the state, in bytes, excluding allocator overhead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Versions that are not compressed.
    pub uncompressed: usize,
    /// Compressed versions.
    pub compressed: usize,
    /// The revision log (all versions in write order), excluding the versions' content.
    pub log: usize,
    /// The keys, and the positions of their versions.
    pub index: usize,
    /// The queues of versions that are no longer current.
    pub queues: usize,
}

impl Store {
    /// Measures the memory usage of each part of the state. Scans the entire state.
    pub fn memory(&self) -> MemoryUsage {
        let (uncompressed, log) = self.log.memory();
        let replaced = self.replaced.memory();
        let short_lived = self.short_lived.memory();
        let queues = replaced.1 + short_lived.1;
        MemoryUsage { uncompressed, compressed: replaced.0 + short_lived.0, log, index: self.index.memory(), queues }
    }
}
