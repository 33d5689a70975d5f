//! The scheduler's table of nodes and their free resources. Node ids are small integers, which index one array
//! (*column*) per resource.
//!
//! A node's *rank* is its resource score: the free fraction of its CPU plus the free fraction of its memory, negated
//! with the `pack` (bin-packing) profile. Higher is better.

use std::collections::HashMap;
use std::sync::Arc;

use minipod_proto::resources::{CPU, EPHEMERAL_STORAGE, MEMORY, PODS};

use super::bit_set::BitSet;
use super::capacity_index::CapacityIndex;
use super::requirements::{HostPort, NodeInfo};
use super::{NodeId, PodId, Profile};

/// Index of CPU among the resources.
pub const CPU_INDEX: usize = 0;
/// Index of memory.
pub const MEMORY_INDEX: usize = 1;

/// The fixed-point value of a share of 100%. Ranks are integers, and the sum of two such shares fits in an `i64`.
const ONE: i64 = 1 << 60;
/// The cap on each resource's contribution to a rank, so that sums cannot overflow.
const RANK_LIMIT: i128 = 1 << 60;

/// The amounts of one resource on all nodes.
pub struct Column {
    /// Name of the resource.
    pub name: String,
    /// Allocatable amount of each node.
    pub allocatable: Vec<i64>,
    /// Free amount of each node. It is negative if the node's pods request more than the node has.
    pub free: Vec<i64>,
    /// For each node, the sum of the requests of the pods that never finish on their own.
    pub long_running: Vec<i64>,
    /// Finds nodes by their free amount.
    pub levels: CapacityIndex,
}

/// A node's rounded CPU and memory size. A pod uses the same fraction of every node of one shape, and would change
/// their ranks equally. So the order of these nodes does not depend on the pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Shape {
    /// How much one millicore and one byte of memory add to the rank.
    per_unit: [i64; 2],
}

impl Shape {
    /// Rounds both sizes up to seven significant bits, so that nodes of nearly the same size have one shape.
    fn new(sizes: [i64; 2]) -> Shape {
        Shape { per_unit: sizes.map(|size| if size <= 0 { 0 } else { ONE / round_up(size) }) }
    }

    /// The rank of these amounts: their share of the node's CPU plus their share of its memory.
    pub fn rank(&self, amounts: [i64; 2]) -> i64 {
        let share = |index: usize| {
            let exact = i128::from(amounts[index]) * i128::from(self.per_unit[index]);
            exact.clamp(-RANK_LIMIT, RANK_LIMIT) as i64
        };
        share(0) + share(1)
    }
}

/// Rounds up to the next number with seven significant bits.
fn round_up(size: i64) -> i64 {
    let low_bits = (63 - size.leading_zeros()).saturating_sub(6);
    let mask = (1i64 << low_bits) - 1;
    size.saturating_add(mask) & !mask
}

/// All nodes.
#[derive(Default)]
pub struct Nodes {
    profile: Profile,
    ids: HashMap<Arc<str>, NodeId>,
    free_ids: Vec<NodeId>,
    /// The nodes, by id. `None` if no node has the id.
    pub info: Vec<Option<NodeInfo>>,
    /// The ids that are in use.
    pub alive: BitSet,
    /// The amounts of each resource, by the resource's index.
    pub columns: Vec<Column>,
    resource_ids: HashMap<String, usize>,
    /// Free CPU and memory of each node, as used for ranking. A pod without a request is charged a small default here,
    /// so this can be less than [`Column::free`].
    score_free: [Vec<i64>; 2],
    /// Index into `shapes`, by node.
    pub shape: Vec<u32>,
    /// All shapes that nodes have had.
    pub shapes: Vec<Shape>,
    /// For each shape: the largest gap so far between a node's real free resources and its `score_free`, converted to a
    /// rank. [`Nodes::rank_bound`] adds this margin, so that it never excludes a node on which the pod fits.
    pub slack: Vec<i64>,
    shape_ids: HashMap<Shape, u32>,
    /// The rank of each node.
    pub rank: Vec<i64>,
    /// Each node's version, which starts at 1 and increases whenever the node or its pods change.
    pub version: Vec<u64>,
    /// The pods that use resources on each node, including those whose binding is only planned.
    pub pods: Vec<Vec<PodId>>,
    /// The host ports in use on each node.
    pub ports: Vec<Vec<HostPort>>,
}

impl Nodes {
    /// Creates an empty table.
    pub fn new(profile: Profile) -> Nodes {
        let mut nodes = Nodes { profile, ..Nodes::default() };
        for name in [CPU, MEMORY, EPHEMERAL_STORAGE, PODS] {
            nodes.resource(name);
        }
        nodes
    }

