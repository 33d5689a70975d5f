//! [`Core`] is the scheduler's in-memory model of the cluster, like kube-scheduler's cache. This file applies watch
//! events to it and maintains its indexes.
//!
//! A pod is *charged to* a node when its requests are subtracted from the node's free resources. That is the case if
//! the pod is bound to the node, *assumed* there (its binding is in flight), or *nominated* for it by preemption.
//!
//! - A *class* is an equivalence class: all pods with identical scheduling requirements.
//! - A *counter* holds the number of matching pods in each topology domain, for example in each zone.
//! - A *partition* groups nodes by size and topology domain, so that a search checks a rule once per group.
//! - A node's *rank* is its score for free CPU and memory. The *profile* selects whether emptier or fuller nodes win.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use super::equivalence_class::{EquivalenceClass, EquivalenceClasses, Rule};
use super::nodes::Nodes;
use super::partition::Partition;
use super::preempt::{Budget, DryRunCache};
use super::requirements::{NodeInfo, PodInfo};
use super::reservation::NodeReservation;
use super::services::ServiceSelector;
use super::siblings::{Siblings, ZONE, ZONE_KEY};
use super::spread_index::SpreadIndexes;
use super::static_filters::StaticFilters;
use super::topology::{CountedPods, NO_DOMAIN, Topology};
use super::{NodeId, PodId, Profile};

/// Maximum number of entries in the [`ChangeLog`]: enough for the changes between two attempts to place a waiting pod.
const LOG_LENGTH: usize = 8192;
/// Maximum number of partitions, because each placed pod costs an update of all of them. A class that would need one
/// more partition checks its rules node by node instead.
const MAX_PARTITIONS: usize = 6;
/// Up to this many classes without pods are kept. Beyond that, a rebuild drops them once they are 80% of all classes.
const MAX_IDLE_CLASSES: usize = 4096;

/// A change in the cluster.
#[derive(Debug, Clone)]
pub enum Event {
    /// A new or changed node.
    Node(NodeInfo),
    /// A node was deleted.
    NodeGone(Arc<str>),
    /// A new or changed pod.
    Pod(PodInfo),
    /// The pod with this uid was deleted.
    PodGone(Arc<str>),
    /// A new or changed namespace, with its labels.
    Namespace(Arc<str>, BTreeMap<String, String>),
    /// A namespace was deleted.
    NamespaceGone(Arc<str>),
    /// A new or changed Service: its `namespace/name` and its selector.
    Service(Arc<str>, ServiceSelector),
    /// The Service with this `namespace/name` was deleted.
    ServiceGone(Arc<str>),
    /// The complete list of disruption budgets, which replaces the previous list.
    Budgets(Vec<Budget>),
}

/// A pod in the core.
pub struct PodEntry {
    /// The pod as the scheduler sees it.
    pub info: PodInfo,
    /// Id of the pod's class.
    pub class: u32,
    /// The node that the pod is charged to.
    pub node: Option<NodeId>,
    /// Position of the pod in the node's list of pods.
    slot: u32,
    /// Whether the scheduler has chosen the node, but no event has confirmed the binding yet.
    pub assumed: bool,
    /// Whether the pod is only nominated for its node. It is not running yet, so it cannot be a preemption victim.
    pub only_nominated: bool,
}

/// The nodes that may have improved (more free resources, or changed labels or taints), oldest change first. An
/// unschedulable pod only needs to retry the nodes logged since its last attempt.
#[derive(Default)]
pub struct ChangeLog {
    nodes: VecDeque<NodeId>,
    /// Number of entries that the log has dropped.
    base: u64,
}

impl ChangeLog {
    fn push(&mut self, node: NodeId) {
        if self.nodes.len() == LOG_LENGTH {
            self.nodes.pop_front();
            self.base += 1;
        }
        self.nodes.push_back(node);
    }

    /// Position of the next entry.
    pub fn end(&self) -> u64 {
        self.base + self.nodes.len() as u64
    }

    /// The nodes from a position on. `None` if the log has dropped some of these entries.
    pub fn since(&self, at: u64) -> Option<impl Iterator<Item = NodeId> + '_> {
        let skip = at.checked_sub(self.base)?;
        Some(self.nodes.iter().skip(skip as usize).copied())
    }
}

