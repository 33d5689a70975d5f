//! The API server's watch cache: an in-memory copy of the datastore that serves gets, lists and watches. Controllers
//! and admission read from it too. This crate never writes to the datastore.
//!
//! ```text
//! datastore ─▸ reflector ─▸ records (decode) ─▸ state ─┬▸ Cache::get, Cache::list
//!                                                      ├▸ watcher ─ queue ─▸ Subscription: one per watch
//!                                                      ├▸ history: past changes, for resumed watches
//!                                                      └▸ ChangeListener: old and new state, for internal tasks
//! ```
//!
//! - [`reflector`] is the only task and the only writer. It applies changes in revision order.
//! - [`entry`] holds one version of an object, shared through an `Arc`. Only recently used objects stay decoded; the
//!   indexes use each object's [`entry::ObjectSummary`].
//! - `secondary_index` finds objects by label, owner or port without a scan.
//! - [`wire`] builds gRPC messages from the stored bytes, so that objects are not re-encoded for each client.
//! - [`rules`] counts pods for affinity, anti-affinity and topology spread checks.
//!
//! The cache also holds internal records, such as each node's resource *ledger* (its allocatable and used resources)
//! and *session* (the stream between its agent and one API server), and each API server's heartbeat record (its
//! *summary*).
//!
//! Each value is decoded once on arrival. A corrupt value is logged and skipped.
#![forbid(unsafe_code)]

mod change;
mod counts;
mod encryption_stage;
pub mod entry;
mod field_numbers;
mod filter;
mod history;
mod leases;
mod listeners;
mod listing;
mod locked;
mod node_identity;
mod pending_writes;
mod previous_release;
mod records;
pub mod reflector;
mod routine_filter;
pub mod rules;
mod secondary_index;
mod state;
mod subscription;
#[cfg(test)]
#[path = "../../tests/support/test_rng.rs"]
mod test_rng;
mod timelines;
mod view;
mod watch_queue;
mod watcher;
pub mod wire;

use std::{
    collections::HashMap,
    ops::Bound,
    sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::{Duration, Instant},
};

use minipod_apiserver_storage::{
    ENCRYPTION, RawEvent,
    error::ApiError,
    ledger::Ledger,
    level::{Levels, StoredLevel},
};
use minipod_component_base::metrics::{Counter, Gauge, Registry};
use minipod_proto::{Kind, disruption::Counted};
use tokio::sync::{Notify, watch};

pub use change::CacheChange;
pub use encryption_stage::StoredStage;
pub use filter::Filter;
pub use leases::{LeaseRecord, ObservedLease};
pub use listeners::{ChangeListener, States};
use listing::DecodedList;
pub use locked::LockedSecrets;
pub use node_identity::NodeIdentity;
use pending_writes::PendingWrites;
pub use pending_writes::{DecodedValue, PendingWriteGuard};
pub use records::{ReplicaSummary, ServerFailure, SessionRecord};
pub use routine_filter::RoutineChangeFilter;
use state::{CacheState, key_prefix};
pub use subscription::Subscription;
pub use view::ObservedLeader;
pub use watcher::{Delivery, WatchTermination};

use crate::{
    entry::CachedObject,
    rules::{
        counter::ChangesSince,
        registered_rules::{CONFLICT_KEYS, RegisteredRules},
    },
};

/// How long a reader waits for the cache to reach the datastore's revision. Normally it is already up to date.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The latest heartbeat record of an API server replica, see [`ReplicaSummary`].
#[derive(Debug, Clone)]
pub struct ObservedReplica {
    /// The address at which clients reach it.
    pub address: String,
    /// The nodes whose agents are connected to it.
    pub nodes: Arc<[String]>,
    /// The address at which other API servers call it.
    pub relay: String,
    /// The secret that other API servers must send with their calls to it.
    pub key: String,
    /// The address of its secure port, `HOST:PORT`; empty if it has none.
    pub secure: String,
    /// Its secure address in the other IP family, see [`ReplicaSummary::second`].
    pub second: String,
    /// Its command-line flags that should match on all servers, see [`ReplicaSummary::flags`].
    pub flags: Vec<String>,
    /// When it wrote the record, see [`ReplicaSummary::written_ms`].
    pub written_ms: i64,
    /// Why its scheduled datastore snapshots fail, see [`ReplicaSummary::snapshot_failure`].
    pub snapshot_failure: Option<ServerFailure>,
    /// Why its certificate or kubeconfig renewal fails, see [`ReplicaSummary::renewal_failure`].
    pub renewal_failure: Option<ServerFailure>,
    /// What its scrubber has found in its files.
    pub scrub: Option<minipod_proto::v1::DiskReport>,
    /// Its release.
    pub version: String,
    /// The cluster levels that it supports.
    pub levels: Levels,
    /// When the summary reached this server, by this server's clock.
    pub at: Instant,
    /// The revision of the summary.
    pub revision: i64,
}

