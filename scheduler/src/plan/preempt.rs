//! Preemption: selects the pods to evict so that a higher-priority pod fits.
//!
//! As in Kubernetes, each node gets a dry run. It first removes the node's lower-priority pods. If the preemptor then
//! fits, it adds back as many of them as possible: first those whose eviction would violate a PodDisruptionBudget, then
//! the rest by descending priority. The remaining pods are the victims. The node whose victims cost least wins.
//!
//! A pod that is only nominated for the node loses its resources to a higher-priority pod, but is never a victim,
//! because it is not running yet. A dry run works on copies and does not change [`Core`], the scheduler's in-memory
//! model of the cluster.
//!
//! An [`EquivalenceClass`] represents all pods with identical requirements. Its *checks* are its inter-pod rules. Each
//! limits the number of matching pods in the node's topology domain.

use std::cmp::Reverse;
use std::collections::HashMap;

use minipod_proto::Resource;
use minipod_proto::disruption::Scope;
use minipod_proto::rules::Bounds;
use minipod_proto::selector::{LabelSelector, SelectorError};
use minipod_proto::v1::PodDisruptionBudget;

use super::core::{Core, PodEntry};
use super::equivalence_class::{EquivalenceClass, Rule, UnschedulableMarker};
use super::requirements::HostPort;
use super::topology::{CountedPods, NO_DOMAIN};
use super::{NodeId, PodId};

/// Maximum number of entries in [`DryRunCache::fit_nowhere`]. This many entries use a few megabytes, and a real cluster
/// has fewer distinct kinds of pending pods.
const MAX_FIT_NOWHERE: usize = 16_384;

/// A PodDisruptionBudget, with the number of evictions that it currently allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Budget {
    /// Namespace of the pods.
    pub namespace: String,
    /// Selects the pods. An empty selector selects all pods in the namespace.
    pub selector: LabelSelector,
    /// Number of these pods that may be evicted now.
    pub allowed: i64,
}

impl Budget {
    /// Reads a PodDisruptionBudget; `None` if it selects no pods. While the status has not caught up with the latest
    /// spec, the budget allows no disruption.
    ///
    /// # Errors
    /// When its selector is invalid.
    pub fn new(budget: &PodDisruptionBudget) -> Result<Option<Budget>, SelectorError> {
        let scope = Scope::of(budget)?;
        let status = budget.status.as_ref().filter(|status| status.observed_generation == budget.meta().generation);
        let allowed = status.map_or(0, |status| i64::from(status.disruptions_allowed));
        let namespace = scope.namespace().to_owned();
        Ok(scope.selector().map(|selector| Budget { namespace, selector: selector.clone(), allowed }))
    }
}

/// A node and the pods to evict there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preemption {
    /// The node on which the preempting pod fits once the victims have terminated.
    pub node: NodeId,
    /// Pods to evict, the most important one first.
    pub victims: Vec<PodId>,
    /// Number of victims whose eviction violates a disruption budget.
    pub violations: usize,
}

/// The cost of a preemption; lower is better. Fields are compared in declaration order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    violations: usize,
    highest_priority: i64,
    /// Sum of the victims' priorities. Each is offset by 2^31 so that none is negative, and an additional victim never
    /// makes the sum smaller.
    priorities: i64,
    victims: usize,
    /// The start time of the longest-running victim among those of the highest priority. A later start costs less.
    started: Reverse<i64>,
    node: NodeId,
}

/// The requirements of a pod that matter for preemption. Pods that differ only in their labels have equal values here,
/// unless inter-pod rules apply to them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct PreemptionRequirements {
    /// Index of the set of nodes that the pod's selectors and tolerations allow.
    static_filter: usize,
    requests: Vec<(usize, i64)>,
    ports: Vec<HostPort>,
    priority: i32,
    /// The pod's class, if it has inter-pod rules.
    class_with_rules: Option<u32>,
}

impl PreemptionRequirements {
    fn new(id: u32, class: &EquivalenceClass) -> PreemptionRequirements {
        PreemptionRequirements {
            static_filter: class.static_filter,
            requests: class.requests.clone(),
            ports: class.requirements.ports.clone(),
            priority: class.requirements.priority,
            class_with_rules: (!class.checks.is_empty()).then_some(id),
        }
    }
}

