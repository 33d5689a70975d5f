//! Maintains the routing table of the gateway (minipod's built-in ingress proxy) incrementally: the work for a change
//! is proportional to the change, not to the size of the cluster.
//!
//! Ingresses that can affect each other form a *group*, and [`crate::sites`] computes each group separately. An index
//! records which groups are involved in each *topic*, such as a table row or a Secret that they read. It maps a change
//! to its groups, and a new group to the table entries that may change.
//!
//! | file | purpose |
//! |---|---|
//! | `builder.rs` | receives changes, and marks the results that they make stale |
//! | `groups.rs` | forms the groups, and computes their rows |
//! | `object_cache.rs` | caches each Service, Secret and ConfigMap that a group has read |
//! | `publish.rs` | writes the changed topics to the table |
//! | `index.rs` | a multimap |

mod builder;
mod groups;
mod index;
mod object_cache;
mod publish;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

pub use builder::{GatewayPlacement, ResolvedBackend, TableBuilder};
use bytes::Bytes;
use minipod_routing::publishing::NodePublishing;
pub use publish::TableUpdate;

use crate::note::Note;

/// How many row changes a table remembers. A node that is further behind is sent the whole table.
const CHANGE_HISTORY_LEN: usize = 10_000;

/// Everything that this API server has computed from the Ingresses and Gateways.
#[derive(Clone, Default)]
pub struct GatewayTable {
    /// The JSON of each [`minipod_routing::table::Row`], by its key. Empty in a cluster without routes.
    pub rows: BTreeMap<Arc<str>, Bytes>,
    /// The most recent changes to `rows`.
    pub history: RowHistory,
    /// Whether the gateways may listen on port 80.
    pub has_http: bool,
    /// Whether the gateways may listen on port 443.
    pub has_https: bool,
    /// The nodes that run a gateway; `None`: all.
    pub nodes: Option<BTreeSet<String>>,
    /// What each node publishes. `None` until the cluster is closed by default: all nodes then publish all routes.
    pub publishing: Option<Arc<BTreeMap<String, NodePublishing>>>,
    /// The notes (diagnostics) of each Ingress that the gateway serves, by its key. An Ingress without findings has an
    /// empty list.
    pub notes: BTreeMap<String, Vec<Note>>,
    /// The number of changes to `notes` so far.
    pub notes_version: usize,
    /// The hosts that need a certificate from the cluster, with the keys of the Ingresses that list them. The empty
    /// host stands for the default certificate, which each cluster with a route needs.
    pub uncertified_hosts: Arc<BTreeMap<String, BTreeSet<String>>>,
}

impl GatewayTable {
    /// Whether this node runs a gateway.
    #[must_use]
    pub fn is_for(&self, node: &str) -> bool {
        !self.rows.is_empty() && self.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }

    /// What a node publishes. One that this server has not seen yet publishes nothing.
    #[must_use]
    pub fn publishing_of(&self, node: &str) -> Option<NodePublishing> {
        let unknown = || NodePublishing { is_only_on_request: true, ..NodePublishing::default() };
        Some(self.publishing.as_ref()?.get(node).cloned().unwrap_or_else(unknown))
    }

    /// Sets or removes a row.
    pub fn set_row(&mut self, key: Arc<str>, json: Option<&Bytes>) {
        if self.rows.get(&key) == json {
            return;
        }
        match json {
            Some(json) => self.rows.insert(Arc::clone(&key), json.clone()),
            None => self.rows.remove(&key),
        };
        if self.history.keys.len() == CHANGE_HISTORY_LEN {
            self.history.keys.pop_front();
        }

        self.history.keys.push_back(key);
        self.history.version += 1;
    }
}

/// The keys of the most recently changed rows.
#[derive(Clone, Default)]
pub struct RowHistory {
    /// The total number of changes so far.
    pub version: usize,
    keys: VecDeque<Arc<str>>,
}

impl RowHistory {
    /// The keys of the rows that have changed since a version. `None` if that version is too old.
    #[must_use]
    pub fn since(&self, version: usize) -> Option<BTreeSet<&str>> {
        let first = self.keys.len().checked_sub(self.version.checked_sub(version)?)?;
        Some(self.keys.range(first..).map(|key| &**key).collect())
    }
}
