//! Lazy decoding of objects in the watch cache.
//!
//! A decoded pod takes ten times the memory of its encoded form, and most objects in a large cluster are rarely read.
//! So the cache keeps only the bytes of most objects.

use std::{borrow::Cow, collections::BTreeMap, ops::Deref, sync::OnceLock};

use bytes::Bytes;
use minipod_api_types::DecodedObject;
use minipod_proto::{Kind, v1::Object};
use prost::DecodeError;

use super::pod_bytes;

/// Dereferences to an [`Object`], which is decoded on first use and then retained.
#[derive(Debug)]
pub struct LazyObject {
    kind: Kind,
    encoded: Bytes,
    /// The resourceVersion, which `encoded` lacks.
    revision: i64,
    decoded: OnceLock<Box<DecodedObject>>,
}

impl LazyObject {
    /// `object` must be what `encoded` decodes to, with `revision` as its resourceVersion.
    pub(super) fn new(kind: Kind, encoded: Bytes, revision: i64, object: Object) -> LazyObject {
        LazyObject { kind, encoded, revision, decoded: Box::new(DecodedObject::from(object)).into() }
    }

    /// An object that is not decoded yet. `encoded` must be valid.
    pub(super) fn from_bytes(kind: Kind, encoded: Bytes, revision: i64) -> LazyObject {
        LazyObject { kind, encoded, revision, decoded: OnceLock::new() }
    }

    /// The kind under which the object is stored.
    pub fn stored_kind(&self) -> Kind {
        self.kind
    }

    /// Whether the decoded object is in memory.
    pub fn is_decoded(&self) -> bool {
        self.decoded.get().is_some()
    }

    /// The object with its parsed content. From now on it stays decoded.
    pub fn decoded(&self) -> &DecodedObject {
        self.decoded.get_or_init(|| {
            let mut object = self.decode();
            object.shrink_to_fit();
            Box::new(object.into())
        })
    }

    /// The object, without keeping it decoded. This is for loops that read each object of a kind once.
    pub fn peek(&self) -> Cow<'_, Object> {
        self.decoded.get().map_or_else(|| Cow::Owned(self.decode()), |decoded| Cow::Borrowed(decoded.object()))
    }

    /// Like [`LazyObject::peek`], but for a pod it may decode only the metadata, phase and IP address (the pod's
    /// *head*).
    pub fn peek_metadata(&self) -> Cow<'_, Object> {
        if self.kind != Kind::Pod || self.is_decoded() {
            return self.peek();
        }
        let head = self.expect_valid(pod_bytes::decode(&self.encoded, pod_bytes::for_head));
        Cow::Owned(self.with_resource_version(head.into()))
    }

    /// The object's labels. It decodes nothing else, so a selector can scan many objects quickly.
    pub fn labels(&self) -> Cow<'_, BTreeMap<String, String>> {
        match self.decoded.get() {
            Some(decoded) => Cow::Borrowed(&decoded.object().meta().labels),
            None => Cow::Owned(self.expect_valid(pod_bytes::labels(&self.encoded))),
        }
    }

    /// Returns the owned object.
    pub fn into_object(mut self) -> Object {
        self.decoded.take().map_or_else(|| self.decode(), |decoded| decoded.into_object())
    }

    fn decode(&self) -> Object {
        self.with_resource_version(self.expect_valid(Object::decode_inner(self.kind, &self.encoded)))
    }

    fn with_resource_version(&self, mut object: Object) -> Object {
        if let Some(meta) = object.meta_mut() {
            meta.resource_version = self.revision.to_string();
        }
        object
    }

    /// The bytes were valid when the entry was created, so an error means a bug or memory corruption. The server must
    /// then exit, because a placeholder object could be written back to the datastore. After a restart it reloads the
    /// cache.
    fn expect_valid<T>(&self, decoded: Result<T, DecodeError>) -> T {
        decoded.unwrap_or_else(|error| panic!("the bytes of a cached {} are no longer valid: {error}", self.kind))
    }
}

impl Deref for LazyObject {
    type Target = Object;

    fn deref(&self) -> &Object {
        self.decoded().object()
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Pod, PodStatus};
    use prost::Message;

    use super::*;

    #[test]
    fn objects_of_every_kind_are_the_same_without_their_decoded_form() {
        for kind in Kind::ALL {
            let mut object = Object::empty(kind);
            object.meta_mut().expect("metadata").labels.insert("app".into(), "web".into());
            let lazy = LazyObject::from_bytes(kind, object.encode_inner().into(), 7);
            object.meta_mut().expect("metadata").resource_version = "7".into();
            assert_eq!((&*lazy.labels(), &*lazy.peek()), (&object.meta().labels, &object), "{kind}");
            assert!(!lazy.is_decoded(), "{kind}");
            assert!(*lazy == object && lazy.is_decoded(), "{kind}");
        }
    }

    #[test]
    fn the_head_of_a_pod_has_its_metadata_its_phase_and_its_address() {
        let mut head = Pod::default();
        head.metadata.get_or_insert_default().name = "web".into();
        head.status = Some(PodStatus { phase: "Failed".into(), pod_ip: "10.0.0.2".into(), ..PodStatus::default() });
        let mut pod = head.clone();
        (pod.spec_mut().node_name, pod.status_mut().reason) = ("node".into(), "Evicted".into());
        let lazy = LazyObject::from_bytes(Kind::Pod, pod.encode_to_vec().into(), 7);
        head.metadata.get_or_insert_default().resource_version = "7".into();
        assert_eq!((&*lazy.peek_metadata(), lazy.is_decoded()), (&head.into(), false));
    }
}