/// Results of earlier dry runs, so that a waiting pod does not repeat them.
#[derive(Default)]
pub(super) struct DryRunCache {
    /// The requirements of the last pod that was tried. `costs` is only valid for equal requirements.
    requirements: Option<PreemptionRequirements>,
    /// By node id: the node's version at its last dry run, and the cost if preemption helped. A node is tried again
    /// only after its version has changed.
    costs: Vec<(u64, Option<Cost>)>,
    /// Requirements that fit on no node even without all pods of lower priority. The value marks the moment of that dry
    /// run, so that only later changes need to be checked.
    fit_nowhere: HashMap<PreemptionRequirements, UnschedulableMarker>,
}

/// The free resources, ports and counts of one node during a dry run.
struct DryRun<'a> {
    core: &'a Core,
    class: &'a EquivalenceClass,
    node: NodeId,
    /// Free resources, in the order of the class's requests.
    free: Vec<i64>,
    ports: Vec<HostPort>,
    /// For each of the class's checks: how much the pod count in the node's domain has changed.
    counts: Vec<i64>,
}

impl<'a> DryRun<'a> {
    fn new(core: &'a Core, class: &'a EquivalenceClass, node: NodeId) -> DryRun<'a> {
        let free = class.requests.iter().map(|(resource, _)| core.nodes.columns[*resource].free[node as usize]);
        let ports =
            if class.requirements.ports.is_empty() { Vec::new() } else { core.nodes.ports[node as usize].clone() };
        DryRun { core, class, node, free: free.collect(), ports, counts: vec![0; class.checks.len()] }
    }

    /// Removes a pod from the node (`sign` 1) or puts it back (-1).
    fn move_pod(&mut self, pod: &PodEntry, sign: i64) {
        let other = self.core.class(pod.class);
        for (free, (resource, _)) in self.free.iter_mut().zip(&self.class.requests) {
            let request = other.requests.iter().find(|(index, _)| index == resource).map_or(0, |(_, amount)| *amount);
            *free += sign * request;
        }

        if !self.class.requirements.ports.is_empty() {
            for port in &other.requirements.ports {
                if sign < 0 {
                    self.ports.push(port.clone());
                } else if let Some(at) = self.ports.iter().position(|taken| taken == port) {
                    self.ports.swap_remove(at);
                }
            }
        }

        for (change, check) in self.counts.iter_mut().zip(&self.class.checks) {
            let counter = &self.core.topology.counters[check.counter];
            let is_ignored = pod.info.terminating && matches!(counter.counted, CountedPods::Spread(..));
            let counted = i64::from(other.counted_by.contains(&check.counter) && !is_ignored);
            let term_weights: i64 =
                other.own_terms.iter().filter(|(index, _)| *index == check.counter).map(|(_, weight)| weight).sum();
            if self.core.topology.domain(check.counter, self.node) != NO_DOMAIN {
                *change -= sign * (counted + term_weights);
            }
        }
    }

    fn fits(&self) -> bool {
        let class = self.class;
        let has_capacity = self.free.iter().zip(&class.requests).all(|(free, (_, amount))| free >= amount);
        let clash = class.requirements.ports.iter().any(|port| self.ports.iter().any(|other| other.conflicts(port)));
        has_capacity && !clash && self.passes_checks()
    }

    fn passes_checks(&self) -> bool {
        let topology = &self.core.topology;
        let affinities =
            self.class.checks.iter().zip(&self.counts).filter(|(check, _)| matches!(check.rule, Rule::Affinity));
        let no_pod_matches =
            affinities.into_iter().all(|(check, change)| topology.counters[check.counter].total + change == 0);
        let first_of_its_kind = self.class.matches_own_affinity && no_pod_matches;
        self.class.checks.iter().zip(&self.counts).all(|(check, change)| {
            let counter = &topology.counters[check.counter];
            let domain = topology.keys[counter.key].domain(self.node);
            let count = counter.count(domain) + change;
            match &check.rule {
                Rule::AntiAffinity => domain == NO_DOMAIN || count <= 0,
                _ if domain == NO_DOMAIN => false,
                Rule::Affinity => first_of_its_kind || count > 0,
                Rule::Spread(spread) => {
                    Bounds::skew(spread, counter.domains, counter.least().min(count)).admit(Some(count))
                }
            }
        })
    }
}

impl Core {
    /// Replaces all disruption budgets.
    pub fn set_budgets(&mut self, mut budgets: Vec<Budget>) {
        // Sorted, so that a binary search finds the budgets of a namespace.
        budgets.sort_by(|left, right| left.namespace.cmp(&right.namespace));
        if self.budgets != budgets {
            self.budgets = budgets;
            // The cached costs are based on the old budgets.
            self.dry_run_cache.requirements = None;
        }
    }

