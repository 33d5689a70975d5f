//! The datastore's part of `/metrics`. Gauges are sampled on every scrape. Durations are recorded where the work
//! happens.

use crate::machine::Replicator;
use crate::quota_alarm::NO_SPACE;
use crate::replica::run::Replica;
use crate::service::Store;
use crate::state::SharedState;
use crate::watch::Watches;
use minipod_component_base::metrics::{Counter, Gauge, Histogram, Registry};
use std::sync::Arc;

/// Histograms and counters, which are updated as the work happens rather than on each scrape.
#[derive(Debug, Clone, Default)]
pub struct StoreMetrics {
    /// Duration of WAL syncs.
    pub wal_sync: Arc<Histogram>,
    /// How long snapshots took, from their start until they were durable.
    pub snapshot: Arc<Histogram>,
    /// Snapshots that could not be written.
    pub snapshot_failures: Arc<Counter>,
}

impl StoreMetrics {
    /// Creates the metrics in `registry`.
    #[must_use]
    pub fn of(registry: &Registry) -> Self {
        Self {
            wal_sync: registry.histogram(
                "minipod_store_wal_sync_seconds",
                &[],
                "How long it took to make a batch of the log durable (fdatasync).",
            ),
            snapshot: registry.histogram(
                "minipod_store_snapshot_seconds",
                &[],
                "How long it took to write a snapshot of the state, durably.",
            ),
            snapshot_failures: registry.counter(
                "minipod_store_snapshot_failures_total",
                &[],
                "Snapshots that could not be written.",
            ),
        }
    }
}

/// A gauge: its name, its help text, and how its value is read.
type GaugeRow = (&'static str, &'static str, Read);
/// Reads a gauge's value.
type Read = fn(&Values) -> i64;

/// The values of all gauges, sampled for one scrape.
struct Values {
    status: crate::machine::ReplicaStatus,
    members: usize,
    bytes: u64,
    quota_bytes: u64,
    keys: usize,
    versions: usize,
    revision: i64,
    compacted: i64,
    leases: usize,
    no_space: usize,
    corrupt: usize,
    watchers: usize,
    slow_watchers: usize,
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

const GAUGES: &[GaugeRow] = &[
    ("minipod_store_raft_term", "Raft's term.", |values| signed(values.status.term)),
    ("minipod_store_has_leader", "1 while this member knows a leader.", |values| {
        i64::from(values.status.leader_id != 0)
    }),
    ("minipod_store_is_leader", "1 while this member leads.", |values| {
        i64::from(values.status.leader_id != 0 && values.status.leader_id == values.status.member_id)
    }),
    ("minipod_store_is_learner", "1 while this member has no vote.", |values| i64::from(values.status.is_learner)),
    ("minipod_store_members", "Members of the cluster, with learners.", |values| count(values.members)),
    ("minipod_store_committed_index", "The last entry that this member knows to be committed.", |values| {
        signed(values.status.commit_index)
    }),
    ("minipod_store_applied_index", "The last entry that this member has applied.", |values| {
        signed(values.status.applied_index)
    }),
    ("minipod_store_wal_bytes", "What the log takes on disk.", |values| signed(values.status.wal_bytes)),
    ("minipod_store_disk_bytes", "What the log and the newest snapshot take on disk.", |values| {
        signed(values.status.disk_bytes)
    }),
    ("minipod_store_db_bytes", "The size of the state: keys, values, their history.", |values| signed(values.bytes)),
    ("minipod_store_quota_bytes", "How large the state may be; 0 for no limit.", |values| signed(values.quota_bytes)),
    ("minipod_store_keys", "Keys that are there now.", |values| count(values.keys)),
    ("minipod_store_versions", "Versions of keys that are kept, the present ones with them.", |values| {
        count(values.versions)
    }),
    ("minipod_store_revision", "The revision of the last change.", |values| values.revision),
    ("minipod_store_compacted_revision", "The oldest revision that can be read; -1 when all can.", |values| {
        values.compacted
    }),
    ("minipod_store_leases", "Leases that run.", |values| count(values.leases)),
    ("minipod_store_watchers", "Watches of all clients.", |values| count(values.watchers)),
    ("minipod_store_slow_watchers", "Watches that lag behind and are replayed from the log.", |values| {
        count(values.slow_watchers)
    }),
    ("minipod_store_alarms_no_space", "Members that have used up the quota: above 0 nothing is added.", |values| {
        count(values.no_space)
    }),
    ("minipod_store_alarms_corrupt", "Members whose state is wrong.", |values| count(values.corrupt)),
];

fn read_values(replica: &Replica, shared: &SharedState, watches: &Watches, quota_bytes: u64) -> Values {
    // `watchers` locks the watches, so it must come before `shared.read()` locks the state. The `watch-hub` thread
    // takes the two locks in this order, and the other order could deadlock.
    let (watchers, slow_watchers) = watches.watchers();
    let members = replica.members().len();
    let status = replica.status();
    let store = shared.read();
    let raised = |kind: i32| store.alarms().filter(|(_, raised)| *raised == kind).count();
    let no_space = raised(NO_SPACE);
    Values {
        status,
        members,
        bytes: store.bytes(),
        quota_bytes,
        keys: store.keys(),
        versions: store.versions(),
        revision: store.revision(),
        compacted: store.compacted(),
        leases: store.leases().len(),
        no_space,
        corrupt: store.alarms().count() - no_space,
        watchers,
        slow_watchers,
    }
}

/// Adds the store's gauges to a registry. They are read whenever the registry is rendered.
pub(crate) fn register_gauges(store: &Store, registry: &Registry, quota_bytes: u64) {
    let gauges: Vec<(Arc<Gauge>, Read)> =
        GAUGES.iter().map(|(name, help, read)| (registry.gauge(name, &[], help), *read)).collect();
    let replica = store.replica().clone();
    let shared = Arc::clone(store.shared());
    let watches = store.watches();
    registry.before_render(move || {
        let values = read_values(&replica, &shared, &watches, quota_bytes);
        for (gauge, read) in &gauges {
            gauge.set(read(&values));
        }
    });
}