/// The cluster with its indexes.
pub struct Core {
    /// All nodes with their free resources.
    pub(super) nodes: Nodes,
    /// The nodes that each pod may use, based only on readiness, labels and taints.
    pub(super) static_filter: StaticFilters,
    /// The number of pods in each topology domain.
    pub(super) topology: Topology,
    /// Pod counts per node and zone for each owner and Service, whose pods are *siblings*.
    pub(super) siblings: Siblings,
    /// Indexes that speed up the default topology spread for a few owners or Services with many pods.
    pub(super) spread_indexes: SpreadIndexes,
    /// The classes: pods with equal requirements.
    pub(super) classes: EquivalenceClasses,
    /// Pods by id.
    pub(super) pods: Vec<Option<PodEntry>>,
    free_ids: Vec<PodId>,
    uids: HashMap<Arc<str>, PodId>,
    /// Pods that are bound to a node which the core does not know, by the node's name.
    orphans: HashMap<Arc<str>, Vec<PodId>>,
    /// The partitions. The first one groups the nodes by size alone, and is never dropped.
    pub(super) partitions: Vec<Partition>,
    /// Incremented when partitions are dropped, so that every class chooses its partition again. Starts at 1.
    pub(super) partitions_version: u64,
    /// The nodes that may have improved recently.
    pub(super) log: ChangeLog,
    /// Nodes that are kept free for a long-waiting pod or gang.
    pub(super) reservation: Option<NodeReservation>,
    /// After this many nodes that do not fit, a search stops trying nodes one by one and uses bitmaps (see `decide`).
    pub(super) walk_limit: usize,
    pub(super) profile: Profile,
    generation: u64,
    /// All disruption budgets, sorted by namespace.
    pub(super) budgets: Vec<Budget>,
    /// Number of pods that are charged to a node, by priority.
    priorities: BTreeMap<i32, usize>,
    /// Pods that are only nominated for their node, lowest priority first.
    pub(super) nominated_pods: BTreeSet<(i32, PodId)>,
    /// Cached results of simulated preemptions.
    pub(super) dry_run_cache: DryRunCache,
}

impl Default for Core {
    fn default() -> Core {
        Core::new(Profile::default())
    }
}

impl Core {
    /// An empty cluster.
    pub fn new(profile: Profile) -> Core {
        let nodes = Nodes::new(profile);
        let mut topology = Topology::default();
        topology.key(ZONE, &[]);
        let partitions = vec![Partition::new(Vec::new(), &nodes, &topology)];
        Core {
            nodes,
            static_filter: StaticFilters::default(),
            topology,
            siblings: Siblings::default(),
            spread_indexes: SpreadIndexes::default(),
            classes: EquivalenceClasses::default(),
            pods: Vec::new(),
            free_ids: Vec::new(),
            uids: HashMap::new(),
            orphans: HashMap::new(),
            partitions,
            partitions_version: 1,
            log: ChangeLog::default(),
            reservation: None,
            walk_limit: super::decide::WALK_LIMIT,
            profile,
            generation: 0,
            budgets: Vec::new(),
            priorities: BTreeMap::new(),
            nominated_pods: BTreeSet::new(),
            dry_run_cache: DryRunCache::default(),
        }
    }

    /// Sets how many unsuitable nodes a search tries one by one before it switches to bitmaps (see `decide`). The limit
    /// affects how long a decision takes, never its result.
    pub fn set_walk_limit(&mut self, limit: usize) {
        self.walk_limit = limit;
    }

    /// Updates the indexes with one event.
    pub fn apply(&mut self, event: Event) {
        match event {
            Event::Node(info) => self.upsert_node(info),
            Event::NodeGone(name) => self.remove_node(&name),
            Event::Pod(info) => drop(self.upsert_pod(info)),
            Event::PodGone(uid) => self.remove_pod(&uid),
            Event::Namespace(name, labels) => self.set_namespace(&name, Some(labels)),
            Event::NamespaceGone(name) => self.set_namespace(&name, None),
            Event::Service(key, selector) => self.siblings.services.set(key, Some(selector)),
            Event::ServiceGone(key) => self.siblings.services.set(key, None),
            Event::Budgets(budgets) => self.set_budgets(budgets),
        }
    }

