//! Builds gRPC messages from objects that are already encoded.
//!
//! The cache keeps each object in its encoded form too. For lists, watch events and the pods of a node, the server
//! copies these bytes into the message. So it encodes an object once, however many clients watch it.
//! `minipod_apiserver_grpc::encoded` sends these messages.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use minipod_proto::{Kind, v1::ServerMessage};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};
use tonic::Status;

use crate::{
    Delivery,
    entry::{CachedObject, put_revision, revision_len},
    field_numbers::{list_response, object, pod_list, server_message, watch_event},
};

/// Maximum request size. The transport rejects a larger request with OUT_OF_RANGE before decoding it.
pub const REQUEST_LIMIT_BYTES: usize = 4 * 1024 * 1024;

/// The default size limit of an HTTP/2 frame. Each frame costs a system call.
pub const FRAME_BYTES: usize = 16 << 10;
/// A chunk of a streamed response ends with the event that takes it to this size, so that it usually fits into one
/// frame. hyper holds two chunks for a client that does not read.
pub const FULL_CHUNK_BYTES: usize = 14 << 10;

/// A value that can be written as one encoded protobuf message.
pub trait Encoded: Send + 'static {
    /// Appends the encoded message to `out`.
    fn put(&self, out: &mut impl BufMut);
}

/// A [`ListResponse`](minipod_proto::v1::ListResponse).
pub struct EncodedList {
    /// The kind of the objects.
    pub kind: Kind,
    /// The objects of this page.
    pub items: Vec<Arc<CachedObject>>,
    /// The datastore's revision at which the list was read. It is the same for all pages of a list.
    pub revision: i64,
    /// The token with which the client requests the next page; empty on the last page.
    pub next: String,
    /// The number of objects after this page; `None` on the last page, and for a list with selectors.
    pub remaining: Option<usize>,
}

/// An [`Object`](minipod_proto::v1::Object).
pub struct EncodedObject {
    /// The kind of the object.
    pub kind: Kind,
    /// The encoded message of that kind, such as a Pod.
    pub inner: Bytes,
}

/// A [`WatchEvent`](minipod_proto::v1::WatchEvent).
pub struct EncodedEvent {
    /// The kind of the objects.
    pub kind: Kind,
    /// The event, as the cache delivers it.
    pub delivery: Delivery,
}

/// A [`ServerMessage`], which the API server sends to a node agent.
pub enum EncodedMessage {
    /// All pods of a node.
    Snapshot(Vec<Arc<CachedObject>>),
    /// One pod.
    Upsert(Arc<CachedObject>),
    /// A [`Routes`](minipod_proto::v1::Routes) message (the routes to the nodes' pod CIDRs), in two chunks.
    Routes([Bytes; 2]),
    /// A [`NetworkRules`](minipod_proto::v1::NetworkRules) message (Service routing and network policies).
    NetworkRules(Bytes),
    /// Any other message.
    Plain(Box<ServerMessage>),
}

/// The encoded size of a length-delimited field: tag, length prefix and value.
fn delimited(field: u32, length: usize) -> usize {
    key_len(field) + encoded_len_varint(length as u64) + length
}

