//! Equivalence classes: pods with identical scheduling [`Requirements`], such as the replicas of one application. The
//! scheduler prepares the node search once per equivalence class (`class` in the code), and all its pods share that
//! work.
//!
//! Inter-pod rules (affinity, anti-affinity and topology spread) are evaluated with counters (see `topology`). A
//! counter holds the number of pods that match a selector (`who`) in each topology domain, for example the pods with
//! `app=web` in each zone.

use std::collections::HashMap;
use std::sync::Arc;

use super::nodes::Nodes;
use super::requirements::{Requirements, Spread, Who};
use super::siblings::SpreadGroup;
use super::static_filters::StaticFilters;
use super::topology::{CountedPods, Counter, Topology};

/// A condition on a counter's value in a node's domain.
#[derive(Debug, Clone)]
pub enum Rule {
    /// At least one matching pod (required affinity).
    Affinity,
    /// No matching pod (required anti-affinity: the pod's own, or that of other pods against this pod).
    AntiAffinity,
    /// The number of matching pods may exceed that of the emptiest domain only as far as the spread constraint allows.
    Spread(Spread),
}

/// A rule with its counter.
#[derive(Debug, Clone)]
pub struct Check {
    /// Index of the counter.
    pub counter: usize,
    /// The condition on the counter's value.
    pub rule: Rule,
}

/// Records when a class was found unschedulable. The next search only tries the nodes that may have improved since
/// then, for example because a pod has left.
#[derive(Debug, Clone, Copy)]
pub struct UnschedulableMarker {
    /// The end position of the log of improved nodes (`Core::log`) at that time.
    pub at: u64,
    /// The sum of the counter versions for the class's checks. If the sum has changed since, the next search must try
    /// all nodes.
    pub versions: u64,
}

/// The partition that a class has chosen for its searches. A partition is a grouping of the nodes, for example by zone,
/// that speeds up searches (see `partition`).
#[derive(Debug, Clone, Default)]
pub struct PartitionChoice {
    /// Index of the partition.
    pub partition: usize,
    /// The scheduler's `Core::partitions_version` when the choice was made. The choice is stale once that changes.
    pub version: u64,
    /// Whether pods of the class avoid zones with other pods of the same owner or Service (see `siblings`).
    pub wants_zones: bool,
}

/// Pods with equal requirements.
pub struct EquivalenceClass {
    /// The requirements that all pods of the class have.
    pub requirements: Arc<Requirements>,
    /// One pod's requests, as (resource index, amount) pairs.
    pub requests: Vec<(usize, i64)>,
    /// An index into [`StaticFilters::all`]: the nodes that the class's node selector, node affinity and tolerations
    /// allow.
    pub static_filter: usize,
    /// Indexes of the counters whose selectors match the pods of this class.
    pub counted_by: Vec<usize>,
    /// For each affinity or anti-affinity term of the class: the counter of the pods that have this term, and the
    /// weight that one pod adds to that counter.
    pub own_terms: Vec<(usize, i64)>,
    /// Conditions that the domains of a node must meet.
    pub checks: Vec<Check>,
    /// Whether the pods match their own required affinity. If so, the first such pod need not find a matching pod.
    pub matches_own_affinity: bool,
    /// Counters of preferred affinity and anti-affinity, with the weight of each counted pod.
    pub preferred_affinity: Vec<(usize, i64)>,
    /// Counters of soft spread constraints (`ScheduleAnyway`).
    pub soft_spreads: Vec<usize>,
    /// Indexes of the per-Service `SiblingCounts` that include the pods of this class.
    pub service_counts: Vec<usize>,
    /// For the class's pods without an owner: the pods of their Services, which the default topology spread keeps apart
    /// (see `siblings`). `None` if no Service selects them.
    pub service_spread_group: Option<SpreadGroup>,
    /// The `Services::version` from which `service_spread_group` was computed.
    pub services_version: u64,
    /// Set if the last search found no node for the class.
    pub no_fit: Option<UnschedulableMarker>,
    /// The partition that searches for the class use.
    pub partition_choice: PartitionChoice,
    /// Number of pods of this class.
    pub pods: u32,
}

/// All classes.
#[derive(Default)]
pub struct EquivalenceClasses {
    ids: HashMap<Arc<Requirements>, u32>,
    /// The classes, by id.
    pub all: Vec<EquivalenceClass>,
    /// Number of classes without pods.
    pub idle: usize,
}

impl EquivalenceClasses {
    /// Id of the class with these requirements, if there is one.
    pub fn find(&self, requirements: &Requirements) -> Option<u32> {
        self.ids.get(requirements).copied()
    }

