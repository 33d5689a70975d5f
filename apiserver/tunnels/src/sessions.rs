//! The list of the node sessions that this API server holds. A *session* is the stream between a node's agent and an
//! API server. Other tasks use the list to reach an agent, and to learn when a node was last in contact.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use minipod_apiserver_cache::{Cache, ReplicaSummary, SessionRecord};
use minipod_apiserver_storage::{
    error::ApiError,
    level::{self, Levels},
};
use minipod_component_base::lock;
use minipod_component_base::metrics::{Gauge, Registry as Metrics};
use minipod_proto::v1::{NodeDeleted, OpenStream, ServerMessage, server_message};
use prost::Message as _;
use tokio::sync::{mpsc, watch};

use crate::{routing::TableRevisions, servers};

/// Maximum number of acknowledgements and other messages queued for one agent. A burst of status reports needs many
/// acknowledgements. Messages about pods have a queue of their own.
const CONTROL_QUEUE_CAPACITY: usize = 256;

/// How clients and other API servers find this API server.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The server's id. It is regenerated at every start.
    pub id: String,
    /// The address at which clients reach this server.
    pub address: String,
    /// The address to which other API servers relay requests.
    pub relay: String,
    /// The secret that other API servers send with relayed requests. It is regenerated at every start.
    pub key: String,
    /// The address of the TLS port, `HOST:PORT`; empty if there is none.
    pub secure: String,
    /// The TLS address in the other IP family. See [`ReplicaSummary::second`].
    pub second: String,
    /// See [`ReplicaSummary::flags`].
    pub flags: Vec<String>,
    /// The cluster levels that this server supports.
    pub levels: Levels,
}

impl Identity {
    /// This server's summary: the record in the datastore from which other API servers learn its addresses. `nodes` are
    /// the nodes whose sessions it holds.
    #[must_use]
    pub fn summary(&self, nodes: Vec<String>) -> ReplicaSummary {
        let Identity { address, relay, key, secure, second, flags, .. } = self.clone();
        ReplicaSummary {
            address,
            nodes,
            relay,
            key,
            secure,
            second,
            flags,
            version: minipod_component_base::version::full().to_owned(),
            levels: Some(level::to_api(self.levels)),
            ..ReplicaSummary::default()
        }
    }

    /// The identity of a starting server, with a random id and a random secret.
    #[must_use]
    pub fn new(address: String, relay: String) -> Identity {
        let random = || uuid::Uuid::new_v4().to_string();
        let secure = String::new();
        let second = String::new();
        Identity {
            id: random(),
            address,
            relay,
            key: random(),
            secure,
            second,
            flags: Vec::new(),
            levels: Levels::OF_THIS_RELEASE,
        }
    }
}

/// The sessions that this server holds, and the time of the last contact with each node.
pub struct Sessions {
    identity: Identity,
    cache: Arc<Cache>,
    /// The open sessions, by node. A node has at most one.
    open: Mutex<HashMap<String, Handle>>,
    /// The time of the last contact, by node. The clock is monotonic.
    contacts: Mutex<HashMap<String, Instant>>,
    /// The TLS addresses of all running API servers. Sessions send them to the agents.
    pub servers: watch::Sender<Vec<String>>,
    /// The revisions of the tables that sessions send to the agents.
    pub table_revisions: Arc<TableRevisions>,
    count: Arc<Gauge>,
}

/// The handle through which other tasks use an open session.
struct Handle {
    /// The revision at which the session began. The next session of the node has a higher one.
    revision: i64,
    /// Whether the agent knows that its Node object was deleted.
    knows_deletion: bool,
    /// The newest revision of the Service endpoints that the agent has confirmed.
    routing_revision: i64,
    /// The time before which the node's certificates were revoked ([`Cache::revoked_before_us`]), as read when the
    /// session began. If that time changes, the session must close. `None` if the agent presented no node certificate.
    revoked_before_us: Option<i64>,
    control: mpsc::Sender<Box<ServerMessage>>,
    /// Receives the reason when the session must close.
    end: watch::Sender<Option<CloseReason>>,
}

/// Why this server closes a session whose agent is still connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The node has opened a newer session on this server.
    Replaced,
    /// This server cannot reach the datastore. Another API server may reach it.
    NoStore,
    /// The cluster's address ranges have changed, so the agent must register again.
    NewRanges,
    /// The agent's certificate was revoked.
    Revoked,
}

/// A session's slot in the list of open sessions ([`Sessions`]). The session's task holds it, and dropping it removes
/// the session from the list.
pub struct SessionSlot {
    sessions: Arc<Sessions>,
    /// The name of the node.
    pub node: String,
    revision: i64,
    /// Messages that other tasks send on the session's stream. They are boxed, because a channel preallocates space for
    /// 32 messages, and an unboxed message is as large as a pod.
    pub control: mpsc::Receiver<Box<ServerMessage>>,
    /// The sender for `control`.
    pub sender: mpsc::Sender<Box<ServerMessage>>,
    /// Receives the reason when the session must close.
    pub end: watch::Receiver<Option<CloseReason>>,
}