    /// Id of the pod with this uid.
    pub fn pod_id(&self, uid: &str) -> Option<PodId> {
        self.uids.get(uid).copied()
    }

    /// The pod with this id.
    pub fn pod(&self, pod: PodId) -> Option<&PodInfo> {
        self.entry(pod).map(|entry| &entry.info)
    }

    /// The pod with this uid.
    pub fn pod_by_uid(&self, uid: &str) -> Option<&PodInfo> {
        self.pod(self.pod_id(uid)?)
    }

    /// Incremented when an index rebuild assigns new class ids.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Class of a pod: pods of one class have equal requirements.
    pub fn class_of(&self, pod: PodId) -> Option<u32> {
        self.entry(pod).map(|entry| entry.class)
    }

    /// The node that a pod is charged to: as bound, assumed or nominated.
    pub fn node_of(&self, pod: PodId) -> Option<NodeId> {
        self.entry(pod).and_then(|entry| entry.node)
    }

    /// Whether a pod is charged to a node without an event that confirms its binding.
    pub fn is_assumed(&self, pod: PodId) -> bool {
        self.entry(pod).is_some_and(|entry| entry.assumed)
    }

    /// Name of a node.
    pub fn node_name(&self, node: NodeId) -> &str {
        self.nodes.name(node)
    }

    /// Looks up a node id by name.
    pub fn node_id(&self, name: &str) -> Option<NodeId> {
        self.nodes.id(name)
    }

    /// Number of nodes.
    pub fn node_count(&self) -> usize {
        self.nodes.alive.len()
    }

    /// Number of pods, bound and pending.
    pub fn pod_count(&self) -> usize {
        self.uids.len()
    }

    /// The lowest priority among all pods that are charged to any node.
    pub(super) fn lowest_priority(&self) -> Option<i32> {
        self.priorities.first_key_value().map(|(priority, _)| *priority)
    }

    pub(super) fn entry(&self, pod: PodId) -> Option<&PodEntry> {
        self.pods.get(pod as usize).and_then(Option::as_ref)
    }

    pub(super) fn class(&self, class: u32) -> &EquivalenceClass {
        &self.classes.all[class as usize]
    }

    // ------------------------------------------------------------------------------------------------------- nodes

    fn upsert_node(&mut self, info: NodeInfo) {
        let known = self.nodes.id(&info.name);
        if let Some(node) = known
            && let Some(old) = self.nodes.info[node as usize].as_ref()
        {
            if *old == info {
                return;
            }

            // Node agents often report new allocatable amounts, which do not affect the label and taint indexes.
            let same_otherwise = old.labels == info.labels
                && old.taints == info.taints
                && old.gateway_ports == info.gateway_ports
                && (old.unschedulable, old.ready) == (info.unschedulable, info.ready);

            if same_otherwise {
                self.nodes.set_allocatable(node, &info.allocatable);
                self.nodes.info[node as usize] = Some(info);
                self.update_partitions(node);
                self.update_spread_indexes(node);
                self.log.push(node);
                return;
            }
        }

        let node = known.unwrap_or_else(|| self.nodes.add(&info.name));
        self.count_pods_of(node, -1);
        let name = Arc::clone(&info.name);
        self.nodes.set_allocatable(node, &info.allocatable);
        self.topology.place_node(node, Some(&info));
        self.static_filter.place_node(node, Some(&info));
        self.nodes.info[node as usize] = Some(info);
        self.regroup_if_needed();
        self.update_partitions(node);
        self.count_pods_of(node, 1);
        self.update_spread_indexes(node);
        if known.is_none() {
            for pod in self.orphans.remove(&name).unwrap_or_default() {
                self.add_to_node(pod, node, false);
            }
        }

        self.log.push(node);
    }

