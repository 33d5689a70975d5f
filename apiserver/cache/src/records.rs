//! Decodes datastore keys and values for the watch cache: API objects, and the API servers' internal records. A node's
//! *session* is the stream between its agent and one API server, and its *ledger* records its resource usage.

use std::sync::Arc;

use bytes::Bytes;
use minipod_apiserver_storage::{
    RawEvent,
    error::ApiError,
    keys::{self, ParsedKey},
    ledger::Ledger,
    level::StoredLevel,
    timelines::Timelines,
};
use minipod_proto::Kind;
use prost::Message;

use crate::{
    StoredStage,
    entry::CachedObject,
    leases::LeaseRecord,
    node_identity::NodeIdentity,
    pending_writes::{DecodedValue, PendingWrites},
    rules::registered_rules::{CONFLICT_KEYS, RegisteredRules},
};

/// The heartbeat record that each API server replica periodically writes to the datastore. Encode it with
/// [`ReplicaSummary::to_stored`].
#[derive(Clone, PartialEq, Message)]
pub struct ReplicaSummary {
    /// The address at which clients reach it.
    #[prost(string, tag = "1")]
    pub address: String,
    /// Nodes whose sessions it holds, sorted.
    #[prost(string, repeated, tag = "2")]
    pub nodes: Vec<String>,
    /// The address at which other API servers call it, as in [`SessionRecord`].
    #[prost(string, tag = "3")]
    pub relay: String,
    /// The secret that authenticates these calls.
    #[prost(string, tag = "4")]
    pub key: String,
    /// The address of its secure port, `HOST:PORT`; empty if it has none.
    #[prost(string, tag = "5")]
    pub secure: String,
    /// Its command-line flags that should match on all servers, each as `--NAME=VALUE`.
    #[prost(string, repeated, tag = "6")]
    pub flags: Vec<String>,
    /// The address of its secure port in the other IP family, `HOST:PORT`; empty if it has none.
    #[prost(string, tag = "7")]
    pub second: String,
    /// When it wrote this record, by its own clock, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "30")]
    pub written_ms: i64,
    /// Why it cannot save its scheduled datastore snapshots.
    #[prost(message, optional, tag = "31")]
    pub snapshot_failure: Option<ServerFailure>,
    /// Why it cannot renew its certificate or the kubeconfig files that it writes.
    #[prost(message, optional, tag = "32")]
    pub renewal_failure: Option<ServerFailure>,
    /// What its scrubber has found in its files.
    #[prost(message, optional, boxed, tag = "45")]
    pub scrub: Option<Box<minipod_proto::v1::DiskReport>>,
    /// Its release.
    #[prost(string, tag = "50")]
    pub version: String,
    /// The cluster levels that it supports.
    #[prost(message, optional, tag = "51")]
    pub levels: Option<minipod_proto::v1::LevelRange>,
}

/// A recurring failure of an API server's background task.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ServerFailure {
    /// When the current run of failures began, in seconds since the Unix epoch.
    #[prost(int64, tag = "1")]
    pub since_s: i64,
    /// The reason for the latest failure.
    #[prost(string, tag = "2")]
    pub reason: String,
}

/// Records which API server holds a node's session. That server writes it when the session begins.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SessionRecord {
    /// The server's id.
    #[prost(string, tag = "1")]
    pub replica: String,
    /// The address to which other API servers relay requests for the node: `http://host:port` or `https://host:port`.
    #[prost(string, tag = "2")]
    pub relay: String,
    /// The secret that they send with these requests. It proves that the sender can read the datastore.
    #[prost(string, tag = "3")]
    pub key: String,
}

/// A change with its value decoded.
pub(super) struct DecodedChange {
    pub revision: i64,
    pub content: StoreRecord,
}

/// The key and value of a change; a `None` value means a deletion. `RegisteredRules` lists the selectors of all
/// inter-pod rules, such as anti-affinity.
pub(super) enum StoreRecord {
    Object(Kind, Arc<str>, Option<Arc<CachedObject>>),
    Ledger(String, Option<Arc<Ledger>>),
    Replica(String, Option<ReplicaSummary>),
    Session(String, Option<SessionRecord>),
    NodeLease(String, Option<LeaseRecord>),
    NodeIdentity(String, Option<NodeIdentity>),
    RegisteredRules(Option<RegisteredRules>),
    Leader(Option<String>),
    EncryptionStage(Option<StoredStage>),
    Level(Option<StoredLevel>),
    Timelines(Option<Timelines>),
    /// A conflict key, which serializes the bindings that an inter-pod rule affects: its number (below
    /// [`CONFLICT_KEYS`]) and its value. The value is the id of the server that has reserved the key, or empty. `None`
    /// means a deletion.
    ConflictKey(usize, Option<Vec<u8>>),
}

