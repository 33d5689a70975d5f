//! Sorts the nodes by *rank*, their score for free CPU and memory, so that the scheduler's node search can stop at the
//! first node that fits.
//!
//! A *partition* divides all nodes into groups. The nodes of a *group* have the same *shape* (rounded size), and the
//! same values (*domains*) of the partition's node labels (*topology keys*). For example, a partition by zone has the
//! group "4 CPUs and 16 GiB, in zone a".
//!
//! A rule about zones then has one result for the whole group. A new pod would also change the rank of each node in the
//! group by the same amount, so one order serves all pods.

use std::collections::{BTreeSet, HashMap};

use super::NodeId;
use super::nodes::Nodes;
use super::topology::Topology;

/// Nodes with the same shape and the same domains.
pub struct NodeGroup {
    /// Index of the nodes' shape in `Nodes::shapes`.
    pub shape: u32,
    /// Domain of the nodes for each topology key of the partition.
    pub domains: Box<[u32]>,
    /// The number of *siblings* (pods of the same owner or Service) on each node, if the partition serves the default
    /// topology spread (see `spread_index`). Otherwise 0.
    pub siblings: i64,
    /// The nodes as `(rank, !id)` pairs. The last pair is the best node. Among equal ranks, that is the node with the
    /// lowest id.
    pub nodes: BTreeSet<(i64, u32)>,
}

/// A division of all nodes into groups.
pub struct Partition {
    /// Indexes of the topology keys, ascending.
    pub keys: Vec<usize>,
    /// The groups, by index.
    pub groups: Vec<NodeGroup>,
    ids: HashMap<(u32, i64, Box<[u32]>), u32>,
    /// By node id: the index of the node's group, and the rank under which the node is stored in that group.
    positions: Vec<Option<(u32, i64)>>,
}

impl Partition {
    /// A partition by these keys, without nodes.
    pub fn empty(keys: Vec<usize>) -> Partition {
        Partition { keys, groups: Vec::new(), ids: HashMap::new(), positions: Vec::new() }
    }

    /// Groups all nodes by these keys.
    pub fn new(keys: Vec<usize>, nodes: &Nodes, topology: &Topology) -> Partition {
        let mut partition = Partition::empty(keys);
        for node in nodes.alive.iter() {
            partition.insert(node, nodes, topology);
        }
        partition
    }

    /// Index of the node's group.
    pub fn group(&self, node: NodeId) -> Option<u32> {
        self.positions.get(node as usize).copied().flatten().map(|(group, _)| group)
    }

    /// Removes a node.
    pub fn remove(&mut self, node: NodeId) {
        if let Some(Some((group, rank))) = self.positions.get_mut(node as usize).map(Option::take) {
            self.groups[group as usize].nodes.remove(&(rank, !node));
        }
    }

    /// Adds a node, or moves it to the group that it belongs to now.
    pub fn insert(&mut self, node: NodeId, nodes: &Nodes, topology: &Topology) {
        self.insert_with_siblings(node, 0, nodes, topology);
    }

    /// Like [`Partition::insert`], into a group of nodes with this number of siblings.
    pub fn insert_with_siblings(&mut self, node: NodeId, siblings: i64, nodes: &Nodes, topology: &Topology) {
        self.remove(node);
        let shape = nodes.shape[node as usize];
        let domains: Box<[u32]> = self.keys.iter().map(|key| topology.keys[*key].domain(node)).collect();
        let next = self.groups.len() as u32;
        let group = *self.ids.entry((shape, siblings, domains.clone())).or_insert(next);
        if group == next {
            self.groups.push(NodeGroup { shape, domains, siblings, nodes: BTreeSet::new() });
        }

        let rank = nodes.rank[node as usize];
        self.groups[group as usize].nodes.insert((rank, !node));
        if self.positions.len() <= node as usize {
            self.positions.resize(node as usize + 1, None);
        }
        self.positions[node as usize] = Some((group, rank));
    }

    /// Moves a node to its new rank.
    pub fn rerank(&mut self, node: NodeId, rank: i64) {
        if let Some(Some((group, old))) = self.positions.get_mut(node as usize)
            && *old != rank
        {
            let order = &mut self.groups[*group as usize].nodes;
            order.remove(&(*old, !node));
            order.insert((rank, !node));
            *old = rank;
        }
    }
}
