//! A watch cache entry: one version of an object, both encoded and decoded. The cache and all its readers share it.

mod lazy;
pub mod pod_bytes;
mod summary;

use std::{io::Write, sync::Arc};

use bytes::{BufMut, Bytes};
pub use lazy::LazyObject;
use minipod_api_types::{DecodedObject, KindContent};
use minipod_apiserver_pki::keyring::is_encrypted;
use minipod_apiserver_storage::{StoreError, error::ApiError, keys};
use minipod_proto::{Kind, v1::Object};
use prost::encoding::{WireType, encode_key, encode_varint, key_len};
pub use summary::{ObjectSummary, SchedulingStatus};

use crate::field_numbers::{object_meta, pod};

/// The state of an object at a revision.
#[derive(Debug)]
pub struct CachedObject {
    /// The object, with its resourceVersion.
    pub object: LazyObject,
    /// Frequently read fields, which are available without decoding the object.
    pub summary: Arc<ObjectSummary>,
    /// `namespace/name` or `name`.
    pub key: String,
    /// The stored value: the encoded message of the object's kind (such as a Pod, without the `Object` around it). It
    /// lacks the resourceVersion, so that it can share its memory with the embedded datastore.
    pub inner: Bytes,
    /// The revision of the last write.
    pub revision: i64,
    /// The revision of the last spec change. After a restart the server may know only a later revision, at which the
    /// spec was the same.
    pub spec_revision: i64,
    /// The time at which the datastore reported the object's creation to the cache, in microseconds since the Unix
    /// epoch. 0 if the cache was not watching the datastore at that time.
    pub committed_us: u64,
    /// Whether the change that led to this version is known to be *routine*: a pod status update that does not affect
    /// scheduling. See `is_routine_update_of`.
    pub is_routine: bool,
}

impl AsRef<DecodedObject> for CachedObject {
    fn as_ref(&self) -> &DecodedObject {
        self.object.decoded()
    }
}

impl CachedObject {
    /// Decodes a stored value.
    ///
    /// # Errors
    /// When the value cannot be decoded, or is a *locked* Secret: one whose encryption key this server lacks.
    pub fn decode(kind: Kind, key: &str, value: &[u8], revision: i64) -> Result<CachedObject, ApiError> {
        CachedObject::decode_shared(kind, key, Bytes::copy_from_slice(value), revision)
    }

    /// Like [`CachedObject::decode`], without copying the value.
    pub(crate) fn decode_shared(kind: Kind, key: &str, value: Bytes, revision: i64) -> Result<CachedObject, ApiError> {
        let object = decode_object(kind, key, &value)?;
        Ok(CachedObject::new(kind, key, object, value, revision))
    }

    /// Like [`CachedObject::decode_shared`], but the entry keeps only the bytes until `object` is first used.
    pub(crate) fn undecoded_from(kind: Kind, key: &str, value: Bytes, revision: i64) -> Result<CachedObject, ApiError> {
        // The whole object is decoded, because `LazyObject` relies on valid bytes.
        let summary = ObjectSummary::of(&decode_object(kind, key, &value)?);
        Ok(CachedObject::from_summary(kind, key, summary, value, revision))
    }

    /// Like [`CachedObject::undecoded_from`], without decoding: `summary` must be that of `value`.
    pub(crate) fn from_summary(
        kind: Kind,
        key: &str,
        summary: ObjectSummary,
        value: Bytes,
        revision: i64,
    ) -> CachedObject {
        let object = LazyObject::from_bytes(kind, value.clone(), revision);
        CachedObject::from_parts(key, object, summary, value, revision)
    }

    fn from_parts(key: &str, object: LazyObject, summary: ObjectSummary, inner: Bytes, revision: i64) -> CachedObject {
        let key = key.to_owned();
        let summary = Arc::new(summary);
        let spec_revision = revision;
        CachedObject { object, summary, key, inner, revision, spec_revision, committed_us: 0, is_routine: false }
    }

    /// Creates an entry without decoding: `object` must be what `value` decodes to.
    pub(crate) fn from_decoded(kind: Kind, key: &str, object: Object, value: Bytes, revision: i64) -> CachedObject {
        debug_assert_eq!(
            Object::decode_inner(kind, &value).as_ref().ok(),
            Some(&object),
            "{kind} {key}: what was written is not what was noted"
        );
        CachedObject::new(kind, key, object, value, revision)
    }

