//! The default spread: a pod prefers the nodes and zones that have few of its *siblings*. The siblings are the other
//! pods of its ReplicaSet, ReplicationController or StatefulSet. A pod without such an owner has the pods of its
//! Services as siblings. A pod and its siblings are a *family*.
//!
//! The counters of `topology` do not suit this: each has an entry for every node, and each new class is compared with
//! every counter. A cluster has thousands of families, so a *tally* has entries only for the nodes that have a sibling.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::core::Core;
use super::equivalence_class::EquivalenceClass;
use super::requirements::PodInfo;
use super::services::{ServiceSelector, Services};
use super::topology::{TopologyKey, soft_weight};
use super::{NodeId, PodId, Profile};

/// The label of a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Index of [`ZONE`] among the topology keys. A new core adds this key first.
pub const ZONE_KEY: usize = 0;

/// Names a family.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SpreadGroup {
    /// The pods of the owner with this uid.
    Owner(Arc<str>),
    /// The pods of the Services with these tallies. A pod counts once for each of the tallies that has it.
    Services(Arc<[usize]>),
}

/// The pods of one owner or Service that count on a node and are not being deleted. A search looks up
/// each zone. Most tallies have few entries, so a tree is faster than a hash map.
#[derive(Default)]
struct SiblingCounts {
    by_node: BTreeMap<NodeId, i64>,
    /// The nodes without the label [`ZONE`] are one zone together.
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

/// The tallies of all families.
#[derive(Default)]
pub struct Siblings {
    /// By the owner's uid. No tally here is empty.
    of_owners: HashMap<Arc<str>, SiblingCounts>,
    of_services: Vec<SiblingCounts>,
    /// The selectors of the Services.
    pub services: Services,
}

impl Siblings {
    /// Adds a pod on this node to its tallies (`sign` 1), or removes it (-1). `class` is the pod's class.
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

    /// Tells a new class which of the existing tallies count its pods.
    pub fn link(&mut self, class: &mut EquivalenceClass) {
        if !self.of_services.is_empty() {
            self.services.visit(&class.requirements, |selection| class.service_counts.extend(selection.sibling_counts));
        }
    }

    /// The family's tallies that are not empty.
    fn group_counts<'a>(&'a self, spread_group: &SpreadGroup) -> impl Iterator<Item = &'a SiblingCounts> {
        let (of_owner, indexes) = match spread_group {
            SpreadGroup::Owner(uid) => (self.of_owners.get(uid), &[][..]),
            SpreadGroup::Services(indexes) => (None, &indexes[..]),
        };
        let of_services = indexes.iter().map(|index| &self.of_services[*index]);
        of_owner.into_iter().chain(of_services).filter(|sibling_counts| !sibling_counts.by_node.is_empty())
    }

    /// Number of the family's pods on a node.
    pub fn on_node(&self, spread_group: &SpreadGroup, node: NodeId) -> i64 {
        self.group_counts(spread_group).filter_map(|sibling_counts| sibling_counts.by_node.get(&node)).sum()
    }
}

/// How the siblings of a pod crowd the nodes and zones, for one search. The weights are those of a soft spread
/// constraint for nodes and one for zones, which Kubernetes gives such a pod by default.
pub struct SpreadScorer<'a> {
    group_counts: Vec<&'a SiblingCounts>,
    zones: &'a TopologyKey,
    /// The crowding of one sibling on the same node.
    pub node_weight: i64,
    /// The crowding of one sibling in the same zone; 0 in a cluster without zones.
    zone_weight: i64,
}

impl<'a> SpreadScorer<'a> {
    /// The present crowd of a family.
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

    /// The crowding by the siblings on a node.
    pub fn on_node(&self, node: NodeId) -> i64 {
        self.node_weight
            * self.group_counts.iter().filter_map(|sibling_counts| sibling_counts.by_node.get(&node)).sum::<i64>()
    }

    /// The crowding by the siblings in a zone.
    pub fn in_zone(&self, zone: u32) -> i64 {
        self.zone_weight
            * self.group_counts.iter().filter_map(|sibling_counts| sibling_counts.by_zone.get(&zone)).sum::<i64>()
    }

    /// The crowding by the siblings in the zone of a node.
    pub fn in_zone_of(&self, node: NodeId) -> i64 {
        self.in_zone(self.zones.domain(node))
    }
}

impl Core {
    /// The family from which a pod keeps away. `None` if no sibling has a node, if the pod has spread constraints of
    /// its own, or if the scheduler packs.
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

    /// Finds the Services of a pod's class, and makes the tallies that they lack.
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

    /// Links the new tally of a Service to the classes that the Service selects, and counts their pods. The Service
    /// selects `pod`.
    fn fill_sibling_counts(&mut self, sibling_counts: usize, selector: &ServiceSelector, pod: PodId) {
        let mut selected_pods = 0;
        for class in self.classes.all.iter_mut().filter(|class| selector.selects(&class.requirements)) {
            class.service_counts.push(sibling_counts);
            selected_pods += class.pods;
        }

        // Saves the pass over all pods when the first pod of a new Service arrives.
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