    fn remove_node(&mut self, name: &Arc<str>) {
        let Some(node) = self.nodes.id(name) else { return };
        while let Some(pod) = self.nodes.pods[node as usize].last().copied() {
            self.remove_from_node(pod);
            if self.entry(pod).is_some_and(|entry| entry.info.node.is_some()) {
                self.orphans.entry(Arc::clone(name)).or_default().push(pod);
            }
        }

        self.topology.place_node(node, None);
        self.static_filter.place_node(node, None);
        for partition in &mut self.partitions {
            partition.remove(node);
        }

        self.update_spread_indexes(node);
        if let Some(reservation) = &mut self.reservation {
            reservation.nodes.set(node, false);
        }
        self.nodes.remove(node);
    }

    fn update_partitions(&mut self, node: NodeId) {
        for partition in &mut self.partitions {
            partition.insert(node, &self.nodes, &self.topology);
        }
    }

    fn rerank(&mut self, node: NodeId) {
        let rank = self.nodes.rank[node as usize];
        for partition in &mut self.partitions {
            partition.rerank(node, rank);
        }
    }

    /// If any partition uses a topology key that now has too many domains, drops all partitions except the first.
    fn regroup_if_needed(&mut self) {
        let is_high_cardinality = |key: &usize| self.topology.keys[*key].is_high_cardinality;
        if self.partitions.iter().any(|partition| partition.keys.iter().any(is_high_cardinality)) {
            self.partitions.truncate(1);
            self.partitions_version += 1;
        }
    }

    // -------------------------------------------------------------------------------------------------------- pods

    /// Adds or updates a pod. If the pod is assumed on a node, it stays there until an event shows it on another node.
    /// Returns `None` if the pod has terminated.
    pub fn upsert_pod(&mut self, mut info: PodInfo) -> Option<PodId> {
        if info.terminal {
            self.remove_pod(&info.uid);
            return None;
        }

        let known = self.uids.get(&info.uid).copied();
        let before = known.and_then(|pod| self.pods[pod as usize].as_ref());
        let class = match before.filter(|before| Arc::ptr_eq(&before.info.requirements, &info.requirements)) {
            Some(before) => before.class,
            None => self.class_for(&info),
        };

        // Pods with equal requirements share one copy.
        info.requirements = Arc::clone(&self.classes.all[class as usize].requirements);
        let target = info.node.clone();
        let pod = match known {
            Some(pod) => {
                self.change_pod(pod, info, class);
                pod
            }
            None => self.add_pod(info, class),
        };
        let Some(name) = target else { return Some(pod) };

        match self.nodes.id(&name) {
            Some(node) => {
                if self.node_of(pod) != Some(node) {
                    self.remove_from_node(pod);
                    self.add_to_node(pod, node, false);
                } else if let Some(entry) = self.pods[pod as usize].as_mut() {
                    entry.assumed = false;
                    if std::mem::take(&mut entry.only_nominated) {
                        self.nominated_pods.remove(&(entry.info.requirements.priority, pod));
                    }
                }
            }
            None => {
                self.remove_from_node(pod);
                let waiting = self.orphans.entry(name).or_default();
                if !waiting.contains(&pod) {
                    waiting.push(pod);
                }
            }
        }

        Some(pod)
    }

    fn add_pod(&mut self, info: PodInfo, class: u32) -> PodId {
        let uid = Arc::clone(&info.uid);
        let entry = Some(PodEntry { info, class, node: None, slot: 0, assumed: false, only_nominated: false });
        let pod = self.free_ids.pop().unwrap_or_else(|| {
            self.pods.push(None);
            self.pods.len() as PodId - 1
        });
        self.pods[pod as usize] = entry;
        self.uids.insert(uid, pod);
        self.join_class(class);
        pod
    }

    fn change_pod(&mut self, pod: PodId, info: PodInfo, class: u32) {
        let Some(entry) = self.pods[pod as usize].as_mut() else { return };
        let same = entry.class == class
            && (entry.info.terminating, entry.info.long_running) == (info.terminating, info.long_running)
            && entry.info.owner == info.owner;
        if same {
            // Preemption spares pods that have run longer, so a new start time invalidates the cached preemption cost
            // of the node.
            if let Some(node) = entry.node.filter(|_| entry.info.started_ms != info.started_ms) {
                self.nodes.version[node as usize] += 1;
            }
            entry.info = info;
            return;
        }

        let assigned_node = entry.node;
        let assumed = entry.assumed;
        let only_nominated = entry.only_nominated;
        let old = entry.class;
        self.remove_from_node(pod);
        if let Some(entry) = self.pods[pod as usize].as_mut() {
            entry.info = info;
            entry.class = class;
        }

        self.leave_class(old);
        self.join_class(class);
        if let Some(node) = assigned_node {
            self.add_to_node(pod, node, assumed);
            if only_nominated {
                self.mark_nominated(pod);
            }
        }
    }