    /// Whether the pod's policy allows preemption, and any node has a pod of lower priority.
    pub fn may_preempt(&self, pod: PodId) -> bool {
        let Some(entry) = self.entry(pod) else { return false };
        let requirements = &entry.info.requirements;
        requirements.preempts && self.lowest_priority().is_some_and(|lowest| lowest < requirements.priority)
    }

    /// Finds the cheapest node and victims for a pod; `None` when preemption does not help, or the pod may not preempt.
    pub fn preempt(&mut self, pod: PodId) -> Option<Preemption> {
        let class_id = self.entry(pod).filter(|entry| entry.node.is_none())?.class;
        if !self.may_preempt(pod) {
            return None;
        }

        let mut cache = std::mem::take(&mut self.dry_run_cache);
        let class = self.class(class_id);
        let requirements = PreemptionRequirements::new(class_id, class);
        let now = UnschedulableMarker { at: self.log.end(), versions: self.versions(class) };
        if cache.fit_nowhere.get(&requirements).is_some_and(|no_fit| self.still_fits_nowhere(class, no_fit)) {
            cache.fit_nowhere.insert(requirements, now);
            self.dry_run_cache = cache;
            return None;
        }

        // With inter-pod rules, a node's cost also depends on other nodes, so the costs must be calculated again.
        if requirements.class_with_rules.is_some() || cache.requirements.as_ref() != Some(&requirements) {
            cache.costs.clear();
        }

        cache.costs.resize_with(self.nodes.capacity(), || (0, None));
        let reserved_nodes = self.nodes_reserved_for_others(pod);
        for node in self.static_filter.all[class.static_filter].tiers.iter().flat_map(|(_, bits)| bits.iter()) {
            if reserved_nodes.is_some_and(|reserved_nodes| reserved_nodes.contains(node)) {
                continue;
            }
            let version = self.nodes.version[node as usize];
            let (dry_run_version, cost) = &mut cache.costs[node as usize];
            if *dry_run_version != version {
                *dry_run_version = version;
                *cost = self.victims_on(class, i64::from(class.requirements.priority), node).map(|(cost, _)| cost);
            }
        }

        let costs = cache.costs.iter().filter_map(|(_, cost)| cost.as_ref());
        let mut best: Option<&Cost> = None;
        for cost in
            costs.filter(|cost| !reserved_nodes.is_some_and(|reserved_nodes| reserved_nodes.contains(cost.node)))
        {
            if best.is_none_or(|best| cost < best)
                && self.static_filter.all[class.static_filter].score(cost.node).is_some()
            {
                best = Some(cost);
            }
        }

        let node = best.map(|cost| cost.node);
        let found = node.and_then(|node| self.victims_on(class, i64::from(class.requirements.priority), node));
        let mut allowed = self.static_filter.all[class.static_filter].tiers.iter().flat_map(|(_, bits)| bits.iter());
        if found.is_none() && !allowed.any(|node| self.fits_without_lower(class, node)) {
            if cache.fit_nowhere.len() >= MAX_FIT_NOWHERE {
                cache.fit_nowhere.clear();
            }
            cache.fit_nowhere.insert(requirements.clone(), now);
        }

        cache.requirements = Some(requirements);
        self.dry_run_cache = cache;
        found.map(|(_, preemption)| preemption)
    }

    /// Whether preemption still cannot help a pod. Only nodes that have changed or lost a pod need a new dry run,
    /// because adding a pod never frees capacity.
    fn still_fits_nowhere(&self, class: &EquivalenceClass, no_fit: &UnschedulableMarker) -> bool {
        // If the log of changed nodes has more entries than there are nodes, rechecking every node is cheaper.
        let is_worth_it = self.log.end() - no_fit.at <= self.node_count() as u64;
        let improved = self.log.since(no_fit.at).filter(|_| is_worth_it && no_fit.versions == self.versions(class));
        improved.is_some_and(|mut nodes| !nodes.any(|node| self.fits_without_lower(class, node)))
    }

    /// Whether a pod of the class would fit on a node once its lower-priority pods are removed.
    fn fits_without_lower(&self, class: &EquivalenceClass, node: NodeId) -> bool {
        let is_allowed = self.static_filter.all[class.static_filter].score(node).is_some();
        is_allowed && self.start_dry_run(class, i64::from(class.requirements.priority), node).0.fits()
    }

    /// The pods to evict on one node so that this pod fits there. `None` if evicting pods there does not help or is not
    /// needed.
    pub fn victims(&self, pod: PodId, node: NodeId) -> Option<Preemption> {
        let class = self.class(self.entry(pod)?.class);
        self.static_filter.all[class.static_filter].score(node)?;
        self.victims_below(class, i64::from(class.requirements.priority), node)
    }

