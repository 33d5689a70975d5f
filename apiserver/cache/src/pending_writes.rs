//! The objects and ledgers that this server is writing at the moment, in decoded form.
//!
//! The *feed* is the task that watches the store and updates the server's cache. It also receives the server's own
//! writes, and would decode values that the server encoded a moment ago. So a writer first leaves a *note* here, with
//! the bytes and the decoded value. If the feed gets the same bytes for that key, it takes the decoded value.
//!
//! Notes only save work. The cache changes only when the store reports a write, so a note of a failed or reordered
//! write does no harm.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use minipod_apiserver_storage::ledger::Ledger;
use minipod_component_base::lock;
use minipod_proto::v1::Object;

use crate::entry::{ObjectSummary, SUFFIX_BYTES};

/// Maximum number of notes, about as many as fit into the transactions under way. The feed decodes the values for which
/// there is no note.
const LIMIT: usize = 8_192;

/// A decoded value of the store.
#[derive(Debug)]
pub enum DecodedValue {
    /// An object, without resourceVersion, like the value in the store.
    Object(Box<Object>),
    /// Only the outline of an object. The cache then keeps the object's bytes, and decodes them at their first use.
    Summary(ObjectSummary),
    /// A node's ledger.
    Ledger(Arc<Ledger>),
}

/// The notes of all writes that are under way.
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
    /// Tells this note from a later one for the same key, which an earlier writer must not remove.
    number: u64,
    value: Vec<u8>,
    decoded: DecodedValue,
}

/// The writer's handle for a note. Dropping it removes the note, unless [`PendingWriteGuard::written`] was called.
#[derive(Debug)]
pub struct PendingWriteGuard {
    pending: Arc<PendingWrites>,
    /// `None`: there is no note to remove.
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

        let mut copy = Vec::with_capacity(value.len() + SUFFIX_BYTES);
        copy.extend_from_slice(value);
        writes.by_key.insert(key.clone(), Write { number, value: copy, decoded });
        PendingWriteGuard { pending: Arc::clone(self), key: Some(key), number }
    }

    /// Removes the note of a value. Returns the decoded form, and the value with spare capacity for its
    /// resourceVersion.
    pub fn take(&self, key: &[u8], value: &[u8]) -> Option<(DecodedValue, Vec<u8>)> {
        let mut writes = lock(&self.writes);
        if writes.by_key.get(key)?.value != value {
            return None;
        }
        writes.by_key.remove(key).map(|write| (write.decoded, write.value))
    }

    /// Removes all notes. After a list of the store, the watch does not report earlier writes.
    pub fn clear(&self) {
        lock(&self.writes).by_key.clear();
    }
}

impl PendingWriteGuard {
    /// Leaves the note to the feed, because the value was written.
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
    fn the_same_bytes_are_taken_once_and_others_never() {
        let pending = Arc::new(PendingWrites::default());
        pending.register_write(b"a".to_vec(), b"one", ledger()).written();
        assert!(pending.take(b"b", b"one").is_none());
        assert!(pending.take(b"a", b"another's").is_none());
        let (_, value) = pending.take(b"a", b"one").expect("it is there after others' writes of the key");
        assert!(value == b"one" && value.capacity() >= 3 + SUFFIX_BYTES);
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
    fn there_are_never_more_than_the_limit() {
        let pending = Arc::new(PendingWrites::default());
        for index in 0..=LIMIT {
            pending.register_write(index.to_string().into_bytes(), b"", ledger()).written();
        }
        assert_eq!(lock(&pending.writes).by_key.len(), LIMIT);
        assert!(pending.take(LIMIT.to_string().as_bytes(), b"").is_none());
        assert!(pending.take(b"0", b"").is_some());
    }
}