    /// Removes the pod with this uid.
    pub fn remove_pod(&mut self, uid: &str) {
        let Some(pod) = self.uids.remove(uid) else { return };
        self.remove_from_node(pod);
        if let Some(entry) = self.pods[pod as usize].take() {
            if let Some(waiting) = entry.info.node.as_ref().and_then(|node| self.orphans.get_mut(node)) {
                waiting.retain(|other| *other != pod);
            }
            self.leave_class(entry.class);
        }

        self.free_ids.push(pod);
        self.rebuild_if_mostly_idle();
    }

    /// Charges a pod to the chosen node before a watch event confirms the binding. Does nothing if the pod is already
    /// charged to a node.
    pub fn assume(&mut self, pod: PodId, node: NodeId) {
        if self.node_of(pod).is_none() && self.entry(pod).is_some() && self.nodes.alive.contains(node) {
            self.add_to_node(pod, node, true);
        }
    }

    /// Undoes an assumption or an in-memory nomination. A pod with a confirmed binding stays on its node.
    pub fn forget(&mut self, pod: PodId) {
        if self.is_assumed(pod) {
            self.remove_from_node(pod);
        }
    }

    fn join_class(&mut self, class: u32) {
        let class = &mut self.classes.all[class as usize];
        class.pods += 1;
        self.classes.idle -= usize::from(class.pods == 1);
    }

    fn leave_class(&mut self, class: u32) {
        let class = &mut self.classes.all[class as usize];
        class.pods -= 1;
        self.classes.idle += usize::from(class.pods == 0);
    }

    fn class_for(&mut self, info: &PodInfo) -> u32 {
        if let Some(class) = self.classes.find(&info.requirements) {
            return class;
        }
        let (class, fresh) =
            self.classes.admit(&info.requirements, &mut self.nodes, &mut self.static_filter, &mut self.topology);
        self.siblings.link(&mut self.classes.all[class as usize]);
        for counter in fresh {
            self.count_all(counter);
        }
        class
    }

    /// Fills a new counter with the matching pods that are already charged to nodes.
    fn count_all(&mut self, counter: usize) {
        let counts = |class: &EquivalenceClass| class.pods > 0 && class.counted_by.contains(&counter);
        let by_class: Vec<bool> = self.classes.all.iter().map(counts).collect();

        // Most rules select pods of the same application. When the first pod of an application arrives, no existing pod
        // matches its rules, so there is nothing to count.
        if !by_class.contains(&true) {
            return;
        }

        let live_only = matches!(self.topology.counters[counter].counted, CountedPods::Spread(..));
        for entry in self.pods.iter().flatten() {
            let Some(node) = entry.node else { continue };
            let counts = by_class.get(entry.class as usize).copied().unwrap_or(false);
            if counts && !(live_only && entry.info.terminating) {
                let domain = self.topology.domain(counter, node);
                self.topology.counters[counter].add(domain, 1);
            }
        }
    }

    // -------------------------------------------------------------------------------------------------- placements

    pub(super) fn add_to_node(&mut self, pod: PodId, node: NodeId, assumed: bool) {
        let Some(entry) = self.pods[pod as usize].as_mut() else { return };
        let list = &mut self.nodes.pods[node as usize];
        entry.node = Some(node);
        entry.assumed = assumed;
        entry.slot = list.len() as u32;
        list.push(pod);
        self.charge(pod, node, 1);
    }

