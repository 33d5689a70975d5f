//! A watch cache entry: one version of an object, both encoded and decoded. The cache and all its readers share it.

mod lazy;
pub mod pod_bytes;
mod summary;

use std::sync::Arc;

use bytes::{BufMut, Bytes};
pub use lazy::LazyObject;
use minipod_api_types::{DecodedObject, KindContent};
use minipod_apiserver_pki::keyring::is_encrypted;
use minipod_apiserver_storage::{StoreError, error::ApiError, keys};
use minipod_proto::{Kind, v1::Object};
use prost::encoding::{WireType, encode_key, encode_varint, string};
pub use summary::{ObjectSummary, SchedulingStatus};

use crate::field_numbers::{object_meta, pod};

/// Spare capacity for the resourceVersion that [`with_revision`] appends.
pub(crate) const SUFFIX_BYTES: usize = 24;

/// The state of an object at a revision.
#[derive(Debug)]
pub struct CachedObject {
    /// The object, with its resourceVersion.
    pub object: LazyObject,
    /// Frequently read fields, which are available without decoding the object.
    pub summary: Arc<ObjectSummary>,
    /// `namespace/name` or `name`.
    pub key: String,
    /// The encoded message of the object's kind (such as a Pod, without the `Object` around it), with its
    /// resourceVersion.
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
        let object = decode_object(kind, key, value)?;
        Ok(CachedObject::new(kind, key, object, with_revision(value, revision), revision))
    }

    /// Like [`CachedObject::decode`], but the entry keeps only the bytes until `object` is first used.
    pub(crate) fn undecoded_from(kind: Kind, key: &str, value: &[u8], revision: i64) -> Result<CachedObject, ApiError> {
        // The whole object is decoded, because `LazyObject` relies on valid bytes.
        let summary = ObjectSummary::of(&decode_object(kind, key, value)?);
        let inner = with_revision(value, revision);
        Ok(CachedObject::from_parts(key, LazyObject::from_bytes(kind, inner.clone()), summary, inner, revision))
    }

    /// Like [`CachedObject::undecoded_from`], without decoding: `summary` must be that of `value`.
    pub(crate) fn from_summary(
        kind: Kind,
        key: &str,
        summary: ObjectSummary,
        value: Vec<u8>,
        revision: i64,
    ) -> CachedObject {
        let inner = append_revision(value, revision);
        CachedObject::from_parts(key, LazyObject::from_bytes(kind, inner.clone()), summary, inner, revision)
    }

    fn from_parts(key: &str, object: LazyObject, summary: ObjectSummary, inner: Bytes, revision: i64) -> CachedObject {
        let key = key.to_owned();
        let summary = Arc::new(summary);
        let spec_revision = revision;
        CachedObject { object, summary, key, inner, revision, spec_revision, committed_us: 0, is_routine: false }
    }

    /// Creates an entry without decoding: `object` must be what `value` decodes to.
    pub(crate) fn from_decoded(kind: Kind, key: &str, object: Object, value: Vec<u8>, revision: i64) -> CachedObject {
        debug_assert_eq!(
            Object::decode_inner(kind, &value).as_ref().ok(),
            Some(&object),
            "{kind} {key}: what was written is not what was noted"
        );
        CachedObject::new(kind, key, object, append_revision(value, revision), revision)
    }

    fn new(kind: Kind, key: &str, mut object: Object, inner: Bytes, revision: i64) -> CachedObject {
        if let Some(meta) = object.meta_mut() {
            meta.resource_version = revision.to_string();
        }
        object.shrink_to_fit();
        let summary = ObjectSummary::of(&object);
        CachedObject::from_parts(key, LazyObject::new(kind, inner.clone(), object), summary, inner, revision)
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
    pub(crate) fn undecoded(&self) -> CachedObject {
        self.with_bytes(self.inner.clone())
    }

    /// `inner` may differ from this version's bytes only in the resourceVersion.
    fn with_bytes(&self, inner: Bytes) -> CachedObject {
        let object = LazyObject::from_bytes(self.object.stored_kind(), inner.clone());
        CachedObject { object, summary: Arc::clone(&self.summary), key: self.key.clone(), inner, ..*self }
    }

    /// The same object with a later revision as its resourceVersion.
    pub(crate) fn at_revision(&self, revision: i64) -> CachedObject {
        CachedObject { revision, ..self.with_bytes(with_revision(&self.inner, revision)) }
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

/// Appends `metadata.resourceVersion` to an encoded object. Protobuf merges a message field that appears twice, and the
/// last value of a scalar field is used ("Last One Wins" in its encoding guide). `metadata` has the same field number
/// in every kind.
pub fn with_revision(value: &[u8], revision: i64) -> Bytes {
    let mut bytes = Vec::with_capacity(value.len() + SUFFIX_BYTES);
    bytes.put_slice(value);
    append_revision(bytes, revision)
}

fn append_revision(mut bytes: Vec<u8>, revision: i64) -> Bytes {
    let text = revision.to_string();
    encode_key(pod::METADATA, WireType::LengthDelimited, &mut bytes);
    encode_varint(string::encoded_len(object_meta::RESOURCE_VERSION, &text) as u64, &mut bytes);
    string::encode(object_meta::RESOURCE_VERSION, &text, &mut bytes);
    Bytes::from(bytes)
}
