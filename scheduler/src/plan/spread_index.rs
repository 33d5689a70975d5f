//! Keeps the search for the pods of a large family short (see `siblings`).
//!
//! A search goes through the nodes by their rank, until it finds one without a sibling. If the best nodes all have
//! siblings, the search has to score every node. A family for which this happens repeatedly gets an *order*: a
//! partition of the nodes that have room for its next pod, which also groups the nodes by their number of siblings. An
//! order affects how long a decision takes, never its result.

use std::collections::HashMap;

use super::NodeId;
use super::core::Core;
use super::equivalence_class::EquivalenceClass;
use super::nodes::Nodes;
use super::partition::Partition;
use super::siblings::{Siblings, SpreadGroup};
use super::static_filters::StaticFilters;
use super::topology::Topology;

/// Maximum number of orders, because each placed pod costs an update of all of them.
const MAX_SPREAD_INDEXES: usize = 16;
/// A family gets an order after this many searches that scored every node. Making the order costs about as much.
const SCANS_BEFORE_INDEXING: u32 = 8;
/// An order is dropped after this many updates without a search. So the other pods pay for it only for a short time.
const MAX_IDLE_UPDATES: u32 = 1024;
/// Maximum number of families whose scans are counted. Beyond that, the counts begin again.
const MAX_TRACKED_GROUPS: usize = 4096;

/// The indexes from which an order takes the state of a node.
struct Indexes<'a> {
    nodes: &'a Nodes,
    static_filter: &'a StaticFilters,
    topology: &'a Topology,
    siblings: &'a Siblings,
}

/// The order for the pods of a family that have the same placement and requests. The pods of a StatefulSet have
/// different labels, and so different classes, but they share an order.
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

/// All orders.
#[derive(Default)]
pub struct SpreadIndexes {
    entries: Vec<SpreadIndex>,
    /// Number of searches that scored every node, for the families without an order.
    scans: HashMap<SpreadGroup, u32>,
}

impl SpreadIndexes {
    /// Index of the order for a pod of this family and class, whose searches group the nodes by `keys`.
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

    /// The partition of an order. The index is valid until the next change of a node or of its pods.
    pub fn partition(&self, index: usize) -> &Partition {
        &self.entries[index].partition
    }
}

impl Core {
    /// Number of families that have an order at present.
    pub fn spread_index_count(&self) -> usize {
        self.spread_indexes.entries.len()
    }

    /// Records that a search for a pod of this family and class, which has no order, has scored every node.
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

    /// Updates all orders after a change of a node or of its pods.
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
