//! One state of an object, decoded and encoded. The cache, the rules between pods and the services share it.

mod lazy;

use std::sync::Arc;

use bytes::{BufMut, Bytes};
pub use lazy::LazyObject;
use minipod_proto::{Kind, v1::Object};

use crate::{error::ApiError, keyring::is_encrypted, storage::StoreError};

/// Room for the resourceVersion that [`with_revision`] appends.
pub(crate) const SUFFIX_BYTES: usize = 24;

/// The state of an object at a revision.
#[derive(Debug)]
pub struct Entry {
    /// The object, with its resourceVersion. It lacks some fields if it is [brief](Entry::brief).
    pub object: LazyObject,
    /// `namespace/name` or `name`.
    pub key: String,
    /// The encoded message of the object's kind (such as a Pod, without the `Object` around it), with its
    /// resourceVersion.
    pub inner: Bytes,
    /// The revision of the last write.
    pub revision: i64,
    /// The revision of the last change of the spec. After a restart the server may know only a later revision, at which
    /// the spec was the same.
    pub spec_revision: i64,
    /// The time at which the store reported the object's creation to the cache, in microseconds since 1970. 0 if the
    /// cache did not follow the store at that time.
    pub committed_us: u64,
}

impl AsRef<Object> for Entry {
    fn as_ref(&self) -> &Object {
        &self.object
    }
}

impl Entry {
    /// Decodes a value of the store.
    ///
    /// # Errors
    /// When the value cannot be decoded, or is a Secret whose key this server lacks.
    pub fn decode(kind: Kind, key: &str, value: &[u8], revision: i64) -> Result<Entry, ApiError> {
        if kind == Kind::Secret && is_encrypted(value) {
            return Err(StoreError::locked(key).into());
        }
        let object = Object::decode_inner(kind, value).map_err(|source| ApiError::Corrupt {
            kind: kind.name(),
            key: key.to_owned(),
            source,
        })?;
        Ok(Entry::new(kind, key, object, with_revision(value, revision), revision))
    }

    /// Makes an entry without decoding: `object` must be what `value` decodes to.
    pub(crate) fn from_decoded(kind: Kind, key: &str, object: Object, value: Vec<u8>, revision: i64) -> Entry {
        debug_assert_eq!(
            Object::decode_inner(kind, &value).as_ref().ok(),
            Some(&object),
            "{kind} {key}: what was written is not what was noted"
        );
        Entry::new(kind, key, object, append_revision(value, revision), revision)
    }

    fn new(kind: Kind, key: &str, mut object: Object, inner: Bytes, revision: i64) -> Entry {
        if let Some(meta) = object.meta_mut() {
            meta.resource_version = revision.to_string();
        }
        object.shrink_to_fit();
        let (key, object) = (key.to_owned(), LazyObject::new(kind, inner.clone(), object));
        Entry { object, key, inner, revision, spec_revision: revision, committed_us: 0 }
    }

    /// Leaves the statuses and the resources of a pod's containers out of `object`, once a node has reported them.
    ///
    /// These fields are half of a decoded pod's memory, and no code that goes through many pods reads them. `inner`
    /// always has them.
    #[must_use]
    pub(crate) fn brief(mut self) -> Entry {
        self.object.make_brief();
        self
    }

    /// The entry with all fields of its object.
    #[must_use]
    pub fn complete(self: Arc<Entry>) -> Arc<Entry> {
        if self.object.is_brief() { Arc::new(self.with_object(self.object.undecoded(true))) } else { self }
    }

    /// Takes over the decoded object of `complete`, which [`Entry::complete`] has made from this entry. The next reader
    /// of this entry then need not decode it.
    pub(crate) fn take_decoded(&self, complete: Arc<Entry>) {
        if let Some(complete) = Arc::into_inner(complete) {
            self.object.take_decoded(complete.object);
        }
    }

    /// A copy that has only the encoded object, until somebody uses `object`.
    pub(crate) fn undecoded(&self) -> Entry {
        self.with_object(self.object.undecoded(false))
    }

    fn with_object(&self, object: LazyObject) -> Entry {
        Entry { object, key: self.key.clone(), inner: self.inner.clone(), ..*self }
    }

    /// The last state of an object that was deleted at a revision.
    pub(crate) fn deleted(&self, revision: i64) -> Entry {
        let inner = with_revision(&self.inner, revision);
        Entry { object: self.object.with_bytes(inner.clone()), key: self.key.clone(), inner, revision, ..*self }
    }

    /// The node of a bound pod; empty for everything else.
    pub(crate) fn node(&self) -> &str {
        self.object.as_pod().and_then(|pod| pod.node_name()).unwrap_or_default()
    }

    /// The namespace; empty for an object without one.
    pub(crate) fn namespace(&self) -> &str {
        &self.object.meta().namespace
    }
}

/// Appends `metadata.resourceVersion` to an encoded object. Protobuf merges a message field that appears twice, and the
/// last value of a scalar field counts ("Last One Wins" in its encoding guide). `metadata` is field 3 of every kind,
/// and `resourceVersion` is field 5 of `metadata`.
pub(crate) fn with_revision(value: &[u8], revision: i64) -> Bytes {
    let mut bytes = Vec::with_capacity(value.len() + SUFFIX_BYTES);
    bytes.put_slice(value);
    append_revision(bytes, revision)
}

fn append_revision(mut bytes: Vec<u8>, revision: i64) -> Bytes {
    let text = revision.to_string();
    let length = u8::try_from(text.len()).unwrap_or(0);
    bytes.put_slice(&[3 << 3 | 2, length + 2, 5 << 3 | 2, length]);
    bytes.put_slice(text.as_bytes());
    Bytes::from(bytes)
}
