//! Node leases, as this API server has observed them. They are internal fencing records, not Lease objects: until one
//! expires, the node's pods are not moved elsewhere. Only *movable* pods, which are recreated when their node is lost,
//! need one.

use std::time::{Duration, Instant};

use prost::Message;

use crate::Cache;

/// A node's stored lease. No API server moves the node's pods until it expires.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseRecord {
    /// The lease duration. Each server measures it from when it sees the record, so clocks need not be synchronized.
    #[prost(uint64, tag = "1")]
    pub lasts_ms: u64,
    /// The boot id of the machine that holds the lease.
    #[prost(string, tag = "2")]
    pub boot_id: String,
}

/// The newest lease of a node.
#[derive(Debug, Clone)]
pub struct ObservedLease {
    /// The revision of the record.
    pub revision: i64,
    /// The boot id of the machine that holds the lease.
    pub boot_id: String,
    seen_at: Instant,
    lasts: Duration,
}

impl ObservedLease {
    pub(super) fn new(record: LeaseRecord, revision: i64) -> ObservedLease {
        ObservedLease {
            revision,
            boot_id: record.boot_id,
            seen_at: Instant::now(),
            lasts: Duration::from_millis(record.lasts_ms),
        }
    }

    /// The remaining duration of the lease.
    pub fn rest(&self) -> Duration {
        self.lasts.saturating_sub(self.seen_at.elapsed())
    }
}

impl Cache {
    /// The lease of a node. A node that has never had a movable pod has none.
    pub fn lease_of(&self, node: &str) -> Option<ObservedLease> {
        self.read().leases.get(node).cloned()
    }

    /// The expired leases that can be deleted, as node name and revision. Their nodes have no ledger (record of used
    /// resources) any more, which means that they are deleted and have no pods.
    pub fn orphaned_leases(&self) -> Vec<(String, i64)> {
        let state = self.read();
        let orphaned =
            state.leases.iter().filter(|(node, seen)| !state.ledgers.contains_key(*node) && seen.rest().is_zero());
        orphaned.map(|(node, seen)| (node.clone(), seen.revision)).collect()
    }
}