/// Writes the tag and the length of a field. The caller writes the value.
fn put_head(out: &mut impl BufMut, field: u32, length: usize) {
    encode_key(field, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}

fn put_number(out: &mut impl BufMut, field: u32, value: i64) {
    if value != 0 {
        encode_key(field, WireType::Varint, out);
        // Protobuf encodes a negative int64 in two's complement.
        encode_varint(value as u64, out);
    }
}

/// The field number in `Object` for this kind.
fn object_field(kind: Kind) -> u32 {
    match kind {
        Kind::Pod => object::POD,
        Kind::Node => object::NODE,
        Kind::Namespace => object::NAMESPACE,
        Kind::Event => object::EVENT,
        Kind::ConfigMap => object::CONFIG_MAP,
        Kind::Secret => object::SECRET,
        Kind::PriorityClass => object::PRIORITY_CLASS,
        Kind::PodDisruptionBudget => object::POD_DISRUPTION_BUDGET,
        Kind::PersistentVolumeClaim => object::PERSISTENT_VOLUME_CLAIM,
        // All other kinds are stored as JSON, in a `Document` message.
        _ => object::DOCUMENT,
    }
}

/// The size of an object's own message, such as a Pod, with its resourceVersion.
fn message_len(entry: &CachedObject) -> usize {
    entry.inner.len() + revision_len(entry.revision)
}

/// Appends an object's own message, with its resourceVersion, as the field with this number.
fn put_message(out: &mut impl BufMut, field: u32, entry: &CachedObject) {
    put_head(out, field, message_len(entry));
    out.put_slice(&entry.inner);
    put_revision(out, entry.revision);
}

/// An object's encoded size within a list.
pub fn listed_len(entry: &CachedObject) -> usize {
    delimited(list_response::ITEMS, delimited(object_field(entry.object.stored_kind()), message_len(entry)))
}

/// Appends an `Object` as the field with this number.
fn put_object(out: &mut impl BufMut, field: u32, kind: Kind, entry: &CachedObject) {
    put_head(out, field, delimited(object_field(kind), message_len(entry)));
    put_message(out, object_field(kind), entry);
}

impl Encoded for EncodedList {
    fn put(&self, out: &mut impl BufMut) {
        for entry in &self.items {
            put_object(out, list_response::ITEMS, self.kind, entry);
        }
        put_number(out, list_response::REVISION, self.revision);
        if !self.next.is_empty() {
            put_head(out, list_response::CONTINUE, self.next.len());
            out.put_slice(self.next.as_bytes());
        }
    }
}

impl Encoded for EncodedObject {
    fn put(&self, out: &mut impl BufMut) {
        put_head(out, object_field(self.kind), self.inner.len());
        out.put_slice(&self.inner);
    }
}

impl Encoded for EncodedEvent {
    fn put(&self, out: &mut impl BufMut) {
        put_number(out, watch_event::TYPE, i64::from(self.delivery.kind as i32));
        if let Some(entry) = &self.delivery.entry {
            put_object(out, watch_event::OBJECT, self.kind, entry);
        }
        put_number(out, watch_event::REVISION, self.delivery.revision);
    }
}

impl Encoded for EncodedMessage {
    fn put(&self, out: &mut impl BufMut) {
        match self {
            EncodedMessage::Snapshot(entries) => {
                let length = entries.iter().map(|entry| delimited(pod_list::ITEMS, message_len(entry))).sum();
                put_head(out, server_message::SNAPSHOT, length);
                for entry in entries {
                    put_message(out, pod_list::ITEMS, entry);
                }
            }
            EncodedMessage::Upsert(entry) => put_message(out, server_message::POD_UPSERT, entry),
            EncodedMessage::Routes(pieces) => {
                put_head(out, server_message::ROUTES, pieces.iter().map(Bytes::len).sum());
                pieces.iter().for_each(|piece| out.put_slice(piece));
            }
            EncodedMessage::NetworkRules(rules) => {
                put_head(out, server_message::NETWORK_RULES, rules.len());
                out.put_slice(rules);
            }
            EncodedMessage::Plain(message) => {
                // This cannot fail, because the buffer grows.
                let _ = message.encode(out);
            }
        }
    }
}

/// Decodes an `Encoded` message into its prost type. The generated service traits require a function for every method,
/// even for the methods that `minipod_apiserver_grpc::encoded` serves itself. Only those functions, which are never
/// called, and the tests need `decoded`.
pub fn decoded<M: Message + Default>(encoded: &impl Encoded) -> Result<M, Status> {
    let mut bytes = Vec::new();
    encoded.put(&mut bytes);
    M::decode(bytes.as_slice()).map_err(|error| Status::internal(format!("an encoded message cannot be read: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use minipod_proto::v1::{ListResponse, Object, Pod, WatchEvent, server_message, watch_event::Type};

    fn entry(name: &str) -> Arc<CachedObject> {
        let mut pod = Pod::default();
        pod.metadata.get_or_insert_default().name = name.into();
        pod.spec_mut().hostname = "h".repeat(200);
        Arc::new(CachedObject::decode(Kind::Pod, name, &pod.encode_to_vec(), 77).expect("decodes"))
    }

    #[test]
    fn assembled_messages_match_the_prost_encoding() {
        let entries = vec![entry("a"), entry("b")];
        let want: Vec<Object> = entries.iter().map(|entry| entry.object.clone()).collect();
        assert_eq!(want[0].meta().resource_version, "77");
        let list = EncodedList {
            kind: Kind::Pod,
            items: entries.clone(),
            revision: 80,
            next: "token".into(),
            remaining: None,
        };
        let got: ListResponse = decoded(&list).expect("reads");
        assert_eq!((got.items, got.revision, got.r#continue.as_str()), (want.clone(), 80, "token"));

        let delivery = Delivery { kind: Type::Deleted, entry: Some(Arc::clone(&entries[0])), revision: 79 };
        let got: WatchEvent = decoded(&EncodedEvent { kind: Kind::Pod, delivery }).expect("reads");
        assert_eq!((got.r#type(), got.object, got.revision), (Type::Deleted, Some(want[0].clone()), 79));

        let got: ServerMessage = decoded(&EncodedMessage::Snapshot(entries.clone())).expect("reads");
        let Some(server_message::Message::Snapshot(pods)) = got.message else { panic!("{got:?}") };
        assert_eq!(pods.items.into_iter().map(Object::from).collect::<Vec<_>>(), want);
        let got: ServerMessage = decoded(&EncodedMessage::Upsert(Arc::clone(&entries[1]))).expect("reads");
        let Some(server_message::Message::PodUpsert(pod)) = got.message else { panic!("{got:?}") };
        assert_eq!(Object::from(pod), want[1]);
    }

    #[test]
    fn a_resource_version_may_have_any_length() {
        for revision in [0, 9, 10, 999, 1_000, i64::MAX] {
            let entry = Arc::new(entry("a").at_revision(revision));
            let delivery = Delivery { kind: Type::Added, entry: Some(entry), revision };
            let got: WatchEvent = decoded(&EncodedEvent { kind: Kind::Pod, delivery }).expect("reads");
            assert_eq!(got.object.expect("a pod").meta().resource_version, revision.to_string());
        }
    }

    #[test]
    fn every_kind_has_its_own_field() {
        for kind in Kind::ALL {
            let value = Object::empty(kind).encode_inner();
            let entry = Arc::new(CachedObject::decode(kind, "k", &value, 5).expect("decodes"));
            let delivery = Delivery { kind: Type::Added, entry: Some(Arc::clone(&entry)), revision: 5 };
            let got: WatchEvent = decoded(&EncodedEvent { kind, delivery }).expect("reads");
            assert_eq!(got.object.as_ref(), Some(&*entry.object), "{kind}");
        }
    }
}
