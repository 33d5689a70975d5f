//! The scheduler's default topology spread: a pod prefers nodes and zones with few of its *siblings*, the other pods of
//! its ReplicaSet, ReplicationController or StatefulSet. Without such an owner, the siblings are the pods of its
//! Services. A pod and its siblings form a *spread group*.
//!
//! The counters in `topology` do not suit this: each has an entry for every node, and each new equivalence class (pods
//! with identical requirements) is matched against every counter. A cluster has thousands of spread groups, so
//! `SiblingCounts` is sparse: it has entries only for nodes with a sibling.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::core::Core;
use super::equivalence_class::EquivalenceClass;
use super::requirements::PodInfo;
use super::services::{ServiceSelector, Services};
use super::topology::{TopologyKey, soft_weight};
use super::{NodeId, PodId, Profile};

/// The node label for the zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Index of [`ZONE`] among the topology keys. [`Core`], the scheduler's in-memory model of the cluster, adds this key
/// first.
pub const ZONE_KEY: usize = 0;

/// Identifies a set of pods that the default topology spread keeps apart.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SpreadGroup {
    /// The pods of the owner with this uid.
    Owner(Arc<str>),
    /// The pods of some Services, given as indexes into `Siblings::of_services`. A pod counts once per entry that
    /// includes it.
    Services(Arc<[usize]>),
}

/// The number of placed, non-terminating pods of one owner or Service. A search looks up every zone. Most maps have few
/// entries, so a B-tree is faster than a hash map.
#[derive(Default)]
struct SiblingCounts {
    by_node: BTreeMap<NodeId, i64>,
    /// Nodes without the [`ZONE`] label count as a single zone.
    by_zone: BTreeMap<u32, i64>,
}

impl SiblingCounts {
    fn add(&mut self, node: NodeId, zone: u32, change: i64) {
        for (counts, key) in [(&mut self.by_node, node), (&mut self.by_zone, zone)] {
            let count = counts.entry(key).or_insert(0);
            *count += change;
            if *count == 0 {
                counts.remove(&key);
            }
        }
    }
}

/// The pod counts of all spread groups.
#[derive(Default)]
pub struct Siblings {
    /// By the owner's uid. No entry is empty.
    of_owners: HashMap<Arc<str>, SiblingCounts>,
    of_services: Vec<SiblingCounts>,
    /// The selectors of the Services.
    pub services: Services,
}

impl Siblings {
    /// Adds a pod on this node to the counts of its owner and Services (`sign` 1), or removes it (-1). `class` is the
    /// pod's class.
    pub fn count(&mut self, info: &PodInfo, class: &EquivalenceClass, node: NodeId, zones: &TopologyKey, sign: i64) {
        if info.terminating {
            return;
        }
        for sibling_counts in &class.service_counts {
            self.of_services[*sibling_counts].add(node, zones.domain(node), sign);
        }

        let Some(owner) = &info.owner else { return };
        let mut entry = match self.of_owners.entry(Arc::clone(owner)) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(SiblingCounts::default()),
        };
        entry.get_mut().add(node, zones.domain(node), sign);
        if entry.get().by_node.is_empty() {
            entry.remove();
        }
    }

    /// Links a new class to the existing Service counts that include its pods.
    pub fn link(&mut self, class: &mut EquivalenceClass) {
        if !self.of_services.is_empty() {
            self.services.visit(&class.requirements, |selection| class.service_counts.extend(selection.sibling_counts));
        }
    }

    /// The spread group's non-empty counts.
    fn group_counts<'a>(&'a self, spread_group: &SpreadGroup) -> impl Iterator<Item = &'a SiblingCounts> {
        let (of_owner, indexes) = match spread_group {
            SpreadGroup::Owner(uid) => (self.of_owners.get(uid), &[][..]),
            SpreadGroup::Services(indexes) => (None, &indexes[..]),
        };
        let of_services = indexes.iter().map(|index| &self.of_services[*index]);
        of_owner.into_iter().chain(of_services).filter(|sibling_counts| !sibling_counts.by_node.is_empty())
    }

    /// Number of the spread group's pods on a node.
    pub fn on_node(&self, spread_group: &SpreadGroup, node: NodeId) -> i64 {
        self.group_counts(spread_group).filter_map(|sibling_counts| sibling_counts.by_node.get(&node)).sum()
    }
}

/// Computes the penalty for a pod's siblings during one search. The weights match Kubernetes' default soft spread
/// constraints: one for nodes and one for zones.
pub struct SpreadScorer<'a> {
    group_counts: Vec<&'a SiblingCounts>,
    zones: &'a TopologyKey,
    /// Penalty per sibling on the same node.
    pub node_weight: i64,
    /// Penalty per sibling in the same zone; 0 in a cluster without zones.
    zone_weight: i64,
}