/// The API server to which a node's agent last connected.
#[derive(Debug, Clone)]
pub struct ObservedSession {
    /// The server, and how other servers reach it.
    pub record: Arc<SessionRecord>,
    /// The revision at which the session began.
    pub revision: i64,
    /// When this server learned of it, by its own clock.
    pub at: Instant,
}

/// The datastore keys that protect inter-pod rules, such as anti-affinity, as of one revision. Two bindings that could
/// together violate a rule use the same *conflict key*, so that one of their transactions fails. See
/// [`crate::rules::registered_rules`].
#[derive(Debug, Clone, Default)]
pub struct RuleKeys {
    /// The revision of the cache when the keys were read.
    pub revision: i64,
    /// The label selectors of all rules that are registered in the datastore.
    pub registered_rules: Arc<RegisteredRules>,
    /// The revision at which `registered_rules` was last written; 0 if never.
    pub registered_at: i64,
    /// The revision at which each conflict key was last written; 0 if never.
    pub conflict_keys: [i64; CONFLICT_KEYS],
    /// The reservation of each conflict key, if any.
    pub reserved: [Option<ConflictKeyReservation>; CONFLICT_KEYS],
}

/// A conflict key reservation, with which an API server that keeps losing binding races makes faster servers wait.
#[derive(Debug, Clone)]
pub struct ConflictKeyReservation {
    /// The id of the reserving server's pod binder.
    pub by: Arc<[u8]>,
    /// When this server learned of it, by its own clock.
    pub seen: Instant,
}

/// A PodDisruptionBudget with its pod counts.
pub type BudgetWithCounts = (Arc<CachedObject>, Counted);

/// Objects, and their kind.
pub type ObjectsOfKind = (Kind, Vec<Arc<CachedObject>>);

/// The cache's memory limits.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum number of changes per kind that are retained for resuming watches.
    pub history: usize,
    /// Maximum memory for these changes, across all kinds.
    pub history_bytes: usize,
    /// Maximum number of transactions queued for one watcher. A watch that falls further behind is paused or
    /// terminated.
    pub queue: usize,
    /// A client's watch is also paused when its queued objects have this stored size.
    pub queue_bytes: usize,
    /// A stalled watch with up to this many unread events is not paused. That would free little, and its client would
    /// have to relist if other objects' changes then filled the history.
    pub unpaused_events: usize,
    /// How many of the most recently written objects stay decoded.
    pub decoded: usize,
    /// The maximum stored size of those objects. Decoded, they take up to ten times as much.
    pub decoded_bytes: usize,
    /// The estimated memory for all pods in decoded form, because a controller may read them all at once.
    pub pods_bytes: usize,
}

/// How many objects of these stored sizes to read or delete at a time: `max_count` small ones, or a few large ones.
pub fn batch_size(sizes: impl IntoIterator<Item = usize>, max_count: usize) -> usize {
    const BATCH_BYTES: usize = 2 << 20;

    let largest = sizes.into_iter().max().unwrap_or(0).max(1);
    (BATCH_BYTES / largest).clamp(1, max_count)
}

impl Default for Limits {
    /// A history of 16 MiB holds 12,000 to 16,000 changes, which covers a few minutes in a busy cluster. The queue lets
    /// a connection stall for a second at 1,000 transactions a second.
    fn default() -> Limits {
        Limits {
            history: 16_384,
            history_bytes: 16 << 20,
            queue: 1_024,
            queue_bytes: 64 << 20,
            unpaused_events: 16,
            decoded: 1_024,
            decoded_bytes: 32 << 20,
            pods_bytes: usize::MAX,
        }
    }
}