impl Sessions {
    /// Creates an empty list.
    pub fn new(identity: Identity, cache: Arc<Cache>, metrics: &Metrics) -> Arc<Sessions> {
        Arc::new(Sessions {
            servers: watch::Sender::new(servers::running(&identity, &cache)),
            identity,
            cache,
            open: Mutex::default(),
            contacts: Mutex::default(),
            table_revisions: Arc::default(),
            count: metrics.gauge("minipod_node_sessions", &[], "Sessions of node agents held by this server."),
        })
    }

    /// The encoded record which says that a node's session is on this server.
    pub fn encoded_record(&self) -> Vec<u8> {
        let Identity { id, relay, key, .. } = &self.identity;
        let record = SessionRecord { replica: id.clone(), relay: relay.clone(), key: key.clone() };
        record.encode_to_vec()
    }

    /// Adds the session that began at this revision to the list. Closes the node's previous session.
    ///
    /// # Errors
    /// When the node already has a newer session.
    pub fn open(
        self: &Arc<Sessions>,
        node: &str,
        revision: i64,
        revoked_before_us: Option<i64>,
    ) -> Result<SessionSlot, ApiError> {
        let (sender, control) = mpsc::channel(CONTROL_QUEUE_CAPACITY);
        let (end, receiver) = watch::channel(None);
        let handle = Handle {
            revision,
            knows_deletion: false,
            routing_revision: 0,
            revoked_before_us,
            control: sender.clone(),
            end,
        };
        let mut open = lock(&self.open);
        if open.get(node).is_some_and(|other| other.revision > revision) {
            return Err(ApiError::Overtaken(format!("another session of node {node} has begun")));
        }
        if let Some(old) = open.insert(node.to_owned(), handle) {
            old.end.send_replace(Some(CloseReason::Replaced));
        }

        self.count.set(i64::try_from(open.len()).unwrap_or(i64::MAX));
        drop(open);
        self.record_contact(node);
        Ok(SessionSlot { sessions: Arc::clone(self), node: node.to_owned(), revision, control, sender, end: receiver })
    }

    /// Records that a node has loaded the Service endpoints of this revision.
    pub fn record_routing(&self, node: &str, revision: i64) {
        if let Some(handle) = lock(&self.open).get_mut(node) {
            handle.routing_revision = revision;
        }
    }

    /// Asks the agents with a session here to confirm a revision. Returns what each has confirmed so far.
    pub(crate) fn poll_routing(&self, revision: i64) -> BTreeMap<String, i64> {
        self.table_revisions.request(revision, &self.cache);
        lock(&self.open).iter().map(|(node, handle)| (node.clone(), handle.routing_revision)).collect()
    }

    /// Records a contact with the node.
    pub fn record_contact(&self, node: &str) {
        let mut contacts = lock(&self.contacts);
        match contacts.get_mut(node) {
            Some(at) => *at = Instant::now(),
            None => drop(contacts.insert(node.to_owned(), Instant::now())),
        }
    }

    /// How long ago any API server last heard from a node. A node that this server sees for the first time counts as
    /// just contacted.
    pub fn silence(&self, node: &str, now: Instant) -> Duration {
        let elsewhere = self.cache.last_contact_with_other_server(node, &self.identity.id);
        let mut contacts = lock(&self.contacts);
        let last = match contacts.get_mut(node) {
            Some(last) => last,
            None => contacts.entry(node.to_owned()).or_insert(now),
        };

        // Remember the other server's contact here, because that server's next summary omits a node whose session has
        // closed. Otherwise the node would seem unreachable at once, for example while its agent restarts.
        *last = elsewhere.map_or(*last, |at| at.max(*last));
        now.saturating_duration_since(*last)
    }

    /// The known nodes whose last recorded contact is older than `age`, sorted by name. Another server may have heard
    /// from them since, which [`Sessions::silence`] takes into account.
    pub fn nodes_without_recent_contact(&self, age: Duration, now: Instant) -> Vec<String> {
        let contacts = lock(&self.contacts);
        let quiet = contacts.iter().filter(|(_, last)| now.saturating_duration_since(**last) > age);
        let mut names: Vec<String> = quiet.map(|(name, _)| name.clone()).collect();
        names.sort_unstable();
        names
    }

    /// Closes all sessions, so that their agents connect to other API servers.
    pub fn close_all_sessions(&self, why: CloseReason) {
        for handle in lock(&self.open).values() {
            handle.end.send_replace(Some(why));
        }
    }

    /// Closes the sessions whose certificates were revoked after they began.
    pub fn close_revoked(&self) {
        for (node, handle) in lock(&self.open).iter() {
            if handle.revoked_before_us.is_some_and(|then| then != self.cache.revoked_before_us(node)) {
                handle.end.send_replace(Some(CloseReason::Revoked));
            }
        }
    }

    /// The TLS addresses of the running API servers.
    pub fn running_servers(&self) -> Vec<String> {
        servers::running(&self.identity, &self.cache)
    }