impl<'a> SpreadScorer<'a> {
    /// Creates a scorer from the spread group's current counts.
    pub fn new(core: &'a Core, spread_group: &SpreadGroup) -> SpreadScorer<'a> {
        let zones = &core.topology.keys[ZONE_KEY];
        let zone_weight = if zones.domain_count() == 0 { 0 } else { soft_weight(zones.domain_count()) };
        let node_weight = soft_weight(core.node_count());
        SpreadScorer {
            group_counts: core.siblings.group_counts(spread_group).collect(),
            zones,
            node_weight,
            zone_weight,
        }
    }

    /// The penalty for the siblings on a node.
    pub fn on_node(&self, node: NodeId) -> i64 {
        self.node_weight
            * self.group_counts.iter().filter_map(|sibling_counts| sibling_counts.by_node.get(&node)).sum::<i64>()
    }

    /// The penalty for the siblings in a zone.
    pub fn in_zone(&self, zone: u32) -> i64 {
        self.zone_weight
            * self.group_counts.iter().filter_map(|sibling_counts| sibling_counts.by_zone.get(&zone)).sum::<i64>()
    }

    /// The penalty for the siblings in a node's zone.
    pub fn in_zone_of(&self, node: NodeId) -> i64 {
        self.in_zone(self.zones.domain(node))
    }
}

impl Core {
    /// The pod's spread group. `None` if no sibling has a node, if the pod has its own spread constraints, or with the
    /// `pack` (bin-packing) profile.
    pub(super) fn spread_group_of(&mut self, pod: PodId) -> Option<SpreadGroup> {
        let entry = self.entry(pod)?;
        let class_id = entry.class;
        if self.profile == Profile::Pack || !entry.info.requirements.spread.is_empty() {
            return None;
        }

        let spread_group = match entry.info.owner.clone() {
            Some(owner) => SpreadGroup::Owner(owner),
            None => {
                if self.class(class_id).services_version != self.siblings.services.version {
                    self.find_services(pod, class_id);
                }
                self.class(class_id).service_spread_group.clone()?
            }
        };
        self.siblings.group_counts(&spread_group).next()?;

        let class = &mut self.classes.all[class_id as usize];
        if !class.partition_choice.wants_zones && self.topology.keys[ZONE_KEY].domain_count() > 0 {
            class.partition_choice.wants_zones = true;
            class.partition_choice.version = 0;
        }
        Some(spread_group)
    }

    /// Finds the Services that select a pod's class, and creates their counts if they are missing.
    fn find_services(&mut self, pod: PodId, class_id: u32) {
        let requirements = Arc::clone(&self.class(class_id).requirements);
        let Siblings { of_services, services, .. } = &mut self.siblings;
        let mut group_counts = Vec::new();
        let mut fresh = Vec::new();
        services.visit(&requirements, |selection| {
            if selection.services == 0 {
                return;
            }
            if selection.sibling_counts.is_none() {
                selection.sibling_counts = Some(of_services.len());
                fresh.push((of_services.len(), selection.selector.clone()));
                of_services.push(SiblingCounts::default());
            }
            group_counts.extend(selection.sibling_counts);
        });

        let class = &mut self.classes.all[class_id as usize];
        class.services_version = services.version;
        class.service_spread_group = (!group_counts.is_empty()).then(|| SpreadGroup::Services(group_counts.into()));
        for (sibling_counts, selector) in fresh {
            self.fill_sibling_counts(sibling_counts, &selector, pod);
        }
    }

    /// Links the new counts of a Service to the classes that the Service selects, and counts their pods. The Service
    /// selects `pod`.
    fn fill_sibling_counts(&mut self, sibling_counts: usize, selector: &ServiceSelector, pod: PodId) {
        let mut selected_pods = 0;
        for class in self.classes.all.iter_mut().filter(|class| selector.selects(&class.requirements)) {
            class.service_counts.push(sibling_counts);
            selected_pods += class.pods;
        }

        // Avoids scanning all pods when a new Service's first pod arrives.
        if selected_pods == 1 && self.node_of(pod).is_none() {
            return;
        }

        let zones = &self.topology.keys[ZONE_KEY];
        for entry in self.pods.iter().flatten().filter(|entry| !entry.info.terminating) {
            let is_selected = self.classes.all[entry.class as usize].service_counts.last() == Some(&sibling_counts);
            if let Some(node) = entry.node.filter(|_| is_selected) {
                self.siblings.of_services[sibling_counts].add(node, zones.domain(node), 1);
            }
        }
    }
}
