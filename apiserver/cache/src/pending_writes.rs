//! Lets the watch cache skip decoding this API server's own writes.
//!
//! The reflector, which updates the cache from the datastore's watch, would otherwise decode values that the server has
//! just encoded. So a writer first registers the bytes and the decoded value here. If the reflector receives the same
//! bytes for that key, it reuses the decoded value.
//!
//! This is only an optimization. The cache changes only when the datastore reports a write, so an entry for a failed or
//! reordered write is harmless.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use minipod_apiserver_storage::ledger::Ledger;
use minipod_component_base::lock;
use minipod_proto::v1::Object;

use crate::entry::ObjectSummary;

/// Maximum number of entries, roughly what the in-flight transactions can hold. Other values are decoded normally.
const LIMIT: usize = 8_192;

/// A decoded datastore value.
#[derive(Debug)]
pub enum DecodedValue {
    /// An object, without resourceVersion, like the value in the datastore.
    Object(Box<Object>),
    /// Only the object's summary (its frequently read fields). The cache keeps the object's bytes, and decodes them on
    /// first use.
    Summary(ObjectSummary),
    /// A node's resource ledger: its allocatable and used resources.
    Ledger(Arc<Ledger>),
}

/// All in-flight writes.
#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    writes: Mutex<Writes>,
}

#[derive(Debug, Default)]
struct Writes {
    by_key: HashMap<Vec<u8>, Write>,
    next: u64,
}

#[derive(Debug)]
struct Write {
    /// Distinguishes this entry from a later one for the same key, which an earlier writer must not remove.
    number: u64,
    value: Vec<u8>,
    decoded: DecodedValue,
}

/// The writer's handle for a pending write. Dropping it removes the entry, unless [`PendingWriteGuard::written`] was
/// called.
#[derive(Debug)]
pub struct PendingWriteGuard {
    pending: Arc<PendingWrites>,
    /// `None`: there is no entry to remove.
    key: Option<Vec<u8>>,
    number: u64,
}

impl PendingWrites {
    pub fn register_write(
        self: &Arc<PendingWrites>,
        key: Vec<u8>,
        value: &[u8],
        decoded: DecodedValue,
    ) -> PendingWriteGuard {
        let mut writes = lock(&self.writes);
        let number = writes.next;
        writes.next += 1;
        if writes.by_key.len() >= LIMIT {
            return PendingWriteGuard { pending: Arc::clone(self), key: None, number };
        }

        writes.by_key.insert(key.clone(), Write { number, value: value.to_vec(), decoded });
        PendingWriteGuard { pending: Arc::clone(self), key: Some(key), number }
    }

    /// Removes the entry for a value. Returns the decoded form.
    pub fn take(&self, key: &[u8], value: &[u8]) -> Option<DecodedValue> {
        let mut writes = lock(&self.writes);
        if writes.by_key.get(key)?.value != value {
            return None;
        }
        writes.by_key.remove(key).map(|write| write.decoded)
    }

    /// Removes all entries. After a relist, the watch does not report earlier writes.
    pub fn clear(&self) {
        lock(&self.writes).by_key.clear();
    }
}

impl PendingWriteGuard {
    /// Marks the write as committed, which leaves the entry for the reflector to consume.
    pub fn written(mut self) {
        self.key = None;
    }
}

impl Drop for PendingWriteGuard {
    fn drop(&mut self) {
        let Some(key) = self.key.take() else { return };
        let mut writes = lock(&self.pending.writes);
        if writes.by_key.get(&key).is_some_and(|write| write.number == self.number) {
            writes.by_key.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger() -> DecodedValue {
        DecodedValue::Ledger(Arc::default())
    }

    #[test]
    fn a_pending_write_is_consumed_once_and_only_by_identical_bytes() {
        let pending = Arc::new(PendingWrites::default());
        pending.register_write(b"a".to_vec(), b"one", ledger()).written();
        assert!(pending.take(b"b", b"one").is_none());
        assert!(pending.take(b"a", b"another's").is_none());
        assert!(pending.take(b"a", b"one").is_some(), "it is there after others' writes of the key");
        assert!(pending.take(b"a", b"one").is_none());
    }

    #[test]
    fn a_failed_write_removes_its_pending_entry() {
        let pending = Arc::new(PendingWrites::default());
        let first = pending.register_write(b"a".to_vec(), b"one", ledger());
        let second = pending.register_write(b"a".to_vec(), b"two", ledger());
        drop(first);
        assert!(pending.take(b"a", b"one").is_none(), "the later note has its place");

        drop(second);
        assert!(pending.take(b"a", b"two").is_none());
        pending.register_write(b"a".to_vec(), b"three", ledger()).written();
        pending.clear();
        assert!(pending.take(b"a", b"three").is_none());
    }

    #[test]
    fn pending_writes_are_bounded() {
        let pending = Arc::new(PendingWrites::default());
        for index in 0..=LIMIT {
            pending.register_write(index.to_string().into_bytes(), b"", ledger()).written();
        }
        assert_eq!(lock(&pending.writes).by_key.len(), LIMIT);
        assert!(pending.take(LIMIT.to_string().as_bytes(), b"").is_none());
        assert!(pending.take(b"0", b"").is_some());
    }
}