    pub(super) fn remove_from_node(&mut self, pod: PodId) {
        let Some(entry) = self.pods[pod as usize].as_mut() else { return };
        let Some(node) = entry.node.take() else { return };
        entry.assumed = false;
        if std::mem::take(&mut entry.only_nominated) {
            self.nominated_pods.remove(&(entry.info.requirements.priority, pod));
        }

        let slot = entry.slot;
        let list = &mut self.nodes.pods[node as usize];
        list.swap_remove(slot as usize);
        if let Some(moved) = list.get(slot as usize).copied()
            && let Some(moved) = self.pods[moved as usize].as_mut()
        {
            moved.slot = slot;
        }

        self.charge(pod, node, -1);
        self.log.push(node);
    }

    /// Subtracts everything that a pod uses from the node's free resources (`sign` 1), or gives it back (-1).
    fn charge(&mut self, pod: PodId, node: NodeId, sign: i64) {
        let Some(entry) = self.pods[pod as usize].as_ref() else { return };
        let class = &self.classes.all[entry.class as usize];
        self.nodes.charge(node, &class.requests, class.requirements.weight, sign);
        if entry.info.long_running && !entry.info.terminating {
            self.nodes.charge_long_running(node, &class.requests, sign);
        }

        let pods_with_priority = self.priorities.entry(class.requirements.priority).or_insert(0);
        if sign > 0 {
            *pods_with_priority += 1;
        } else {
            *pods_with_priority = pods_with_priority.saturating_sub(1);
            if *pods_with_priority == 0 {
                self.priorities.remove(&class.requirements.priority);
            }
        }

        if !class.requirements.ports.is_empty() {
            self.nodes.take_ports(node, &class.requirements.ports, sign > 0);
        }

        update_counters(&mut self.topology, class, node, entry.info.terminating, sign);
        self.siblings.count(&entry.info, class, node, &self.topology.keys[ZONE_KEY], sign);
        self.rerank(node);
        self.update_spread_indexes(node);
    }

    fn count_pods_of(&mut self, node: NodeId, sign: i64) {
        for pod in &self.nodes.pods[node as usize] {
            if let Some(entry) = self.pods[*pod as usize].as_ref() {
                let class = &self.classes.all[entry.class as usize];
                update_counters(&mut self.topology, class, node, entry.info.terminating, sign);
                self.siblings.count(&entry.info, class, node, &self.topology.keys[ZONE_KEY], sign);
            }
        }
    }

    // ---------------------------------------------------------------------------------------------------- rare changes

    fn set_namespace(&mut self, name: &Arc<str>, labels: Option<BTreeMap<String, String>>) {
        let changed = self.topology.set_namespace(name, labels);
        let by_label = |counter: &super::topology::Counter| match &counter.counted {
            CountedPods::Matching(all) => all.iter().any(|who| who.namespace_selector.is_some()),
            CountedPods::Spread(who, _) | CountedPods::WithAntiAffinity(who) | CountedPods::WithAffinity(who) => {
                who.namespace_selector.is_some()
            }
        };

        // Namespace labels change rarely, so the core simply rebuilds all indexes.
        if changed && self.topology.counters.iter().any(by_label) {
            self.rebuild();
        }
    }

    fn rebuild_if_mostly_idle(&mut self) {
        if self.classes.idle > MAX_IDLE_CLASSES && self.classes.idle > 4 * (self.classes.all.len() - self.classes.idle)
        {
            self.rebuild();
        }
    }