    /// Creates a class and the counters that it needs. Returns the id of the class, and the indexes of the new
    /// counters. The caller must count the bound pods for these.
    pub fn admit(
        &mut self,
        requirements: &Arc<Requirements>,
        nodes: &mut Nodes,
        static_filter: &mut StaticFilters,
        topology: &mut Topology,
    ) -> (u32, Vec<usize>) {
        let requests = requirements.requests.iter().map(|(name, amount)| (nodes.resource(name), *amount)).collect();
        let mut class = EquivalenceClass {
            requirements: Arc::clone(requirements),
            requests,
            static_filter: static_filter.intern(requirements, &nodes.info),
            counted_by: Vec::new(),
            own_terms: Vec::new(),
            checks: Vec::new(),
            matches_own_affinity: false,
            preferred_affinity: Vec::new(),
            soft_spreads: Vec::new(),
            service_counts: Vec::new(),
            service_spread_group: None,
            services_version: 0,
            no_fit: None,
            partition_choice: PartitionChoice::default(),
            pods: 0,
        };

        let mut finder = CounterFinder { nodes, topology, fresh: Vec::new() };
        finder.add_affinity_terms(&mut class);
        finder.add_spreads(&mut class);
        let fresh = finder.fresh;
        for (index, counter) in topology.counters.iter().enumerate() {
            link_counter(&mut class, index, counter, &topology.namespaces);
        }

        for index in &fresh {
            for other in &mut self.all {
                link_counter(other, *index, &topology.counters[*index], &topology.namespaces);
            }
        }

        let id = self.all.len() as u32;
        self.ids.insert(Arc::clone(requirements), id);
        self.all.push(class);
        self.idle += 1;
        (id, fresh)
    }
}

type Namespaces = std::collections::BTreeMap<String, std::collections::BTreeMap<String, String>>;

/// If the counter's selector matches the class, links the two. Depending on the kind of counter, the counter then
/// counts the class's pods, or the class gets a check or a preference that reads the counter.
fn link_counter(class: &mut EquivalenceClass, index: usize, counter: &Counter, namespaces: &Namespaces) {
    let requirements = Arc::clone(&class.requirements);
    match &counter.counted {
        CountedPods::Matching(all) if all.iter().all(|who| requirements.matches(who, namespaces)) => {
            class.counted_by.push(index)
        }
        CountedPods::Spread(who, _) if requirements.matches(who, namespaces) => class.counted_by.push(index),
        CountedPods::WithAntiAffinity(who) if requirements.matches(who, namespaces) => {
            class.checks.push(Check { counter: index, rule: Rule::AntiAffinity });
            class.no_fit = None;
            class.partition_choice.version = 0;
        }
        CountedPods::WithAffinity(who) if requirements.matches(who, namespaces) => {
            class.preferred_affinity.push((index, 1));
            class.partition_choice.version = 0;
        }
        _ => {}
    }
}

/// Finds or creates the counters that a new class needs.
struct CounterFinder<'a> {
    nodes: &'a Nodes,
    topology: &'a mut Topology,
    fresh: Vec<usize>,
}

impl CounterFinder<'_> {
    fn counter(&mut self, counted: CountedPods, key: &str) -> usize {
        let key = self.topology.key(key, &self.nodes.info);
        let (index, fresh) = self.topology.counter(counted, key, &self.nodes.info);
        if fresh {
            self.fresh.push(index);
        }
        index
    }

    fn add_affinity_terms(&mut self, class: &mut EquivalenceClass) {
        let requirements = Arc::clone(&class.requirements);
        let all: Vec<Who> = requirements.affinity.iter().map(|term| term.who.clone()).collect();
        class.matches_own_affinity = all.iter().all(|who| requirements.matches(who, &self.topology.namespaces));
        for term in &requirements.affinity {
            // As in Kubernetes, another pod counts towards a term only if it matches all required affinity terms.
            let counter = self.counter(CountedPods::Matching(all.clone()), &term.topology_key);
            class.checks.push(Check { counter, rule: Rule::Affinity });
            // A required affinity also works in the other direction, as a preference with weight 1: this pod attracts
            // the pods that the term matches.
            class.own_terms.push((self.counter(CountedPods::WithAffinity(term.who.clone()), &term.topology_key), 1));
        }

        for term in &requirements.anti_affinity {
            let counter = self.counter(CountedPods::Matching(vec![term.who.clone()]), &term.topology_key);
            class.checks.push(Check { counter, rule: Rule::AntiAffinity });
            class
                .own_terms
                .push((self.counter(CountedPods::WithAntiAffinity(term.who.clone()), &term.topology_key), 1));
        }

        for (weight, term) in &requirements.preferred {
            let counter = self.counter(CountedPods::Matching(vec![term.who.clone()]), &term.topology_key);
            class.preferred_affinity.push((counter, *weight));
            class
                .own_terms
                .push((self.counter(CountedPods::WithAffinity(term.who.clone()), &term.topology_key), *weight));
        }
    }

    fn add_spreads(&mut self, class: &mut EquivalenceClass) {
        let requirements = Arc::clone(&class.requirements);
        for spread in &requirements.spread {
            let inclusion = spread.inclusion(&requirements.spread, &requirements.placement);
            let inclusion = self.topology.inclusion(inclusion, &self.nodes.info);
            let counter = self.counter(CountedPods::Spread(spread.who.clone(), inclusion), &spread.topology_key);
            if spread.hard {
                class.checks.push(Check { counter, rule: Rule::Spread(spread.clone()) });
            } else {
                class.soft_spreads.push(counter);
            }
        }
    }
}
