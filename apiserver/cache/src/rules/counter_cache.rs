//! Keeps the API server's pod counters between transactions, so that each use only has to count the latest changes.
//!
//! A [`Counter`] holds the number of pods that match a selector (`Who`) in each topology domain, for example the pods
//! with `app=web` in each zone. The server needs these numbers to check affinity, anti-affinity and spread constraints
//! when it binds pods.

use std::{
    collections::{BTreeSet, HashMap},
    rc::Rc,
    sync::Arc,
};

use minipod_proto::{
    Resource,
    rules::{Labels, Rules, Term, Who},
    v1::Pod,
};

use super::{
    counter::{ChangesSince, CountedPods, Counter, Counts, PodChange, bound_pod, selects_pod},
    topology::Topology,
};
use crate::entry::CachedObject;

/// Maximum number of counters in the cache. A new counter replaces the least recently used one.
const COUNTERS_LIMIT: usize = 512;

/// Maximum number of entries across all counters, which bounds memory use in large clusters. Each counter has one
/// 16-byte entry per node.
const NODE_COUNTS_LIMIT: usize = 16 << 20;

/// Access to the cluster's state.
pub struct ClusterView<'a> {
    /// The labels of a namespace.
    pub labels_of: &'a dyn Fn(&str) -> Labels,
    /// The revision of the last namespace label change.
    pub namespaces_at: i64,
    /// Returns the pod changes since a revision.
    pub pods: &'a dyn Fn(i64) -> ChangesSince,
    /// Returns the node changes since a revision.
    pub nodes: &'a dyn Fn(i64) -> ChangesSince,
}

/// Caches the results of [`ClusterView::pods`] by revision. Most counters are at the same revision, so one call serves
/// them all.
#[derive(Default)]
struct PodChanges(HashMap<i64, Rc<ChangesSince>>);

impl PodChanges {
    fn since(&mut self, revision: i64, fetch: &dyn Fn(i64) -> ChangesSince) -> Rc<ChangesSince> {
        Rc::clone(self.0.entry(revision).or_insert_with(|| Rc::new(fetch(revision))))
    }
}

/// All counters of this server.
#[derive(Debug)]
pub struct CounterCache {
    topology: Topology,
    /// Keyed by counted pods and topology key. Each counter is stored with the `use_clock` value of its last use.
    counters: HashMap<(CountedPods, String), (Counter, u64)>,
    /// For each required anti-affinity term, counts the bound pods that have the term. The size limits do not apply
    /// here, because every new pod must be checked against all terms.
    anti_affinity: HashMap<Term, Counter>,
    /// All pod changes up to this revision are counted in `anti_affinity`.
    anti_affinity_revision: i64,
    /// A logical clock, which advances by one with each use of a counter.
    use_clock: u64,
}

impl Default for CounterCache {
    fn default() -> CounterCache {
        let (topology, counters, anti_affinity) = Default::default();
        CounterCache { topology, counters, anti_affinity, anti_affinity_revision: -1, use_clock: 0 }
    }
}

/// Reads the counts for a set of nodes, bringing each counter up to date first.
pub struct CounterQuery<'a> {
    counter_cache: &'a mut CounterCache,
    cluster_view: ClusterView<'a>,
    pod_changes: PodChanges,
    nodes: Vec<usize>,
}

impl CounterCache {
    /// Applies the latest changes to nodes and anti-affinity terms, and returns a query for the counts of `nodes`.
    pub fn query<'a>(&'a mut self, nodes: &[&str], cluster_view: ClusterView<'a>) -> CounterQuery<'a> {
        if self.topology.needs_rebuild() {
            *self = CounterCache::default();
        }
        self.topology.follow(cluster_view.nodes);
        let nodes = nodes.iter().map(|name| self.topology.id(name)).collect();
        let mut query = CounterQuery { counter_cache: self, cluster_view, pod_changes: PodChanges::default(), nodes };
        query.update_anti_affinity();
        query
    }

    fn evict_if_full(&mut self) {
        let limit = COUNTERS_LIMIT.min(NODE_COUNTS_LIMIT / self.topology.count().max(1)).max(1);
        while self.counters.len() >= limit {
            let oldest =
                self.counters.iter().min_by_key(|(_, (_, last_use))| *last_use).map(|(cache_key, _)| cache_key.clone());
            oldest.and_then(|cache_key| self.counters.remove(&cache_key));
        }
    }
}