/// Decodes a page of a list. Without `keeps_decoded`, the entries keep only their bytes.
pub(super) fn decode_items(items: Vec<RawEvent>, keeps_decoded: bool) -> Vec<DecodedChange> {
    let entry: MakeEntry = if keeps_decoded { CachedObject::decode_shared } else { CachedObject::undecoded_from };
    items.into_iter().filter_map(|item| decode(&item, entry)).collect()
}

/// Creates an object's cache entry from its kind, key, value and revision.
type MakeEntry = fn(Kind, &str, Bytes, i64) -> Result<CachedObject, ApiError>;

pub(super) fn decode_events(events: Vec<RawEvent>, pending: &PendingWrites) -> Vec<DecodedChange> {
    let decoded =
        |event: &RawEvent| take_own_write(event, pending).or_else(|| decode(event, CachedObject::decode_shared));
    events.iter().filter_map(decoded).collect()
}

/// Takes the decoded form of an event's value, if this server wrote the value itself.
fn take_own_write(event: &RawEvent, pending: &PendingWrites) -> Option<DecodedChange> {
    let value = event.value.clone()?;
    let decoded = pending.take(&event.key, &value)?;
    let stored = |kind, key: &str, entry| StoreRecord::Object(kind, key.into(), Some(Arc::new(entry)));
    let content = match (keys::parse(&event.key), decoded) {
        (ParsedKey::Object(kind, key), DecodedValue::Object(object)) => {
            stored(kind, key, CachedObject::from_decoded(kind, key, *object, value, event.revision))
        }
        (ParsedKey::Object(kind, key), DecodedValue::Summary(summary)) => {
            stored(kind, key, CachedObject::from_summary(kind, key, summary, value, event.revision))
        }
        (ParsedKey::Ledger(node), DecodedValue::Ledger(ledger)) => StoreRecord::Ledger(node.to_owned(), Some(ledger)),
        _ => return None,
    };
    Some(DecodedChange { revision: event.revision, content })
}

fn decode(event: &RawEvent, entry: MakeEntry) -> Option<DecodedChange> {
    let key = event.key.as_slice();
    let value = event.value.as_deref();
    let revision = event.revision;

    let content = match keys::parse(key) {
        ParsedKey::Object(kind, key) => {
            let entry = event.value.clone().map(|value| entry(kind, key, value, revision)).transpose();
            // A corrupt value is skipped: the cache keeps the object's previous state, if it has one.
            let entry = entry.inspect_err(|error| tracing::error!(%error, "an object is not served")).ok()?;
            StoreRecord::Object(kind, key.into(), entry.map(Arc::new))
        }
        ParsedKey::Ledger(node) => {
            let ledger = value.map(|value| Ledger::decode(value).map(Arc::new)).transpose();
            StoreRecord::Ledger(
                node.to_owned(),
                ledger.inspect_err(|error| tracing::error!(node, %error, "ledger")).ok()?,
            )
        }
        ParsedKey::Replica(id) => StoreRecord::Replica(id.to_owned(), decode_message(key, value)?),
        ParsedKey::Session(node) => StoreRecord::Session(node.to_owned(), decode_message(key, value)?),
        ParsedKey::NodeLease(node) => StoreRecord::NodeLease(node.to_owned(), decode_message(key, value)?),
        ParsedKey::NodeIdentity(node) => StoreRecord::NodeIdentity(node.to_owned(), decode_message(key, value)?),
        // If the registered rules cannot be decoded, the safe assumption is that they match every pod.
        ParsedKey::RegisteredRules => StoreRecord::RegisteredRules(value.map(|value| {
            RegisteredRules::decode(value).unwrap_or_else(|error| {
                tracing::error!(%error, "the registered rules are damaged: every binding writes the same conflict key");
                RegisteredRules::everything()
            })
        })),
        ParsedKey::ConflictKey(number) => StoreRecord::ConflictKey(
            number.parse().ok().filter(|number| *number < CONFLICT_KEYS)?,
            value.map(<[u8]>::to_vec),
        ),
        ParsedKey::Leader => StoreRecord::Leader(value.map(|holder| String::from_utf8_lossy(holder).into_owned())),
        ParsedKey::EncryptionStage => {
            StoreRecord::EncryptionStage(value.map(|value| StoredStage::decode(value, revision)))
        }
        // The reflector stops at a damaged level, so one can only be in the replayed history.
        ParsedKey::Level => StoreRecord::Level(value.and_then(|value| StoredLevel::decode(value, revision))),
        ParsedKey::Timelines => StoreRecord::Timelines(value.map(|value| Timelines::read(value, revision))),
        ParsedKey::PodCidr(_) | ParsedKey::Unknown => return None,
    };
    Some(DecodedChange { revision, content })
}

/// The outer `None` means a corrupt value, and the inner one a deletion.
fn decode_message<M: Message + Default>(key: &[u8], value: Option<&[u8]>) -> Option<Option<M>> {
    let decoded = value.map(M::decode).transpose();
    decoded.inspect_err(|error| tracing::warn!(key = %key.escape_ascii(), %error, "a record is damaged")).ok()
}
