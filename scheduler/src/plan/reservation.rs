//! Node reservations prevent starvation. A reservation keeps nodes free for one long-waiting pod or gang (pods that
//! must start together), its *owners*. Without it, a stream of small pods could take all resources as soon as they are
//! freed.
//!
//! A reservation evicts nothing. It only keeps new pods of the same or lower priority off the reserved nodes. This
//! suits jobs that finish within minutes: the nodes drain one by one and stay free. If a reserved node does not drain,
//! the scheduler reserves another. Only preemption can free the resources of long-running pods.
//!
//! There is one reservation at a time, so two reservations cannot deadlock. A `class` is an equivalence class: pods
//! with identical scheduling requirements. [`Core`] is the scheduler's in-memory model of the cluster.

use std::collections::HashMap;
use std::sync::Arc;

use super::bit_set::BitSet;
use super::core::Core;
use super::equivalence_class::EquivalenceClass;
use super::requirements::PodInfo;
use super::{NodeId, PodId};

/// A reservation: the nodes that are kept free, and the pods that may use them.
#[derive(Default)]
pub struct NodeReservation {
    /// The reserved nodes.
    pub nodes: BitSet,
    /// Uids of the pods that may use the nodes.
    pub owners: Vec<Arc<str>>,
    /// Namespace and name of the owners' pod group. A pod that replaces a member may use the nodes too.
    group: Option<(String, String)>,
    /// The highest priority of the owners. Pods of a higher priority may use the nodes too.
    pub priority: i32,
    /// The amounts that the owners will need on each node.
    planned: HashMap<NodeId, Amounts>,
    /// Nodes that were previously reserved for these owners and did not drain.
    excluded: BitSet,
}

/// (resource index, amount) pairs.
type Amounts = Vec<(usize, i64)>;

impl NodeReservation {
    /// Whether the nodes are reserved for this pod.
    pub(super) fn is_for(&self, pod: &PodInfo) -> bool {
        match (&self.group, &pod.group) {
            (Some((namespace, name)), Some(group)) => group.name == *name && pod.namespace() == namespace,
            (Some(_), None) => false,
            (None, _) => self.owners.contains(&pod.uid),
        }
    }

    /// Translates the resource indexes after [`Core`] has rebuilt its tables.
    pub(super) fn renumber(&mut self, mut new_index: impl FnMut(usize) -> usize) {
        for (resource, _) in self.planned.values_mut().flatten() {
            *resource = new_index(*resource);
        }
    }
}

impl Core {
    /// Reserves nodes on which all these pods would fit once only long-running pods remain. If there are none, waiting
    /// does not help: returns `false` and changes nothing.
    pub fn reserve_nodes_for(&mut self, pods: &[PodId]) -> bool {
        self.reserve_nodes_except(pods, BitSet::default())
    }

    /// Like [`Core::reserve_nodes_for`], but never chooses one of the `excluded` nodes.
    fn reserve_nodes_except(&mut self, pods: &[PodId], excluded: BitSet) -> bool {
        // A node on which preemption is freeing capacity stays reserved for the preempting pod.
        let mut unavailable = excluded.clone();
        for (_, pod) in &self.nominated_pods {
            if let Some(node) = self.node_of(*pod) {
                unavailable.set(node, true);
            }
        }

        let mut reservation = NodeReservation { priority: i32::MIN, excluded, ..NodeReservation::default() };
        // A gang member's affinity may need another member, which has no node yet. So the inter-pod rules are only
        // checked for a single pod.
        let checks_pod_rules = pods.len() == 1;
        for pod in pods {
            let Some(entry) = self.entry(*pod) else { continue };
            let class = self.class(entry.class);
            reservation.owners.push(Arc::clone(&entry.info.uid));
            let group = entry.info.group.as_ref();
            reservation.group = group.map(|group| (entry.info.namespace().to_owned(), group.name.clone()));
            reservation.priority = reservation.priority.max(class.requirements.priority);

            let best_node_to_reserve =
                self.best_node_to_reserve(class, checks_pod_rules, &reservation.planned, &unavailable);
            let Some(node) = best_node_to_reserve else { return false };
            reservation.nodes.set(node, true);
            let used = reservation.planned.entry(node).or_default();
            for (resource, amount) in &class.requests {
                match used.iter_mut().find(|(other, _)| other == resource) {
                    Some((_, sum)) => *sum += amount,
                    None => used.push((*resource, *amount)),
                }
            }
        }

        self.reservation = Some(reservation);
        true
    }