impl CounterQuery<'_> {
    /// Whether a pod matches a selector.
    pub fn selects_pod(&self, who: &Who, pod: &Pod) -> bool {
        selects_pod(who, pod, self.cluster_view.labels_of)
    }

    /// Whether a pod matches the selector of `counted`, regardless of its node.
    pub fn counts_pod(&self, counted: &CountedPods, pod: &Pod) -> bool {
        counted.selects_pod(pod, self.cluster_view.labels_of)
    }

    /// The required anti-affinity terms of bound pods.
    pub fn anti_affinity_terms(&self) -> impl Iterator<Item = &Term> {
        self.counter_cache.anti_affinity.keys()
    }

    /// The nodes that were passed to [`CounterCache::query`]; `None` for a node that does not exist.
    pub fn nodes(&self) -> Vec<Option<Arc<CachedObject>>> {
        self.nodes.iter().map(|id| self.counter_cache.topology.entry(*id).cloned()).collect()
    }

    /// The current counts in the domains of the query's nodes. `key` is the topology key.
    pub fn counts(&mut self, counted: &CountedPods, key: &str) -> Counts {
        let CounterCache { topology, counters, anti_affinity, .. } = &mut *self.counter_cache;
        if let CountedPods::WithAntiAffinity(who) = counted {
            let term = Term { who: who.clone(), topology_key: key.to_owned() };
            if let Some(counter) = anti_affinity.get_mut(&term) {
                counter.apply_node_changes(topology);
                return counter.counts(&self.nodes, topology);
            }
            return Counter::without_nodes(counted.clone(), key, topology).counts(&self.nodes, topology);
        }

        let cache_key = (counted.clone(), key.to_owned());
        if !counters.contains_key(&cache_key) {
            self.counter_cache.evict_if_full();
        }

        let CounterCache { topology, counters, use_clock, .. } = &mut *self.counter_cache;
        *use_clock += 1;
        let (counter, last_use) =
            counters.entry(cache_key).or_insert_with(|| (Counter::new(counted.clone(), key, topology), *use_clock));
        *last_use = *use_clock;
        counter.apply_node_changes(topology);

        let changes = |revision| self.pod_changes.since(revision, self.cluster_view.pods);
        counter.apply_pod_changes(changes, self.cluster_view.labels_of, self.cluster_view.namespaces_at, topology);
        counter.counts(&self.nodes, topology)
    }

    fn update_anti_affinity(&mut self) {
        let changes = self.pod_changes.since(self.counter_cache.anti_affinity_revision, self.cluster_view.pods);
        let revision = match &*changes {
            ChangesSince::Changes(changes, revision) => {
                for change in changes.iter().filter(|change| !keeps_node_and_rules(change)) {
                    let before = bound_pod(change.0.as_deref());
                    let after = bound_pod(change.1.as_deref());
                    self.count_anti_affinity(before, -1);
                    self.count_anti_affinity(after, 1);
                }
                *revision
            }
            ChangesSince::All(pods, revision) => {
                self.counter_cache.anti_affinity.clear();
                for entry in pods {
                    self.count_anti_affinity(bound_pod(Some(entry)), 1);
                }
                *revision
            }
        };
        self.counter_cache.anti_affinity.retain(|_, counter| !counter.is_empty());
        self.counter_cache.anti_affinity_revision = revision;
    }

    /// For each of the pod's anti-affinity terms, adds `delta` to the term's count on the pod's node.
    fn count_anti_affinity(&mut self, pod: Option<(&str, &Pod)>, delta: i64) {
        let Some((node, pod)) = pod else { return };
        let CounterCache { topology, anti_affinity, .. } = &mut *self.counter_cache;

        // A pod's duplicate terms count once. Errors can be ignored, because a pod with an invalid term is never bound.
        let terms: BTreeSet<Term> = Rules::anti_affinity_of(pod).unwrap_or_default().into_iter().collect();
        let node = topology.id(node);
        for term in terms {
            let counter = anti_affinity.entry(term).or_insert_with_key(|term| {
                Counter::new(CountedPods::WithAntiAffinity(term.who.clone()), &term.topology_key, topology)
            });
            counter.apply_node_changes(topology);
            counter.add(Some(node), delta);
        }
    }
}

/// Whether a change leaves the pod's anti-affinity and node as they were. Most changes affect only the status.
fn keeps_node_and_rules((before, after): &PodChange) -> bool {
    let (Some(before), Some(after)) = (before, after) else { return false };
    match (bound_pod(Some(before)), bound_pod(Some(after))) {
        (None, None) => true,
        (Some((old_node, old)), Some((new_node, new))) => {
            let same = before.spec_revision == after.spec_revision && old.meta().uid == new.meta().uid;
            // A term may take values from the pod's own labels.
            same && old_node == new_node && old.meta().labels == new.meta().labels
        }
        _ => false,
    }
}

#[cfg(test)]
#[path = "counter_cache_tests.rs"]
mod tests;