    /// Rebuilds all indexes, without the classes that have no pods. Nodes and pods keep their ids. Classes get new
    /// ones.
    fn rebuild(&mut self) {
        let mut fresh = Core::new(self.profile);
        fresh.topology.namespaces = std::mem::take(&mut self.topology.namespaces);
        fresh.siblings.services = std::mem::take(&mut self.siblings.services).without_sibling_counts();

        // Placeholders fill the vacant ids, so that every node gets its old id.
        let placeholder: Arc<str> = "".into();
        let mut vacant_nodes = Vec::new();
        for (id, info) in std::mem::take(&mut self.nodes.info).into_iter().enumerate() {
            match info {
                Some(info) => fresh.upsert_node(info),
                None => {
                    fresh.nodes.add(&placeholder);
                    fresh.nodes.alive.set(id as NodeId, false);
                    vacant_nodes.push(id as NodeId);
                }
            }
        }

        for node in vacant_nodes {
            fresh.nodes.free_id(node);
        }

        let entries = (0..).zip(&self.pods).filter_map(|(pod, entry)| Some((pod, entry.as_ref()?)));
        let placements: Vec<(PodId, NodeId, bool, bool)> =
            entries.filter_map(|(pod, entry)| Some((pod, entry.node?, entry.assumed, entry.only_nominated))).collect();
        for mut entry in std::mem::take(&mut self.pods) {
            if let Some(entry) = &mut entry {
                entry.class = fresh.class_for(&entry.info);
                entry.node = None;
                entry.only_nominated = false;
                fresh.join_class(entry.class);
            }
            fresh.pods.push(entry);
        }

        fresh.free_ids = std::mem::take(&mut self.free_ids);
        fresh.uids = std::mem::take(&mut self.uids);
        fresh.orphans = std::mem::take(&mut self.orphans);
        if let Some(mut reservation) = self.reservation.take() {
            let known = &self.nodes.columns;
            reservation.renumber(|resource| fresh.nodes.resource(&known[resource].name));
            fresh.reservation = Some(reservation);
        }

        fresh.walk_limit = self.walk_limit;
        fresh.partitions_version = self.partitions_version + 1;
        fresh.generation = self.generation + 1;
        fresh.budgets = std::mem::take(&mut self.budgets);
        for (pod, node, assumed, only_nominated) in placements {
            fresh.add_to_node(pod, node, assumed);
            if only_nominated {
                fresh.mark_nominated(pod);
            }
        }

        *self = fresh;
    }

    /// Chooses the partition for the class's searches, unless the previous choice is still valid.
    pub(super) fn refresh_partition_choice(&mut self, class: u32) {
        let partitions_version = self.partitions_version;
        let class = &mut self.classes.all[class as usize];
        if class.partition_choice.version == partitions_version {
            return;
        }

        let counters = class.checks.iter().map(|check| check.counter);
        let counters = counters
            .chain(class.preferred_affinity.iter().map(|(counter, _)| *counter))
            .chain(class.soft_spreads.iter().copied());
        let mut keys: Vec<usize> = counters.map(|counter| self.topology.counters[counter].key).collect();
        keys.extend(class.partition_choice.wants_zones.then_some(ZONE_KEY));
        keys.retain(|key| !self.topology.keys[*key].is_high_cardinality);
        keys.sort_unstable();
        keys.dedup();

        let found = self.partitions.iter().position(|partition| partition.keys == keys);
        let partition = match found {
            Some(partition) => partition,
            None if self.partitions.len() >= MAX_PARTITIONS => 0,
            None => {
                self.partitions.push(Partition::new(keys, &self.nodes, &self.topology));
                self.partitions.len() - 1
            }
        };
        class.partition_choice.partition = partition;
        class.partition_choice.version = partitions_version;
    }

    /// The sum of the counter versions for the class's checks (its required inter-pod rules). While it is unchanged, so
    /// are their results.
    pub(super) fn versions(&self, class: &EquivalenceClass) -> u64 {
        class.checks.iter().map(|check| self.topology.counters[check.counter].version).sum()
    }

    /// Counters of the class's required affinity.
    pub(super) fn affinity_counters(class: &EquivalenceClass) -> impl Iterator<Item = usize> + '_ {
        class.checks.iter().filter(|check| matches!(check.rule, Rule::Affinity)).map(|check| check.counter)
    }
}

/// Adds a pod of the class on this node to all its counters (`sign` 1), or removes it (-1).
fn update_counters(topology: &mut Topology, class: &EquivalenceClass, node: NodeId, terminating: bool, sign: i64) {
    for counter in &class.counted_by {
        if terminating && matches!(topology.counters[*counter].counted, CountedPods::Spread(..)) {
            continue;
        }
        let domain = topology.domain(*counter, node);
        if domain != NO_DOMAIN {
            topology.counters[*counter].add(domain, sign);
        }
    }

    for (counter, weight) in &class.own_terms {
        let domain = topology.domain(*counter, node);
        topology.counters[*counter].add(domain, sign * weight);
    }
}