    fn new(kind: Kind, key: &str, mut object: Object, inner: Bytes, revision: i64) -> CachedObject {
        if let Some(meta) = object.meta_mut() {
            meta.resource_version = revision.to_string();
        }
        object.shrink_to_fit();
        let summary = ObjectSummary::of(&object);
        CachedObject::from_parts(key, LazyObject::new(kind, inner.clone(), revision, object), summary, inner, revision)
    }

    /// Whether the change from `before` to this version is *routine*: it affects only a pod's status, and not its
    /// [`SchedulingStatus`]. Such a change is irrelevant to schedulers.
    pub(crate) fn is_routine_update_of(&self, before: &CachedObject) -> bool {
        let parts = || pod_bytes::split(&before.inner).zip(pod_bytes::split(&self.inner));
        self.summary.scheduling_status.is_some()
            && self.summary.scheduling_status == before.summary.scheduling_status
            && parts().is_some_and(|((old_without_status, _), (new_without_status, _))| {
                old_without_status == new_without_status
            })
    }

    /// A copy that holds only the encoded bytes until `object` is first used.
    #[must_use]
    pub fn undecoded(&self) -> CachedObject {
        self.at_revision(self.revision)
    }

    /// The same object with a later revision as its resourceVersion.
    pub(crate) fn at_revision(&self, revision: i64) -> CachedObject {
        let inner = self.inner.clone();
        let object = LazyObject::from_bytes(self.object.stored_kind(), inner.clone(), revision);
        CachedObject { object, summary: Arc::clone(&self.summary), key: self.key.clone(), inner, revision, ..*self }
    }

    /// The object's content as type `T`, which stays parsed as long as the object stays decoded. `None` for another
    /// kind.
    pub fn typed<T: KindContent>(&self) -> Option<&T> {
        self.object.decoded().content()
    }

    /// The node of a bound pod; empty for everything else.
    pub fn node(&self) -> &str {
        &self.summary.node
    }

    /// The namespace; empty for a cluster-scoped object.
    pub fn namespace(&self) -> &str {
        keys::namespace_of(self.object.stored_kind(), &self.key).unwrap_or_default()
    }
}

fn decode_object(kind: Kind, key: &str, value: &[u8]) -> Result<Object, ApiError> {
    if kind == Kind::Secret && is_encrypted(value) {
        return Err(StoreError::locked(key).into());
    }
    Object::decode_inner(kind, value).map_err(|source| ApiError::Corrupt { kind: kind.name(), key: key.into(), source })
}

/// An encoded object with its resourceVersion.
pub fn with_revision(value: &[u8], revision: i64) -> Bytes {
    let mut bytes = Vec::with_capacity(value.len() + revision_len(revision));
    bytes.put_slice(value);
    put_revision(&mut bytes, revision);
    bytes.into()
}

/// Appends `metadata.resourceVersion` to an encoded object. Protobuf merges a message field that appears twice, and the
/// last value of a scalar field is used ("Last One Wins" in its encoding guide). `metadata` has the same field number
/// in every kind.
pub(crate) fn put_revision(out: &mut impl BufMut, revision: i64) {
    let digits = digit_count(revision);
    encode_key(pod::METADATA, WireType::LengthDelimited, out);
    encode_varint((key_len(object_meta::RESOURCE_VERSION) + 1 + digits) as u64, out);
    encode_key(object_meta::RESOURCE_VERSION, WireType::LengthDelimited, out);
    encode_varint(digits as u64, out);

    // This cannot fail, because the buffer grows.
    let _ = write!(out.writer(), "{}", revision.unsigned_abs());
}

/// The number of bytes that [`put_revision`] appends. Both of its lengths fit into one byte.
pub(crate) fn revision_len(revision: i64) -> usize {
    key_len(pod::METADATA) + 1 + key_len(object_meta::RESOURCE_VERSION) + 1 + digit_count(revision)
}

fn digit_count(revision: i64) -> usize {
    revision.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1
}