    /// Watches the addresses of the running API servers.
    pub fn watch_servers(&self) -> watch::Receiver<Vec<String>> {
        self.servers.subscribe()
    }

    /// If the set of running API servers has changed, sends it to all agents with a session here. Returns the addresses
    /// of the servers that are no longer running.
    pub fn broadcast_servers(&self) -> Vec<String> {
        let running = self.running_servers();
        if *self.servers.borrow() == running {
            return Vec::new();
        }
        let mut gone = self.servers.send_replace(running.clone());
        gone.retain(|address| !running.contains(address));
        gone
    }

    /// Sets the last contact with every node to now. Call it after a period in which this server could not notice
    /// contacts, because the old times would make all nodes seem unreachable.
    pub fn reset_contacts(&self) {
        let now = Instant::now();
        lock(&self.contacts).values_mut().for_each(|at| *at = now);
    }

    /// Forgets the last contact with each node for which `keep` returns false.
    pub fn forget(&self, keep: impl Fn(&str) -> bool) {
        lock(&self.contacts).retain(|node, _| keep(node));
    }

    /// Nodes with a session here.
    pub fn nodes(&self) -> Vec<String> {
        let mut nodes: Vec<String> = lock(&self.open).keys().cloned().collect();
        nodes.sort();
        nodes
    }

    /// Notifies each connected agent whose Node object was deleted, once per session.
    pub fn notify_deleted(&self, is_deleted: impl Fn(&str) -> bool, pods_removed_after: Duration) {
        let mut open = lock(&self.open);
        for (node, handle) in open.iter_mut().filter(|(node, handle)| !handle.knows_deletion && is_deleted(node)) {
            let seconds = i64::try_from(pods_removed_after.as_secs()).unwrap_or(i64::MAX);
            let deleted = server_message::Message::NodeDeleted(NodeDeleted { pods_removed_after_seconds: seconds });
            // If the channel is full, the next call tries again.
            handle.knows_deletion = handle.control.try_send(Box::new(ServerMessage { message: Some(deleted) })).is_ok();
            tracing::warn!(node, "the Node object was deleted while its agent is connected");
        }
    }

    /// Which API server holds a node's session, as far as this server knows.
    pub fn locate(&self, node: &str) -> SessionLocation {
        let here = lock(&self.open).get(node).map(|handle| handle.revision);
        let stored = self.cache.session_of(node).map(|seen| (seen.record, seen.revision));
        locate(here, stored, &self.identity.id)
    }

    /// Asks a node's agent to open a stream. Returns `false` if the node has no session here.
    pub async fn request_stream(&self, node: &str, open: OpenStream) -> bool {
        let Some(control) = lock(&self.open).get(node).map(|handle| handle.control.clone()) else { return false };
        let message = ServerMessage { message: Some(server_message::Message::OpenStream(open)) };
        control.send(Box::new(message)).await.is_ok()
    }

    /// The identity of this server.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }
}

/// Which API server holds a node's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionLocation {
    /// This server holds it.
    Here,
    /// Another server holds it, or held it last.
    There(Arc<SessionRecord>),
    /// No server holds it.
    Nowhere,
}

/// Compares the session that is open here (`here` is the revision at which it began) with the record in the datastore.
/// The later of the two is the node's session. `stored` comes from the cache, so it may lag. `own` is this server's id.
fn locate(here: Option<i64>, stored: Option<(Arc<SessionRecord>, i64)>, own: &str) -> SessionLocation {
    match (here, stored) {
        (Some(here), Some((_, stored))) if here >= stored => SessionLocation::Here,
        (_, Some((record, _))) if record.replica != own => SessionLocation::There(record),
        (Some(_), _) => SessionLocation::Here,
        (None, _) => SessionLocation::Nowhere,
    }
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        let mut open = lock(&self.sessions.open);
        if open.get(&self.node).is_some_and(|handle| handle.revision == self.revision) {
            open.remove(&self.node);
        }
        self.sessions.count.set(i64::try_from(open.len()).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_recently_started_session_wins() {
        let record = |replica: &str| Arc::new(SessionRecord { replica: replica.into(), ..SessionRecord::default() });
        let there = || SessionLocation::There(record("other"));
        for (here, stored, found) in [
            (None, None, SessionLocation::Nowhere),
            // The session has closed. Its record stays in the datastore and still points to this server.
            (None, Some(("own", 5)), SessionLocation::Nowhere),
            (None, Some(("other", 5)), there()),
            // The session began here, and the cache does not show its record yet.
            (Some(5), None, SessionLocation::Here),
            (Some(5), Some(("other", 4)), SessionLocation::Here),
            (Some(5), Some(("own", 5)), SessionLocation::Here),
            // The node has a later session on another server, and this server has not noticed that its own session has
            // closed.
            (Some(5), Some(("other", 6)), there()),
            // The node's next session on this server is about to replace this one.
            (Some(5), Some(("own", 6)), SessionLocation::Here),
        ] {
            let stored = stored.map(|(replica, revision)| (record(replica), revision));
            assert_eq!(locate(here, stored.clone(), "own"), found, "{here:?} {stored:?}");
        }
    }
}