    /// How far the reserved nodes have drained. For each reserved node and resource, it adds the fraction of the
    /// owners' demand that is free, in thousandths (0 to 1,000).
    pub fn reservation_progress(&self) -> i64 {
        let Some(reservation) = &self.reservation else { return 0 };
        reservation.planned.iter().map(|(node, planned)| self.free_permille(*node, planned)).sum()
    }

    /// Whether there is a reservation, and its nodes have all the free resources that the owners need.
    pub fn is_reservation_free(&self) -> bool {
        let Some(reservation) = &self.reservation else { return false };
        reservation.planned.iter().all(|(node, planned)| self.is_free_for(*node, planned))
    }

    fn is_free_for(&self, node: NodeId, planned: &Amounts) -> bool {
        self.free_permille(node, planned) >= 1000 * planned.len() as i64
    }

    fn free_permille(&self, node: NodeId, planned: &Amounts) -> i64 {
        let shares = planned.iter().map(|(resource, amount)| {
            let free = self.nodes.columns[*resource].free[node as usize].clamp(0, *amount);
            i64::try_from(i128::from(free) * 1000 / i128::from((*amount).max(1))).unwrap_or(1000)
        });
        shares.sum()
    }

    /// Chooses the reserved nodes again, excluding those that have not drained enough. Releases the reservation if no
    /// nodes qualify.
    pub fn reserve_other_nodes(&mut self) {
        let Some(reservation) = &self.reservation else { return };
        let mut excluded = reservation.excluded.clone();
        for (node, planned) in &reservation.planned {
            if !self.is_free_for(*node, planned) {
                excluded.set(*node, true);
            }
        }

        let pods: Vec<PodId> = reservation.owners.iter().filter_map(|uid| self.pod_id(uid)).collect();
        // When no other node is left, the search starts again with all nodes.
        if !self.reserve_nodes_except(&pods, excluded) && !self.reserve_nodes_for(&pods) {
            self.release_reservation();
        }
    }

    /// Chooses the node to reserve for one pod of the class. A node qualifies if the pod would fit once only
    /// long-running pods remain. The qualifying node with the most free resources wins. Amounts `planned` for other
    /// owners count as used.
    fn best_node_to_reserve(
        &self,
        class: &EquivalenceClass,
        checks_pod_rules: bool,
        planned: &HashMap<NodeId, Amounts>,
        excluded: &BitSet,
    ) -> Option<NodeId> {
        let planned_amount = |node: NodeId, resource: usize| {
            let used = planned.get(&node).and_then(|used| used.iter().find(|(other, _)| *other == resource));
            used.map_or(0, |(_, amount)| *amount)
        };

        let requests = &class.requests;
        let nodes = self.static_filter.all[class.static_filter].tiers.iter().flat_map(|(_, bits)| bits.iter());
        let fitting = nodes.filter(|node| !excluded.contains(*node)).filter(|node| {
            requests.iter().all(|(resource, amount)| {
                let column = &self.nodes.columns[*resource];
                let size = column.allocatable[*node as usize] - column.long_running[*node as usize];
                size - planned_amount(*node, *resource) >= *amount
            })
        });
        let fitting = fitting.filter(|node| !checks_pod_rules || self.domain_reason(class, *node).is_none());
        fitting.max_by_key(|node| {
            // Each share is a free amount in thousandths of the request. The smallest share decides.
            let shares = requests.iter().map(|(resource, amount)| {
                let free = self.nodes.columns[*resource].free[*node as usize] - planned_amount(*node, *resource);
                i128::from(free) * 1000 / i128::from((*amount).max(1))
            });
            // Ties go to the node with the most churn, because its pods are likely to finish soon.
            (shares.min(), self.nodes.version[*node as usize], std::cmp::Reverse(*node))
        })
    }

    /// Releases the reserved nodes.
    pub fn release_reservation(&mut self) {
        self.reservation = None;
    }

    /// Uids of the pods for which nodes are reserved; empty if there is no reservation.
    pub fn reservation_owners(&self) -> &[Arc<str>] {
        self.reservation.as_ref().map_or(&[], |reservation| &reservation.owners)
    }

    /// Names of the nodes that are reserved.
    pub fn reserved_nodes(&self) -> Vec<&str> {
        self.reservation
            .iter()
            .flat_map(|reservation| reservation.nodes.iter())
            .map(|node| self.node_name(node))
            .collect()
    }
}
