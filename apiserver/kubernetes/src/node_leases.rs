//! Synthesizes a Lease in the namespace `kube-node-lease` for each node that has had an agent. Heartbeats are not
//! stored, so these Leases are built for each request, as JSON-encoded objects (`Document`), from the time of the last
//! contact. A stored Lease of the same name takes precedence.
//!
//! Such a Lease has no revision of its own. Its resourceVersion is a revision up to which the client has all stored
//! Leases, so a watch can resume there.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::{Cache, Delivery, Filter, entry::CachedObject, wire::EncodedList};
use minipod_apiserver_http::{HttpError, ResourceRequest};
use minipod_apiserver_tunnels::sessions::Sessions;
use minipod_proto::{
    Kind,
    node_loss::is_marked_silent,
    v1::{Document, MicroTime, Object, ObjectMeta, OwnerReference, Time, watch_event::Type},
};
use serde_json::json;

const NAMESPACE: &str = "kube-node-lease";
/// Maximum interval between the renewals that a watch shows. The kubelet renews its Lease this often.
const MAX_RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// The source of the nodes' Leases.
#[derive(Clone)]
pub struct NodeLeases {
    /// Provides the nodes and the stored Leases.
    pub cache: Arc<Cache>,
    /// The node agents' control streams, with the time of each node's last contact.
    pub sessions: Arc<Sessions>,
    /// How long a node may go without a heartbeat.
    pub grace: Duration,
}

impl NodeLeases {
    /// The Lease of a node, if `key` refers to one.
    pub(super) fn get(&self, kind: Kind, key: &str) -> Option<Object> {
        let name = key.strip_prefix(NAMESPACE)?.strip_prefix('/').filter(|_| kind == Kind::Lease)?;
        let node = self.cache.get(Kind::Node, name)?;
        Some(self.of_node(&node, self.cache.revision())?.object.peek().into_owned())
    }

    /// Rejects attempts to patch or delete a synthesized Lease.
    pub(super) fn check_write(&self, kind: Kind, call: &ResourceRequest) -> Result<(), HttpError> {
        let is_change = call.namespace == NAMESPACE && matches!(call.verb, "patch" | "delete");
        if is_change && self.get(kind, &format!("{NAMESPACE}/{}", call.name)).is_some() {
            let message = format!("lease {} only shows the heartbeats of its node, and goes with that node", call.name);
            return Err(HttpError::new(405, "MethodNotAllowed", message));
        }
        Ok(())
    }

    /// Adds the Leases that a filter selects to the last page of a list.
    pub(super) fn complete(&self, list: &mut EncodedList, filter: &Filter) {
        if may_select(list.kind, filter) && list.next.is_empty() {
            list.items.extend(self.select(filter, list.revision));
            list.items.sort_by(|a, b| a.key.cmp(&b.key));
        }
    }

    /// Starts a watch for a client that has all stored Leases up to `revision`.
    pub(super) fn watch(&self, kind: Kind, filter: Filter, revision: i64) -> NodeLeaseWatch {
        let source = may_select(kind, &filter).then(|| (self.clone(), filter));
        let all = source.iter().flat_map(|(leases, filter)| leases.select(filter, revision));
        let shown = all.map(|entry| (entry.key.clone(), entry)).collect();
        NodeLeaseWatch { source, shown, revision, due: Instant::now() + self.renew_interval() }
    }

    fn renew_interval(&self) -> Duration {
        (self.grace / 4).clamp(Duration::from_secs(1), MAX_RENEW_INTERVAL)
    }

    fn select(&self, filter: &Filter, revision: i64) -> Vec<Arc<CachedObject>> {
        let nodes = self.cache.all(Kind::Node);
        let leases = nodes.iter().filter_map(|node| self.of_node(node, revision));
        leases.filter(|lease| filter.matches(lease)).map(Arc::new).collect()
    }

