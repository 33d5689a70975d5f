//! Keeps the search for the pods of a large family short (see `siblings`).
//!
//! A search goes through the nodes by their rank, until it finds one without a sibling. If the best nodes all have
//! siblings, the search has to score every node. A family for which this happens repeatedly gets an *order*: a
//! partition of the nodes that have room for its next pod, which also groups the nodes by their number of siblings. An
//! order affects how long a decision takes, never its result.

use std::collections::HashMap;

use super::NodeId;
use super::class::Class;
use super::core::Core;
use super::nodes::Nodes;
use super::order::Partition;
use super::siblings::{Family, Siblings};
use super::statics::Statics;
use super::topology::Topology;

/// Maximum number of orders, because each placed pod costs an update of all of them.
const MAX_ORDERS: usize = 16;
/// A family gets an order after this many searches that scored every node. Making the order costs about as much.
const SCANS_FOR_ORDER: u32 = 8;
/// An order is dropped after this many updates without a search. So the other pods pay for it only for a short time.
const MAX_IDLE_UPDATES: u32 = 1024;
/// Maximum number of families whose scans are counted. Beyond that, the counts begin again.
const MAX_COUNTED_FAMILIES: usize = 4096;

/// The indexes from which an order takes the state of a node.
struct Indexes<'a> {
    nodes: &'a Nodes,
    statics: &'a Statics,
    topology: &'a Topology,
    siblings: &'a Siblings,
}

/// The order for the pods of a family that have the same placement and requests. The pods of a StatefulSet have
/// different labels, and so different classes, but they share an order.
struct Order {
    family: Family,
    statics: usize,
    requests: Vec<(usize, i64)>,
    partition: Partition,
    idle_updates: u32,
}

impl Order {
    fn update(&mut self, node: NodeId, indexes: &Indexes<'_>) {
        let is_allowed = indexes.statics.all[self.statics].score(node).is_some();
        if is_allowed && indexes.nodes.fits(node, &self.requests) {
            let siblings = indexes.siblings.on_node(&self.family, node);
            self.partition.insert_with_siblings(node, siblings, indexes.nodes, indexes.topology);
        } else {
            self.partition.remove(node);
        }
    }
}

/// All orders.
#[derive(Default)]
pub struct FamilyOrders {
    orders: Vec<Order>,
    /// Number of searches that scored every node, for the families without an order.
    scans: HashMap<Family, u32>,
}

impl FamilyOrders {
    /// Index of the order for a pod of this family and class, whose searches group the nodes by `keys`.
    pub fn find(&mut self, family: &Family, class: &Class, keys: &[usize]) -> Option<usize> {
        let index = self.orders.iter().position(|order| {
            order.family == *family
                && order.statics == class.statics
                && order.requests == class.requests
                && order.partition.keys == keys
        })?;
        self.orders[index].idle_updates = 0;
        Some(index)
    }

    /// The partition of an order. The index is valid until the next change of a node or of its pods.
    pub fn partition(&self, index: usize) -> &Partition {
        &self.orders[index].partition
    }
}

impl Core {
    /// Number of families that have an order at present.
    pub fn family_order_count(&self) -> usize {
        self.family_orders.orders.len()
    }

    /// Records that a search for a pod of this family and class, which has no order, has scored every node.
    pub(super) fn note_scan(&mut self, family: Family, class_id: u32) {
        let FamilyOrders { orders, scans } = &mut self.family_orders;
        if scans.len() >= MAX_COUNTED_FAMILIES {
            scans.clear();
        }

        let count = scans.entry(family.clone()).or_insert(0);
        *count = count.saturating_add(1);
        if *count < SCANS_FOR_ORDER || orders.len() >= MAX_ORDERS {
            return;
        }

        scans.remove(&family);
        let class = &self.classes.all[class_id as usize];
        let partition = Partition::empty(self.partitions[class.route.partition].keys.clone());
        let mut order =
            Order { family, statics: class.statics, requests: class.requests.clone(), partition, idle_updates: 0 };
        let indexes =
            Indexes { nodes: &self.nodes, statics: &self.statics, topology: &self.topology, siblings: &self.siblings };
        for node in self.nodes.alive.iter() {
            order.update(node, &indexes);
        }

        orders.push(order);
    }

    /// Updates all orders after a change of a node or of its pods.
    pub(super) fn update_family_orders(&mut self, node: NodeId) {
        let indexes =
            Indexes { nodes: &self.nodes, statics: &self.statics, topology: &self.topology, siblings: &self.siblings };
        self.family_orders.orders.retain(|order| order.idle_updates < MAX_IDLE_UPDATES);
        for order in &mut self.family_orders.orders {
            order.idle_updates += 1;
            order.update(node, &indexes);
        }
    }
}