/// The cache. All parts of the server share it.
pub struct Cache {
    state: RwLock<CacheState>,
    revision: watch::Sender<i64>,
    /// Why the cache is not in sync with the datastore; `None` while the reflector is healthy.
    sync_error: RwLock<Option<String>>,
    /// See [`Cache::set_disk_failure`].
    disk_failure: OnceLock<String>,
    /// See [`Cache::disconnect_watchers`].
    is_rejecting_watches: watch::Sender<bool>,
    pending_writes: Arc<PendingWrites>,
    /// See [`Cache::encryption_changed`].
    encryption: Notify,
    /// See [`Cache::settings_changed`].
    settings: Notify,
    /// See [`Cache::encryption_stage_changed`].
    network_stage: Notify,
    /// See [`Cache::level_changed`].
    level: Notify,
    /// The newest list revision for which this server has issued a continue token.
    pub paged_revision: std::sync::atomic::AtomicI64,
    metrics: Metrics,
}

struct Metrics {
    revision: Arc<Gauge>,
    watchers: Arc<Gauge>,
    terminated_watches: Arc<Counter>,
    relists: Arc<Counter>,
}

impl Cache {
    /// An empty cache; [`reflector::sync_with_store`] fills it.
    pub fn new(limits: Limits, registry: &Registry) -> Arc<Cache> {
        let metrics = Metrics {
            revision: registry.gauge(
                "minipod_cache_revision",
                &[],
                "The datastore's revision that the cache has reached.",
            ),
            watchers: registry.gauge("minipod_watchers", &[], "Open watches, those of node sessions included."),
            terminated_watches: registry.counter(
                "minipod_watchers_cut_total",
                &[],
                "Watches ended because they were too slow.",
            ),
            relists: registry.counter("minipod_cache_lists_total", &[], "Times that the cache was filled by a list."),
        };

        Arc::new(Cache {
            state: RwLock::new(CacheState::new(limits)),
            revision: watch::Sender::new(0),
            sync_error: RwLock::new(Some("the first list of the datastore is not done yet".into())),
            disk_failure: OnceLock::new(),
            is_rejecting_watches: watch::Sender::new(false),
            pending_writes: Arc::default(),
            encryption: Notify::new(),
            settings: Notify::new(),
            network_stage: Notify::new(),
            level: Notify::new(),
            paged_revision: 0.into(),
            metrics,
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, CacheState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, CacheState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cache has all changes up to this revision. It is 0 until the cache has caught up with the datastore's state
    /// at server startup.
    pub fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    /// The cluster's level. It is the first level until the cache has read the datastore.
    pub fn level(&self) -> StoredLevel {
        self.read().level
    }

    /// Waits until [`Cache::level`] may have changed. Only one task may wait. Cancel safe.
    pub async fn level_changed(&self) {
        self.level.notified().await;
    }

    /// Why the cache cannot follow the datastore; `None` while both are healthy.
    pub fn unhealthy_reason(&self) -> Option<String> {
        let sync_error = || self.sync_error.read().unwrap_or_else(PoisonError::into_inner).clone();

        self.disk_failure.get().cloned().or_else(sync_error)
    }

    /// Records that the disk of the embedded datastore has failed. The cache is then unhealthy until the process exits,
    /// even if reads still work.
    pub fn set_disk_failure(&self, failure: String) {
        let _ = self.disk_failure.set(failure);
    }

    /// How the disk of the embedded datastore has failed.
    pub fn disk_failure(&self) -> Option<&str> {
        self.disk_failure.get().map(String::as_str)
    }

    fn set_sync_error(&self, sync_error: Option<String>) {
        let mut present = self.sync_error.write().unwrap_or_else(PoisonError::into_inner);
        if sync_error.is_none() {
            self.is_rejecting_watches.send_replace(false);
        }
        *present = sync_error;
    }

    /// Terminates client watches, and rejects new ones until the reflector recovers. Otherwise watchers would silently
    /// miss changes made through other API servers. A server that knows of no other replica keeps its watches.
    pub fn disconnect_watchers(&self) {
        // A server that has restarted may still have the summary of its earlier process, with the same address.
        let relays: Vec<String> = self.replicas().into_values().map(|seen| seen.relay).collect();

        // The lock keeps the reflector from recovering between the check and the update.
        let sync_error = self.sync_error.read().unwrap_or_else(PoisonError::into_inner);
        if sync_error.is_some() && relays.windows(2).any(|pair| pair[0] != pair[1]) {
            self.is_rejecting_watches.send_replace(true);
        }
    }

    /// Waits until client watches must be terminated, see [`Cache::disconnect_watchers`]. Returns the error for them.
    pub async fn watchers_disconnected(&self) -> ApiError {
        // This cannot fail: the cache owns the sender.
        let _ = self.is_rejecting_watches.subscribe().wait_for(|is_rejecting_watches| *is_rejecting_watches).await;
        ApiError::Unavailable("this API server cannot reach its datastore: watch at another one".into())
    }

    /// Waits until the cache has all changes up to a revision.
    ///
    /// # Errors
    /// When it takes longer than 5 s. The message distinguishes a slow cache from a stalled one.
    pub async fn wait_for_revision(&self, revision: i64) -> Result<(), ApiError> {
        let before = self.revision();
        let mut known = self.revision.subscribe();
        let reached = tokio::time::timeout(CATCH_UP_TIMEOUT, known.wait_for(|known| *known >= revision)).await;
        if matches!(reached, Ok(Ok(_))) {
            return Ok(());
        }

        let why = self.unhealthy_reason().unwrap_or_else(|| match self.revision() {
            now if now == before => format!("the cache is behind, and stands still at revision {now}"),
            now => format!("the cache is behind, and has only come from revision {before} to {now}"),
        });
        Err(ApiError::Unavailable(format!("revision {revision} was not reached within 5 s: {why}")))
    }

    /// Waits until the cache has listed the datastore and replayed its history. Before that, it is empty or outdated.
    ///
    /// # Errors
    /// As [`Cache::wait_for_revision`].
    pub async fn wait_until_loaded(&self) -> Result<(), ApiError> {
        if self.revision() > 0 { Ok(()) } else { self.wait_for_revision(1).await }
    }

    /// Waits until the cache has a later revision than this one. Cancel safe.
    pub async fn wait_past_revision(&self, revision: i64) {
        // This cannot fail: the cache owns the sender.
        let _ = self.revision.subscribe().wait_for(|known| *known > revision).await;
    }

    /// Waits until the cluster's settings may have changed. Only one task may wait.
    pub async fn settings_changed(&self) {
        self.settings.notified().await;
    }

    /// Waits until the datastore's encryption settings, or the set of Secrets that this server cannot decrypt, may have
    /// changed. Only one task may call this, because a change wakes only one. Cancel safe.
    pub async fn encryption_changed(&self) {
        self.encryption.notified().await;
    }

    /// One object.
    pub fn get(&self, kind: Kind, key: &str) -> Option<Arc<CachedObject>> {
        self.read().kind(kind).objects.get(key).cloned()
    }

    /// Whether the pods are within [`Limits::pods_bytes`].
    pub fn has_room_for_pods(&self) -> bool {
        let state = self.read();
        state.pods_bytes < state.limits.pods_bytes
    }

    /// The stored sizes of the first objects whose keys come after `key`.
    pub fn sizes_after(&self, kind: Kind, key: &str, count: usize) -> Vec<usize> {
        let state = self.read();
        let later = state.kind(kind).objects.range::<str, _>((Bound::Excluded(key), Bound::Unbounded));
        later.take(count).map(|(_, entry)| entry.inner.len()).collect()
    }

    /// The number of objects of a kind.
    pub fn count(&self, kind: Kind) -> usize {
        self.read().kind(kind).objects.len()
    }

    /// A revision after which no object of this kind has changed.
    pub fn changed_at(&self, kind: Kind) -> i64 {
        self.read().kind(kind).changed_at
    }

    /// Whether an object exists.
    pub fn has(&self, kind: Kind, key: &str) -> bool {
        self.read().kind(kind).objects.contains_key(key)
    }

    /// The nodes that have a `NoExecute` taint or are marked unreachable, sorted by name.
    pub fn evicting_nodes(&self) -> Vec<Arc<CachedObject>> {
        let state = self.read();
        state.evicting_nodes.iter().filter_map(|name| state.kind(Kind::Node).get(name).cloned()).collect()
    }

    /// Frees the decoded objects of each kind that has many or large ones. They are decoded again on demand.
    pub fn drop_decoded(&self) {
        /// Number of objects handled per lock acquisition.
        const CHUNK_SIZE: usize = 256;
        for kind in [Kind::Custom].into_iter().chain(Kind::ALL) {
            let state = self.read();
            let objects = &state.kind(kind).objects;
            let limits = state.limits;
            let decoded: Vec<_> = objects.values().filter(|entry| entry.object.is_decoded()).cloned().collect();
            drop(state);

            let bytes: usize = decoded.iter().map(|entry| entry.inner.len()).sum();
            if decoded.len() > limits.decoded || bytes > limits.decoded_bytes {
                for chunk in decoded.chunks(CHUNK_SIZE) {
                    let mut state = self.write();
                    chunk.iter().for_each(|entry| state.drop_decoded(kind, entry));
                }
            }
        }
    }

    /// Several objects of a kind under one lock.
    pub fn get_many<'a>(&self, kind: Kind, keys: impl Iterator<Item = &'a str>) -> Vec<Option<Arc<CachedObject>>> {
        let state = self.read();
        let objects = &state.kind(kind).objects;
        keys.map(|key| objects.get(key).cloned()).collect()
    }

    /// The objects of a kind that match a filter, in key order, and the cache's revision.
    pub fn list(&self, kind: Kind, filter: &Filter) -> (Vec<Arc<CachedObject>>, i64) {
        let state = self.read();
        let mut entries = state.candidates(kind, filter);
        let revision = state.revision;

        // The selectors may have to decode many objects, and the reflector must not wait for that.
        drop(state);
        entries.retain(|entry| filter.selects_entry(entry));
        (entries, revision)
    }

    /// A PodDisruptionBudget's pod counts; `None` if the cache has no such budget.
    pub fn counted(&self, budget: &CachedObject) -> Option<Counted> {
        self.read().counted(budget.namespace(), &budget.key)
    }

    /// A namespace's PodDisruptionBudgets with their pod counts, and one pod, all read at the same revision.
    pub fn budgets_and_pod(&self, namespace: &str, pod: &str) -> (Vec<BudgetWithCounts>, Option<Arc<CachedObject>>) {
        let state = self.read();
        let prefix = format!("{namespace}/");
        let budgets = state.kind(Kind::PodDisruptionBudget).with_prefix(&prefix);
        let counted = budgets.filter_map(|entry| Some((Arc::clone(entry), state.counted(namespace, &entry.key)?)));
        (counted.collect(), state.kind(Kind::Pod).objects.get(pod).cloned())
    }

    /// All objects of a kind, in key order.
    pub fn all(&self, kind: Kind) -> Vec<Arc<CachedObject>> {
        self.read().kind(kind).objects.values().cloned().collect()
    }

    /// The objects of a kind that match a predicate, which must be fast and must not use the cache. Updates continue
    /// during the scan, so the result is not a consistent snapshot.
    pub fn all_where(&self, kind: Kind, is_wanted: impl Fn(&CachedObject) -> bool) -> Vec<Arc<CachedObject>> {
        /// Number of objects handled per lock acquisition.
        const CHUNK_SIZE: usize = 1_024;
        let mut wanted = Vec::new();
        let mut start = Bound::<Arc<str>>::Unbounded;
        loop {
            let state = self.read();
            let mut rest = state.kind(kind).objects.range::<Arc<str>, _>((start, Bound::Unbounded));
            let entries = rest.by_ref().take(CHUNK_SIZE).map(|(_, entry)| entry);
            wanted.extend(entries.filter(|entry| is_wanted(entry)).cloned());

            let Some((next, _)) = rest.next() else { return wanted };
            start = Bound::Included(Arc::clone(next));
        }
    }

    /// All pods that are bound to a node.
    pub fn pods_of(&self, node: &str) -> Vec<Arc<CachedObject>> {
        self.read().pods_of(node)
    }

    /// Names of the nodes that have bound pods.
    pub fn nodes_with_pods(&self) -> Vec<String> {
        self.read().pods_by_node.keys().cloned().collect()
    }

    /// The objects of all kinds in a namespace. An empty name selects the whole cluster.
    pub fn in_namespace(&self, namespace: &str) -> Vec<ObjectsOfKind> {
        let state = self.read();
        let prefix = key_prefix(namespace);

        [Kind::Custom]
            .into_iter()
            .chain(Kind::ALL)
            .map(|kind| {
                // The key of a custom resource does not begin with its namespace.
                let kind_prefix = if kind == Kind::Custom { "" } else { prefix.as_str() };
                let entries = state
                    .kind(kind)
                    .with_prefix(kind_prefix)
                    .filter(|entry| namespace.is_empty() || entry.namespace() == namespace)
                    .cloned()
                    .collect();
                (kind, entries)
            })
            .collect()
    }

    /// Whether a namespace still has objects.
    pub fn namespace_in_use(&self, namespace: &str) -> bool {
        let has_locked = self.read().locked.first_in(namespace).is_some();
        has_locked || self.in_namespace(namespace).iter().any(|(_, entries)| !entries.is_empty())
    }

    /// The nodes' ledgers with their modification revisions, all read under one lock.
    pub fn ledgers<'a>(&self, nodes: impl Iterator<Item = &'a str>) -> Vec<Option<(Arc<Ledger>, i64)>> {
        let state = self.read();
        nodes.map(|node| state.ledgers.get(node).cloned()).collect()
    }

    /// The keys that protect inter-pod rules.
    pub fn rule_keys(&self) -> RuleKeys {
        let state = self.read();
        RuleKeys { revision: state.revision, ..state.rule_keys.clone() }
    }

    /// The changes to objects of a kind after a revision. If some are no longer retained, returns all current objects
    /// instead (for pods, only the bound ones).
    pub fn changes_since(&self, kind: Kind, since: i64) -> ChangesSince {
        self.read().changes_since(kind, since)
    }

    /// The last revision at which a namespace was created or had its labels changed.
    pub fn namespaces_relabelled(&self) -> i64 {
        self.read().namespaces_relabelled
    }

    /// When this server last learned that a node is connected to an API server other than `own`.
    pub fn last_contact_with_other_server(&self, node: &str, own: &str) -> Option<Instant> {
        let state = self.read();
        let others = state.replicas.iter().filter(|(id, _)| *id != own);

        // The nodes in a summary are sorted. The search must be fast, because this runs for every node, every second.
        let connected =
            others.filter(|(_, seen)| seen.nodes.binary_search_by(|known| known.as_str().cmp(node)).is_ok());

        // A session that has just begun is in no summary yet, but has a record.
        let session_started = state.sessions.get(node).filter(|seen| seen.record.replica != own).map(|seen| seen.at);

        // An agent registers before its session begins. The only sign of that is that the node stops being marked
        // unreachable.
        let recovered = state.node_recoveries.get(node).copied();
        connected.map(|(_, seen)| seen.at).chain(session_started).chain(recovered).max()
    }

    /// The latest summaries of all API servers, including this one, by id.
    pub fn replicas(&self) -> HashMap<String, ObservedReplica> {
        self.read().replicas.clone()
    }

    /// Whether any API server's latest summary matches a predicate.
    pub fn has_replica(&self, condition: impl Fn(&ObservedReplica) -> bool) -> bool {
        self.read().replicas.values().any(condition)
    }

    /// The API server to which a node's agent last connected.
    pub fn session_of(&self, node: &str) -> Option<ObservedSession> {
        self.read().sessions.get(node).cloned()
    }

    /// The record of a node's machine and keys. It is empty if the datastore has none.
    pub fn node_identity(&self, node: &str) -> NodeIdentity {
        self.read().identities.get(node).cloned().unwrap_or_default()
    }

    /// The node's certificates issued before this time are revoked. In microseconds since the Unix epoch; 0 if none
    /// are.
    pub fn revoked_before_us(&self, node: &str) -> i64 {
        self.read().identities.get(node).map_or(0, |identity| identity.revoked_before_us)
    }

    /// Names of nodes that have a session record but do not exist, each with the revision of the record.
    pub fn orphaned_sessions(&self) -> Vec<(String, i64)> {
        let state = self.read();
        state
            .sessions
            .iter()
            .filter(|(node, _)| state.kind(Kind::Node).get(node).is_none())
            .map(|(node, seen)| (node.clone(), seen.revision))
            .collect()
    }

    /// Opens a watch: the changes after a revision that match a filter, past ones first. With revision 0, the watch
    /// begins with the current objects.
    ///
    /// # Errors
    /// When the changes after that revision are no longer retained. The error includes the oldest revision that a watch
    /// can resume from.
    pub fn subscribe(self: &Arc<Cache>, kind: Kind, filter: Filter, revision: i64) -> Result<Subscription, ApiError> {
        let subscription = self.write().subscribe(self, kind, filter, revision)?;
        self.metrics.watchers.add(1);
        Ok(subscription)
    }

    /// Whether the history has dropped a transaction of this revision that changed several objects of the kind. A client
    /// whose last event has that revision may lack the others.
    pub fn has_dropped_shared_revision(&self, kind: Kind, revision: i64) -> bool {
        self.read().history.has_dropped_shared_revision(kind, revision)
    }

    /// Sends every watcher a bookmark: the revision up to which it has received all events.
    pub fn bookmark(&self) {
        self.write().bookmark();
    }

    /// Frees the unread events of each [pausable](Subscription::pausable) watch whose reader has made no progress
    /// since the last call. Returns whether another call may pause a watch even if nothing changes.
    fn pause_stalled_watches(&self) -> bool {
        self.write().pause_stalled_watches()
    }

    /// Continues a paused watch with the changes after a revision.
    fn continue_watch(&self, kind: Kind, id: u64, after: i64) {
        if !self.write().continue_watch(kind, id, after) {
            self.metrics.terminated_watches.increment();
        }
    }

    /// Frees most changes before a revision, which the datastore compacts too. A watch from there must relist.
    pub fn compact_history(&self, revision: i64) {
        self.write().history.compact(revision);
    }

    /// Registers a value that is about to be written, so that the reflector need not decode it. `decoded` must be what
    /// `value` decodes to.
    pub fn register_write(&self, key: Vec<u8>, value: &[u8], decoded: DecodedValue) -> PendingWriteGuard {
        self.pending_writes.register_write(key, value, decoded)
    }

    /// Replaces the contents after a relist. The changes in between are unknown, so all watches are terminated and
    /// their clients must relist too.
    fn replace(&self, DecodedList { records, locked }: DecodedList, revision: i64) {
        self.pending_writes.clear();
        let mut state = self.write();
        state.replace(records, revision);

        // Keep the old `Arc` if the set of locked (undecryptable) Secrets is unchanged: `check_locked` compares
        // pointers, and would mistake a new one for a change.
        if state.locked != locked {
            state.locked = locked;
        }

        drop(state);
        self.encryption.notify_one();
        self.settings.notify_one();
        self.network_stage.notify_one();
        self.level.notify_one();

        self.metrics.relists.increment();
        self.metrics.revision.set(revision);
        if !self.is_replaying(revision) {
            self.revision.send_replace(revision);
        }
    }

    /// Whether the cache is still replaying changes from before this server started. Readers must wait until it is
    /// done: the old state lacks new roles and objects, and still contains deleted ones.
    fn is_replaying(&self, revision: i64) -> bool {
        self.revision() == 0 && revision < self.read().replayed_until
    }

    /// Applies changes in revision order. These must be all changes up to `revision`.
    fn apply(&self, events: Vec<RawEvent>, revision: i64) {
        if events.iter().any(|event| event.key == ENCRYPTION.as_bytes()) {
            self.encryption.notify_one();
        }
        if events.iter().any(|event| event.key == minipod_apiserver_storage::keys::SETTINGS.as_bytes()) {
            self.settings.notify_one();
        }

        // Decoding is the expensive part, so it happens before the lock is taken.
        let decoded = records::decode_events(events, &self.pending_writes);
        let mut state = self.write();
        let stage = state.encryption_stage;
        let level = state.level;
        let terminated_watches = state.apply(decoded, revision);
        if state.encryption_stage != stage {
            self.network_stage.notify_one();
        }
        if state.level != level {
            self.level.notify_one();
        }

        drop(state);
        self.metrics.terminated_watches.add(terminated_watches);
        self.metrics.revision.set(revision);
        if self.is_replaying(revision) {
            return;
        }

        self.revision.send_if_modified(|known| {
            let newer = revision > *known;
            *known = revision.max(*known);
            newer
        });
    }
}

#[cfg(test)]
mod tests;