    /// Looks up a node id by name.
    pub fn id(&self, name: &str) -> Option<NodeId> {
        self.ids.get(name).copied()
    }

    /// Number of ids, vacant ones included.
    pub fn capacity(&self) -> usize {
        self.info.len()
    }

    /// Returns the index of a resource, and adds the resource if it is new.
    pub fn resource(&mut self, name: &str) -> usize {
        if let Some(index) = self.resource_ids.get(name) {
            return *index;
        }

        // The index thresholds cover 16 millicores to 1,000 CPUs, and 16 MiB to 16 TiB. The upper bounds exceed real
        // machine sizes.
        let levels = match name {
            CPU => CapacityIndex::new(4, 16),
            MEMORY | EPHEMERAL_STORAGE => CapacityIndex::new(24, 20),
            _ => CapacityIndex::new(0, 16),
        };

        let zeros = vec![0; self.capacity()];
        let [allocatable, free, long_running] = [zeros.clone(), zeros.clone(), zeros];
        self.columns.push(Column { name: name.to_owned(), allocatable, free, long_running, levels });
        self.resource_ids.insert(name.to_owned(), self.columns.len() - 1);
        self.columns.len() - 1
    }

    /// Assigns an id to a new node, and records only its name. The caller sets the node's other properties.
    pub fn add(&mut self, name: &Arc<str>) -> NodeId {
        let id = self.free_ids.pop().unwrap_or_else(|| {
            for column in &mut self.columns {
                column.allocatable.push(0);
                column.free.push(0);
                column.long_running.push(0);
            }

            for free in &mut self.score_free {
                free.push(0);
            }

            self.info.push(None);
            self.shape.push(0);
            self.rank.push(0);
            self.version.push(0);
            self.pods.push(Vec::new());
            self.ports.push(Vec::new());
            self.info.len() as NodeId - 1
        });
        self.ids.insert(Arc::clone(name), id);
        self.alive.set(id, true);
        id
    }

    /// Removes a node and frees its id. The caller must have removed its pods.
    pub fn remove(&mut self, id: NodeId) {
        if let Some(info) = self.info[id as usize].take() {
            self.ids.remove(&info.name);
        }
        self.set_allocatable(id, &[]);
        self.alive.set(id, false);
        self.free_ids.push(id);
    }

    /// Frees a placeholder id, which an index rebuild (`Core::rebuild`) allocated only to keep other node ids stable.
    pub fn free_id(&mut self, id: NodeId) {
        self.ids.retain(|_, other| *other != id);
        self.free_ids.push(id);
    }

    /// Sets the node's allocatable amounts. The amounts in use are unchanged.
    pub fn set_allocatable(&mut self, id: NodeId, allocatable: &[(String, i64)]) {
        let index = id as usize;
        let mut sizes = vec![0; self.columns.len()];
        for (name, amount) in allocatable {
            let resource = self.resource(name);
            sizes.resize(self.columns.len(), 0);
            sizes[resource] = *amount;
        }

        for (resource, size) in sizes.iter().enumerate() {
            let change = size - self.columns[resource].allocatable[index];
            self.columns[resource].allocatable[index] = *size;
            self.add_free(id, resource, change);
            if let Some(free) = self.score_free.get_mut(resource) {
                free[index] += change;
            }
        }

        let shape = Shape::new([sizes[CPU_INDEX], sizes[MEMORY_INDEX]]);
        let next = self.shapes.len() as u32;
        let shape_id = *self.shape_ids.entry(shape).or_insert(next);
        if shape_id == next {
            self.shapes.push(shape);
            self.slack.push(0);
        }

        self.shape[index] = shape_id;
        self.refresh_slack(id);
        self.refresh_rank(id);
    }

    /// Changes the free amount of one resource on a node.
    fn add_free(&mut self, id: NodeId, resource: usize, change: i64) {
        let column = &mut self.columns[resource];
        let free = &mut column.free[id as usize];
        *free += change;
        column.levels.update(id, *free);
    }

    /// Subtracts the requests of a pod from a node's free resources (`sign` 1), or gives them back (-1). `weight` is
    /// the pod's CPU and memory for scoring: its requests, or defaults if it has none.
    pub fn charge(&mut self, id: NodeId, requests: &[(usize, i64)], weight: [i64; 2], sign: i64) {
        let mut requested = [0; 2];
        for (resource, amount) in requests {
            self.add_free(id, *resource, -sign * amount);
            if let Some(requested) = requested.get_mut(*resource) {
                *requested = *amount;
            }
        }

        for (free, amount) in self.score_free.iter_mut().zip(weight) {
            free[id as usize] -= sign * amount;
        }

        let is_overcommitted = |resource: usize| self.columns[resource].free[id as usize] < 0;
        if requested != weight || is_overcommitted(CPU_INDEX) || is_overcommitted(MEMORY_INDEX) {
            self.refresh_slack(id);
        }
        self.refresh_rank(id);
    }