    /// Finds the pods to evict on one node so that a pod of the class fits there. Only pods below `priority` qualify.
    pub(super) fn victims_below(&self, class: &EquivalenceClass, priority: i64, node: NodeId) -> Option<Preemption> {
        self.victims_on(class, priority, node).map(|(_, preemption)| preemption)
    }

    /// Starts a dry run of a node with all pods below `priority` removed. Returns the dry run and the removed pods.
    fn start_dry_run<'a>(
        &'a self,
        class: &'a EquivalenceClass,
        priority: i64,
        node: NodeId,
    ) -> (DryRun<'a>, Vec<(PodId, &'a PodEntry)>) {
        let on_node = self.nodes.pods[node as usize].iter();
        let below: Vec<(PodId, &PodEntry)> = on_node
            .filter_map(|pod| Some((*pod, self.entry(*pod)?)))
            .filter(|(_, entry)| i64::from(entry.info.requirements.priority) < priority)
            .collect();

        let mut dry_run = DryRun::new(self, class, node);
        for (_, entry) in &below {
            dry_run.move_pod(entry, 1);
        }
        (dry_run, below)
    }

    /// The pods below `priority` to evict on one node, and the cost. `None` if evicting pods does not help or is not
    /// needed.
    fn victims_on(&self, class: &EquivalenceClass, priority: i64, node: NodeId) -> Option<(Cost, Preemption)> {
        let (mut dry_run, below) = self.start_dry_run(class, priority, node);
        let mut lower: Vec<(PodId, &PodEntry)> = below.into_iter().filter(|(_, entry)| !entry.only_nominated).collect();
        if lower.is_empty() || !dry_run.fits() {
            return None;
        }

        // Higher priorities first, then pods that have run longer.
        lower.sort_by_key(|(pod, entry)| (Reverse(entry.info.requirements.priority), entry.info.started_ms, *pod));
        let violating = self.over_budget(&lower);
        let rest = (0..lower.len()).filter(|index| !violating.contains(index));
        let mut victims = Vec::new();
        let mut violations = 0;

        for index in violating.iter().copied().chain(rest) {
            let Some((_, entry)) = lower.get(index) else { continue };
            dry_run.move_pod(entry, -1);
            if !dry_run.fits() {
                dry_run.move_pod(entry, 1);
                victims.push(index);
                violations += usize::from(violating.contains(&index));
            }
        }

        victims.sort_unstable();
        let chosen: Vec<&(PodId, &PodEntry)> = victims.iter().filter_map(|index| lower.get(*index)).collect();
        let highest = i64::from(chosen.first()?.1.info.requirements.priority);
        let of_highest = chosen.iter().filter(|(_, entry)| i64::from(entry.info.requirements.priority) == highest);
        let shifted_priorities =
            chosen.iter().map(|(_, entry)| i64::from(entry.info.requirements.priority) + i64::from(i32::MAX) + 1);
        let cost = Cost {
            violations,
            highest_priority: highest,
            priorities: shifted_priorities.sum(),
            victims: chosen.len(),
            started: Reverse(of_highest.map(|(_, entry)| entry.info.started_ms).min()?),
            node,
        };
        let victims = chosen.iter().map(|(pod, _)| *pod).collect();
        Some((cost, Preemption { node, victims, violations }))
    }

    /// Indexes into `pods` of the pods that would violate a budget if all `pods` were evicted in this order.
    fn over_budget(&self, pods: &[(PodId, &PodEntry)]) -> Vec<usize> {
        // `disruptions` maps the index of a budget to the number of its pods that would be evicted.
        let mut disruptions = HashMap::<usize, i64>::new();
        let mut violating = Vec::new();

        // Terminating pods are skipped, because `Budget::allowed` already accounts for them.
        for (index, (_, entry)) in pods.iter().enumerate().filter(|(_, (_, entry))| !entry.info.terminating) {
            let requirements = &entry.info.requirements;
            let mut violates = false;
            let first = self.budgets.partition_point(|budget| budget.namespace < requirements.namespace);
            let from_namespace = self.budgets.iter().enumerate().skip(first);
            for (position, budget) in
                from_namespace.take_while(|(_, budget)| budget.namespace == requirements.namespace)
            {
                if budget.selector.matches(&requirements.labels) {
                    let disruptions = disruptions.entry(position).or_insert(0);
                    *disruptions += 1;
                    violates |= *disruptions > budget.allowed;
                }
            }

            if violates {
                violating.push(index);
            }
        }

        violating
    }
}
