//! The unit of storage in the MVCC store: the value of a key after one write, kept in its wire encoding.

use crate::wire::{KeyValue, put_varint, varint_len};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;

/// A position in the history: a revision, and the order within it. The struct is packed to save memory, because the
/// store keeps several positions for each version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(C, packed(4))]
pub struct Revision {
    /// The store's revision.
    pub main: i64,
    /// The zero-based index of the change within the revision.
    pub sub: u32,
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { main, sub } = *self;
        write!(f, "{main}.{sub}")
    }
}

/// One version of one key; etcd calls it a revision of the key. Clones share the bytes.
///
/// The bytes are the encoded `KeyValue`, so that ranges and watches copy them without encoding them again. A tombstone,
/// which records the key's removal, has only the key and the revision of the removal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The position at which the version was written.
    pub at: Revision,
    /// Whether this version is the removal of the key.
    pub is_tombstone: bool,
    encoded: Arc<[u8]>,
}

impl Version {
    /// Encodes a version. `scratch` is a temporary buffer. If the caller reuses it, only the result needs an
    /// allocation.
    pub fn new(at: Revision, is_tombstone: bool, kv: &KeyValue<'_>, scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        kv.encode(scratch);
        Self { at, is_tombstone, encoded: Arc::from(scratch.as_slice()) }
    }

    /// Creates a version from bytes returned by [`Version::encoded`].
    pub(super) fn from_encoded(at: Revision, is_tombstone: bool, encoded: &[u8]) -> Self {
        Self { at, is_tombstone, encoded: encoded.into() }
    }

    /// Restores a version from its parts in a snapshot; `None` if the bytes are not a `KeyValue` of that revision.
    pub fn from_parts(at: Revision, is_tombstone: bool, encoded: &[u8]) -> Option<Self> {
        let kv = KeyValue::decode(encoded).ok()?;
        (kv.mod_revision == at.main && !kv.key.is_empty()).then(|| Self::from_encoded(at, is_tombstone, encoded))
    }

    /// The version's fields.
    pub fn kv(&self) -> KeyValue<'_> {
        KeyValue::decode(&self.encoded).unwrap_or_default() // It was encoded or checked above.
    }

    /// The key, read without decoding the rest. It is always the first field: a tag byte, a varint length, the bytes.
    pub fn key(&self) -> &[u8] {
        let mut len = 0usize;
        for (index, &byte) in self.encoded.iter().enumerate().skip(1).take(5) {
            len |= usize::from(byte & 0x7f) << (7 * (index - 1));
            if byte < 0x80 {
                return self.encoded.get(index + 1..index + 1 + len).unwrap_or_default();
            }
        }
        &[]
    }

    /// The value, which shares this version's memory; `None` for a tombstone.
    pub fn shared_value(&self) -> Option<Bytes> {
        (!self.is_tombstone).then(|| Bytes::from_owner(Arc::clone(&self.encoded)).slice_ref(self.kv().value))
    }

    /// Whether the key was created in the revision of this version. The event of such a version has no previous value,
    /// even if an older version of the key exists.
    pub fn is_creation(&self) -> bool {
        !self.is_tombstone && self.kv().create_revision == self.at.main
    }

    /// The encoded `KeyValue`.
    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Appends this version as field `field` of a message.
    pub fn put_field(&self, out: &mut Vec<u8>, field: u64, keys_only: bool) {
        if !keys_only {
            crate::wire::put_message(out, field, &self.encoded);
            return;
        }
        let kv = KeyValue { value: &[], ..self.kv() };
        // The encoded message is short: a key and four numbers.
        crate::wire::put_nested(out, field, |out| kv.encode(out));
    }

    /// The length that [`put_field`](Version::put_field) appends for a field number below 16.
    pub fn field_len(&self) -> usize {
        1 + varint_len(self.encoded.len() as u64) + self.encoded.len()
    }

    /// Appends this version as an `Event`, with the previous version if it is given.
    pub fn put_event(&self, out: &mut Vec<u8>, field: u64, previous: Option<&Version>) {
        let type_len = usize::from(self.is_tombstone) * 2;
        let len = type_len + self.field_len() + previous.map_or(0, Version::field_len);
        put_varint(out, field << 3 | 2);
        put_varint(out, len as u64);
        if self.is_tombstone {
            // Field 1, the event's type, is 1 for DELETE. PUT is the default and needs no field.
            out.extend_from_slice(&[1 << 3, 1]);
        }

        self.put_field(out, 2, false);
        if let Some(previous) = previous {
            previous.put_field(out, 3, false);
        }
    }
}
