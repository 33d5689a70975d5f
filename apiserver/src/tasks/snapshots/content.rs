//! Determines whether the datastore has changed in a way that is worth a snapshot. The revision does not show that,
//! because heartbeats and restarts raise it even in an idle cluster.

use minipod_apiserver_cache::{NodeIdentity, entry::CachedObject};
use minipod_apiserver_nodes::duplicates::AGENT;
use minipod_apiserver_storage::{
    Item, PREFIX, Storage, StoreError,
    keys::{self, ParsedKey},
};
use minipod_proto::{Kind, Resource as _, base64};
use prost::Message as _;
use ring::digest::{Context, SHA256};

use crate::tasks::compaction;

/// The endpoints of this Service list the running API servers.
const API_SERVICE: &str = "default/kubernetes";

/// A digest of everything that a running cluster does not regenerate by itself. It skips, for example, the records of
/// API servers (replicas), agent connections (sessions) and allocated node resources (ledgers).
pub(super) async fn digest(storage: &Storage) -> Result<String, StoreError> {
    let mut hasher = Context::new(&SHA256);
    storage.each_page(PREFIX, 0, |items| add(&mut hasher, &items)).await?;

    Ok(base64::encode(hasher.finish().as_ref()))
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    base64::encode(ring::digest::digest(&SHA256, bytes).as_ref())
}

fn add(hasher: &mut Context, items: &[Item]) {
    for item in items {
        if let Some(version) = version(item) {
            hasher.update(&item.key);
            hasher.update(&version);
        }
    }
}

/// Bytes that differ after each relevant change of the item. `None` if the whole item is irrelevant.
pub(super) fn version(item: &Item) -> Option<Vec<u8>> {
    let revision = item.revision.to_be_bytes().to_vec();

    match keys::parse(&item.key) {
        ParsedKey::Replica(_)
        | ParsedKey::Session(_)
        | ParsedKey::NodeLease(_)
        | ParsedKey::Ledger(_)
        | ParsedKey::ConflictKey(_)
        | ParsedKey::Leader
        | ParsedKey::Timelines
        | ParsedKey::Object(Kind::Event | Kind::Lease, _) => None,
        ParsedKey::Object(Kind::Endpoints | Kind::EndpointSlice, key) if lists_api_servers(key) => None,
        ParsedKey::Unknown if item.key == compaction::mark_key() => None,
        ParsedKey::Object(Kind::Node, name) => Some(node_without_status(name, item).unwrap_or(revision)),
        ParsedKey::NodeIdentity(_) => match NodeIdentity::decode(item.value.as_slice()) {
            // A node in a local `minictl up` cluster joins without a token, and gets a new key at each start.
            Ok(identity) if identity.machine.is_empty() => Some(identity.revoked_before_us.to_be_bytes().to_vec()),
            _ => Some(revision),
        },
        _ => Some(revision),
    }
}

/// API servers with another port get an EndpointSlice of their own, `kubernetes-PORT`.
fn lists_api_servers(key: &str) -> bool {
    match key.rsplit_once('-') {
        Some((service, port)) => service == API_SERVICE && port.parse::<u16>().is_ok(),
        None => key == API_SERVICE,
    }
}

fn node_without_status(name: &str, item: &Item) -> Option<Vec<u8>> {
    let entry = CachedObject::decode(Kind::Node, name, &item.value, item.revision).ok()?;
    let node = entry.object.as_node()?;
    let meta = node.meta();

    // Each start of the agent writes a new id there.
    let mut annotations = meta.annotations.clone();
    annotations.remove(AGENT);

    serde_json::to_vec(&(&meta.uid, &meta.labels, annotations, node.spec().encode_to_vec())).ok()
}