    /// Adds a pod's requests to the node's `long_running` amounts (`sign` 1), or subtracts them (-1). Call this, in
    /// addition to [`Nodes::charge`], for pods that never finish on their own.
    pub fn charge_long_running(&mut self, id: NodeId, requests: &[(usize, i64)], sign: i64) {
        for (resource, amount) in requests {
            self.columns[*resource].long_running[id as usize] += sign * amount;
        }
    }

    fn refresh_slack(&mut self, id: NodeId) {
        let index = id as usize;
        // A negative free amount counts as 0, because a pod that requests nothing of the resource still fits.
        let gap = |resource: usize| self.columns[resource].free[index].max(0) - self.score_free[resource][index];
        let shape = self.shape[index] as usize;
        let slack = self.shapes[shape].rank([gap(CPU_INDEX), gap(MEMORY_INDEX)]);
        self.slack[shape] = self.slack[shape].max(slack);
    }

    fn refresh_rank(&mut self, id: NodeId) {
        let index = id as usize;
        self.version[index] += 1;
        let free = [self.score_free[0][index], self.score_free[1][index]];
        let share = self.shapes[self.shape[index] as usize].rank(free);
        self.rank[index] = match self.profile {
            Profile::Spread => share,
            Profile::Pack => -share,
        };
    }

    /// How much a node's rank changes when a pod is added. `weight` is the pod's CPU and memory for scoring.
    pub fn rank_change(&self, shape: u32, weight: [i64; 2]) -> i64 {
        let share = self.shapes[shape as usize].rank(weight);
        match self.profile {
            Profile::Spread => -share,
            Profile::Pack => share,
        }
    }

    /// The highest rank at which a node of this shape may still have enough free resources for the requests. With
    /// `pack` the fullest nodes rank highest, and a search uses the bound to skip nodes that are too full.
    pub fn rank_bound(&self, shape: u32, requests: &[(usize, i64)]) -> i64 {
        match self.profile {
            Profile::Spread => i64::MAX,
            Profile::Pack => {
                let request_of =
                    |wanted| requests.iter().find(|(resource, _)| *resource == wanted).map_or(0, |(_, amount)| *amount);
                let least = self.shapes[shape as usize].rank([request_of(CPU_INDEX), request_of(MEMORY_INDEX)]);
                self.slack[shape as usize].saturating_sub(least)
            }
        }
    }

    /// Whether the node has capacity for the requests.
    pub fn fits(&self, id: NodeId, requests: &[(usize, i64)]) -> bool {
        requests.iter().all(|(resource, amount)| self.columns[*resource].free[id as usize] >= *amount)
    }

    /// Marks the host ports of a pod as used on a node (`take` is true), or as free again.
    pub fn take_ports(&mut self, id: NodeId, ports: &[HostPort], take: bool) {
        let used_ports = &mut self.ports[id as usize];
        for port in ports {
            if take {
                used_ports.push(port.clone());
            } else if let Some(at) = used_ports.iter().position(|other| other == port) {
                used_ports.swap_remove(at);
            }
        }
    }

    /// The first of these ports that conflicts with a host port in use on the node.
    pub fn port_conflict<'a>(&self, id: NodeId, ports: &'a [HostPort]) -> Option<&'a HostPort> {
        let used_ports = &self.ports[id as usize];
        if used_ports.is_empty() {
            return None;
        }
        ports.iter().find(|port| used_ports.iter().any(|other| other.conflicts(port)))
    }

    /// Name of the node with this id; empty if no node has the id.
    pub fn name(&self, id: NodeId) -> &str {
        self.info.get(id as usize).and_then(Option::as_ref).map_or("", |info| &info.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_nearly_equal_size_share_a_shape() {
        let mib = |n: i64| n << 20;
        assert_eq!(Shape::new([4000, mib(16000)]), Shape::new([3990, mib(15990)]));
        assert_ne!(Shape::new([4000, mib(16000)]), Shape::new([4000, mib(15000)]));
        assert_eq!(Shape::new([0, 0]).rank([5, 5]), 0);
    }

    #[test]
    fn rank_is_linear_and_never_overflows() {
        let shape = Shape::new([4000, 16 << 30]);
        let parts = shape.rank([1000, 1 << 30]) + shape.rank([500, 3 << 30]);
        assert_eq!(parts, shape.rank([1500, 4 << 30]));
        let _ = Shape::new([1, 1]).rank([i64::MAX, i64::MIN]);
    }
}