    fn of_node(&self, entry: &CachedObject, revision: i64) -> Option<CachedObject> {
        let key = format!("{NAMESPACE}/{}", entry.key);
        if self.cache.session_of(&entry.key).is_none() || self.cache.has(Kind::Lease, &key) {
            return None;
        }

        let object = entry.object.peek();
        let node = object.as_node()?;
        let grace_s = i64::try_from(self.grace.as_secs()).ok()?.max(1);

        // A freshly started server assumes recent contact with every node, so use the Ready condition of one that is
        // marked unreachable (*silent*).
        let renewed_s = match node.condition("Ready").filter(|_| is_marked_silent(node)) {
            Some(ready) => ready.last_transition_time?.seconds - grace_s,
            None => Time::from(minipod_clock::now() - self.sessions.silence(&entry.key, Instant::now())).seconds,
        };
        CachedObject::decode(Kind::Lease, &key, &lease(object.meta(), renewed_s, grace_s).encode_inner(), revision).ok()
    }
}

fn may_select(kind: Kind, filter: &Filter) -> bool {
    kind == Kind::Lease && ["", NAMESPACE].contains(&filter.namespace.as_str())
}

fn lease(node: &ObjectMeta, renewed_s: i64, duration_s: i64) -> Object {
    let owner = OwnerReference {
        api_version: Kind::Node.api_version().into(),
        kind: Kind::Node.name().into(),
        name: node.name.clone(),
        uid: node.uid.clone(),
        ..OwnerReference::default()
    };
    let meta = ObjectMeta {
        namespace: NAMESPACE.into(),
        name: node.name.clone(),
        // The uid must be the same on all servers, and differ from the node's.
        uid: format!("00000000{}", node.uid.get(8..).unwrap_or_default()),
        creation_timestamp: node.creation_timestamp,
        owner_references: vec![owner],
        ..ObjectMeta::default()
    };

    let renewed = MicroTime { seconds: renewed_s, nanos: 0 }.to_string();
    let mut document = Document { metadata: Some(meta), ..Document::empty(Kind::Lease) };
    let spec = json!({"holderIdentity": node.name, "leaseDurationSeconds": duration_s, "renewTime": renewed});
    document.set_content(json!({"spec": spec}));
    document.into()
}

/// Generates the node Lease events for one watch.
pub(super) struct NodeLeaseWatch {
    /// `None` if the watch selects none of these Leases.
    source: Option<(NodeLeases, Filter)>,
    /// The Leases as the client last saw them, by key.
    shown: BTreeMap<String, Arc<CachedObject>>,
    revision: i64,
    due: Instant,
}

impl NodeLeaseWatch {
    /// The events for the Leases that exist at the start of the watch.
    pub fn initial_events(&self) -> impl Iterator<Item = Delivery> {
        self.shown.values().map(|entry| event(Type::Added, entry))
    }

    /// Records that the client was sent a bookmark or an event for a stored Lease.
    pub fn note(&mut self, delivery: &Delivery) {
        self.revision = self.revision.max(delivery.revision);
        if let Some(stored) = &delivery.entry {
            self.shown.remove(&stored.key);
        }
    }

    /// Waits for the next poll of the nodes, and returns any changes. Cancel safe.
    pub async fn next(&mut self) -> Vec<Delivery> {
        let Some((leases, filter)) = &self.source else { return std::future::pending().await };
        tokio::time::sleep_until(self.due.into()).await;
        self.due = Instant::now() + leases.renew_interval();
        let mut former = std::mem::take(&mut self.shown);
        let mut events = Vec::new();

        for entry in leases.select(filter, self.revision) {
            match former.remove(&entry.key) {
                None => events.push(event(Type::Added, &entry)),
                Some(old) if content(&old) != content(&entry) => events.push(event(Type::Modified, &entry)),
                Some(_) => {}
            }
            self.shown.insert(entry.key.clone(), entry);
        }

        events.extend(former.values().map(|gone| event(Type::Deleted, gone)));
        events
    }
}

fn content(entry: &CachedObject) -> Option<&str> {
    Some(&entry.object.as_document()?.content)
}

fn event(kind: Type, entry: &Arc<CachedObject>) -> Delivery {
    Delivery { kind, entry: Some(Arc::clone(entry)), revision: entry.revision }
}
