//! Speeds up the scheduler's node search for large *spread groups*: the pods of one owner or Service (*siblings*),
//! which the default topology spread keeps apart.
//!
//! A search visits nodes best first until it finds one without a sibling. If the best nodes all have siblings, it has
//! to score every node. A group that causes such full scans repeatedly gets a *spread index*: the nodes with capacity
//! for its next pod, also partitioned by their number of siblings. An index affects how long a decision takes, never
//! its result.
//!
//! A *partition* groups nodes by size and topology domain, and a *static filter* is the set of nodes that a pod's
//! selectors and tolerations allow. [`Core`] is the scheduler's in-memory model of the cluster.

use std::collections::HashMap;

use super::NodeId;
use super::core::Core;
use super::equivalence_class::EquivalenceClass;
use super::nodes::Nodes;
use super::partition::Partition;
use super::siblings::{Siblings, SpreadGroup};
use super::static_filters::StaticFilters;
use super::topology::Topology;

/// Maximum number of spread indexes. Each placed pod costs an update of all of them.
const MAX_SPREAD_INDEXES: usize = 16;
/// A spread group is indexed after this many full scans. Building the index costs about as much.
const SCANS_BEFORE_INDEXING: u32 = 8;
/// An index is dropped after this many updates without a search, which limits its cost for other pods.
const MAX_IDLE_UPDATES: u32 = 1024;
/// Maximum number of spread groups whose full scans are counted. Beyond that, the counts are reset.
const MAX_TRACKED_GROUPS: usize = 4096;

/// The cluster state from which a spread index reads a node's properties.
struct Indexes<'a> {
    nodes: &'a Nodes,
    static_filter: &'a StaticFilters,
    topology: &'a Topology,
    siblings: &'a Siblings,
}

/// The index for the pods of a spread group that have the same node constraints and requests. StatefulSet pods have
/// different labels, and so different equivalence classes, but they share an index.
struct SpreadIndex {
    spread_group: SpreadGroup,
    static_filter: usize,
    requests: Vec<(usize, i64)>,
    partition: Partition,
    idle_updates: u32,
}

impl SpreadIndex {
    fn update(&mut self, node: NodeId, indexes: &Indexes<'_>) {
        let is_allowed = indexes.static_filter.all[self.static_filter].score(node).is_some();
        if is_allowed && indexes.nodes.fits(node, &self.requests) {
            let siblings = indexes.siblings.on_node(&self.spread_group, node);
            self.partition.insert_with_siblings(node, siblings, indexes.nodes, indexes.topology);
        } else {
            self.partition.remove(node);
        }
    }
}

/// All spread indexes.
#[derive(Default)]
pub struct SpreadIndexes {
    entries: Vec<SpreadIndex>,
    /// Number of full scans for each spread group without an index.
    scans: HashMap<SpreadGroup, u32>,
}

impl SpreadIndexes {
    /// Finds the spread index for a pod of this group and equivalence class, whose searches partition nodes by `keys`.
    pub fn find(&mut self, spread_group: &SpreadGroup, class: &EquivalenceClass, keys: &[usize]) -> Option<usize> {
        let index = self.entries.iter().position(|spread_index| {
            spread_index.spread_group == *spread_group
                && spread_index.static_filter == class.static_filter
                && spread_index.requests == class.requests
                && spread_index.partition.keys == keys
        })?;
        self.entries[index].idle_updates = 0;
        Some(index)
    }

    /// The partition of a spread index. `index` is valid until a node or its pods change.
    pub fn partition(&self, index: usize) -> &Partition {
        &self.entries[index].partition
    }
}

impl Core {
    /// Number of spread indexes.
    pub fn spread_index_count(&self) -> usize {
        self.spread_indexes.entries.len()
    }

    /// Records that a search without a spread index had to score every node.
    pub(super) fn record_full_scan(&mut self, spread_group: SpreadGroup, class_id: u32) {
        let SpreadIndexes { entries, scans } = &mut self.spread_indexes;
        if scans.len() >= MAX_TRACKED_GROUPS {
            scans.clear();
        }

        let count = scans.entry(spread_group.clone()).or_insert(0);
        *count = count.saturating_add(1);
        if *count < SCANS_BEFORE_INDEXING || entries.len() >= MAX_SPREAD_INDEXES {
            return;
        }

        scans.remove(&spread_group);
        let class = &self.classes.all[class_id as usize];
        let partition = Partition::empty(self.partitions[class.partition_choice.partition].keys.clone());
        let mut spread_index = SpreadIndex {
            spread_group,
            static_filter: class.static_filter,
            requests: class.requests.clone(),
            partition,
            idle_updates: 0,
        };
        let indexes = Indexes {
            nodes: &self.nodes,
            static_filter: &self.static_filter,
            topology: &self.topology,
            siblings: &self.siblings,
        };
        for node in self.nodes.alive.iter() {
            spread_index.update(node, &indexes);
        }

        entries.push(spread_index);
    }

    /// Updates all spread indexes after a node or its pods have changed.
    pub(super) fn update_spread_indexes(&mut self, node: NodeId) {
        let indexes = Indexes {
            nodes: &self.nodes,
            static_filter: &self.static_filter,
            topology: &self.topology,
            siblings: &self.siblings,
        };
        self.spread_indexes.entries.retain(|spread_index| spread_index.idle_updates < MAX_IDLE_UPDATES);
        for spread_index in &mut self.spread_indexes.entries {
            spread_index.idle_updates += 1;
            spread_index.update(node, &indexes);
        }
    }
}
