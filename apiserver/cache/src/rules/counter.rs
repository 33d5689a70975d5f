//! Counts pods per topology domain, for the checks of affinity, anti-affinity and topology spread constraints.
//!
//! A *domain* is the set of nodes that have the same value of one label, the *topology key*. For example, a [`Counter`]
//! for the selector `app=web` and the topology key `zone` may hold: 3 pods in zone a, 1 pod in zone b. The type of a
//! pod selector is [`Who`].
//!
//! The API server checks these rules for each *batch*: the pods that it binds to nodes in one transaction. Counting all
//! pods of a large cluster would take longer than that transaction. So a counter remembers the datastore revision that
//! it has reached, and applies only the later changes. Each batch works on its own small copy, [`Counts`].

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use minipod_proto::{
    Resource,
    rules::{Inclusion, Labels, Who},
    v1::{Node, Pod},
};

use super::topology::{NO_DOMAIN, Topology};
use crate::entry::CachedObject;

/// An object before and after a change. `None` means that the object did not exist at that time.
pub type PodChange = (Option<Arc<CachedObject>>, Option<Arc<CachedObject>>);

/// The changes to pods or nodes since a revision, as reported by the watch cache ([`crate`]).
#[derive(Debug)]
pub enum ChangesSince {
    /// The changes in order, and the revision that they lead to.
    Changes(Vec<PodChange>, i64),
    /// The watch cache no longer has the changes. Holds all nodes or all bound pods instead, and the cache's current
    /// revision.
    All(Vec<Arc<CachedObject>>, i64),
}

/// The pods that a counter counts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CountedPods {
    /// Pods that match all of these selectors.
    Matching(Vec<Who>),
    /// For a topology spread constraint: pods that match the selector and are not being deleted. Only pods on nodes
    /// that pass the constraint's node inclusion policies ([`Inclusion`]) count.
    Spread(Who, Box<Inclusion>),
    /// Pods whose own spec has a required anti-affinity with this selector. They keep matching pods out of their
    /// domain.
    WithAntiAffinity(Who),
}

/// Whether a pod matches a selector. `labels_of` returns the labels of a namespace.
pub fn selects_pod(selector: &Who, pod: &Pod, labels_of: &dyn Fn(&str) -> Labels) -> bool {
    let namespace = pod.namespace();
    let has_namespace = || match &selector.namespace_selector {
        None => selector.namespaces.contains(namespace),
        Some(_) => selector.has_namespace(namespace, &labels_of(namespace)),
    };
    selector.has_labels(&pod.meta().labels) && has_namespace()
}

impl CountedPods {
    /// Whether a pod matches the selector, regardless of its node. For [`CountedPods::WithAntiAffinity`], a match is a
    /// pod that the counted pods exclude from their domain.
    pub fn selects_pod(&self, pod: &Pod, labels_of: &dyn Fn(&str) -> Labels) -> bool {
        match self {
            CountedPods::Matching(selectors) => selectors.iter().all(|selector| selects_pod(selector, pod, labels_of)),
            CountedPods::Spread(selector, _) => !pod.is_terminating() && selects_pod(selector, pod, labels_of),
            CountedPods::WithAntiAffinity(selector) => selects_pod(selector, pod, labels_of),
        }
    }

    /// Whether pods on this node count.
    fn includes_node(&self, node: &Node) -> bool {
        match self {
            CountedPods::Spread(_, inclusion) => {
                inclusion.admits(node.name(), &node.meta().labels, &node.spec().taints)
            }
            CountedPods::Matching(_) | CountedPods::WithAntiAffinity(_) => true,
        }
    }

    /// Whether a selector matches namespaces by label, so that a namespace label change invalidates the counts.
    fn selects_namespaces(&self) -> bool {
        let selects = |selector: &Who| selector.namespace_selector.is_some();
        match self {
            CountedPods::Matching(selectors) => selectors.iter().any(selects),
            CountedPods::Spread(selector, _) | CountedPods::WithAntiAffinity(selector) => selects(selector),
        }
    }
}

/// The counted pods of a node.
#[derive(Debug, Clone, Copy)]
struct NodeCount {
    pods: i64,
    /// The node's domain; `NO_DOMAIN` if the node is deleted, lacks the topology key, or is not included.
    domain: u32,
}

const EMPTY: NodeCount = NodeCount { pods: 0, domain: NO_DOMAIN };

/// The counted pods of a domain.
#[derive(Debug, Clone, Copy, Default)]
struct DomainCount {
    pods: i64,
    /// Number of the domain's nodes whose pods count.
    nodes: usize,
}

/// Counts the pods that a `CountedPods` describes, in each domain of one topology key.
#[derive(Debug)]
pub struct Counter {
    counted: CountedPods,
    topology_key: String,
    /// All pod changes up to this revision are counted. -1 forces a full recount.
    revision: i64,
    /// The revision of the last namespace label change that the counts reflect.
    namespaces_revision: i64,
    /// How many changes in [`Topology::changed`] the counter has applied.
    applied_node_changes: usize,
    /// Indexed by the node's id in the [`Topology`].
    by_node: Vec<NodeCount>,
    /// Indexed by the domain's id in the [`Topology`].
    domains: Vec<DomainCount>,
    /// The sum over `domains`.
    pods_in_domains: i64,
    /// The sum over `by_node`, which includes nodes without a domain.
    pods_on_all_nodes: i64,
    /// Maps a number of pods to the number of domains with that many: `{1: 2, 3: 1}` means two domains with 1 pod and
    /// one with 3. A spread constraint needs the emptiest domain, which is the first entry. Domains without nodes are
    /// left out.
    histogram: BTreeMap<i64, usize>,
}

impl Counter {
    /// A counter without pods.
    pub fn new(counted: CountedPods, topology_key: &str, topology: &mut Topology) -> Counter {
        let mut counter = Counter::without_nodes(counted, topology_key, topology);
        for id in 0..topology.count() {
            counter.update_node_domain(id, topology);
        }
        counter
    }

    /// Like [`Counter::new`], but skips the scan of all nodes. Such a counter can only report 0 pods for every domain.
    pub fn without_nodes(counted: CountedPods, topology_key: &str, topology: &mut Topology) -> Counter {
        topology.number_domains(topology_key);
        Counter {
            counted,
            topology_key: topology_key.to_owned(),
            revision: -1,
            namespaces_revision: 0,
            applied_node_changes: topology.changed().len(),
            by_node: Vec::new(),
            domains: Vec::new(),
            pods_in_domains: 0,
            pods_on_all_nodes: 0,
            histogram: BTreeMap::new(),
        }
    }

    /// Whether no node has a counted pod.
    pub const fn is_empty(&self) -> bool {
        self.pods_on_all_nodes == 0
    }

    /// Updates the domains of the nodes that have changed since the last call.
    pub fn apply_node_changes(&mut self, topology: &Topology) {
        for id in topology.changed().get(self.applied_node_changes..).unwrap_or_default() {
            self.update_node_domain(*id, topology);
        }
        self.applied_node_changes = topology.changed().len();
    }

    /// Applies the pod changes since the last call. `namespaces_revision` is the revision of the last namespace label
    /// change.
    pub fn apply_pod_changes<N: AsRef<ChangesSince>>(
        &mut self,
        changes_since: impl FnOnce(i64) -> N,
        labels_of: &dyn Fn(&str) -> Labels,
        namespaces_revision: i64,
        topology: &mut Topology,
    ) {
        if self.counted.selects_namespaces() && self.namespaces_revision != namespaces_revision {
            self.revision = -1;
        }

        self.namespaces_revision = namespaces_revision;
        match changes_since(self.revision).as_ref() {
            ChangesSince::Changes(changes, revision) => {
                for (before, after) in changes {
                    let before = bound_pod(before.as_deref());
                    let after = bound_pod(after.as_deref());
                    let is_counted = |(_, pod): &(&str, &Pod)| self.counted.selects_pod(pod, labels_of);
                    let old = before.filter(is_counted).map(|(node, _)| node);
                    let new = after.filter(is_counted).map(|(node, _)| node);
                    if old != new {
                        self.add(old.map(|node| topology.id(node)), -1);
                        self.add(new.map(|node| topology.id(node)), 1);
                    }
                }
                self.revision = *revision;
            }
            ChangesSince::All(pods, revision) => {
                let counted = self.counted.clone();
                let topology_key = self.topology_key.clone();
                *self = Counter {
                    revision: *revision,
                    namespaces_revision,
                    ..Counter::new(counted, &topology_key, topology)
                };
                for (node, pod) in pods.iter().filter_map(|entry| bound_pod(Some(entry))) {
                    if self.counted.selects_pod(pod, labels_of) {
                        self.add(Some(topology.id(node)), 1);
                    }
                }
            }
        }
    }

    /// Adds `delta`, which may be negative, to the pods of a node. Does nothing without a node.
    pub fn add(&mut self, node: Option<usize>, delta: i64) {
        let Some(id) = node else { return };
        self.pods_on_all_nodes += delta;
        let count = self.node_count_mut(id);
        count.pods += delta;
        let domain = count.domain;
        self.adjust_domain(domain, delta, 0);
    }

    fn node_count_mut(&mut self, id: usize) -> &mut NodeCount {
        if self.by_node.len() <= id {
            self.by_node.resize(id + 1, EMPTY);
        }
        &mut self.by_node[id]
    }

    /// Moves the pods of a node to the node's current domain.
    fn update_node_domain(&mut self, id: usize, topology: &Topology) {
        let is_included = topology.node(id).is_some_and(|node| self.counted.includes_node(node));
        let new = if is_included { topology.domain(id, &self.topology_key) } else { NO_DOMAIN };
        let count = self.node_count_mut(id);
        let old = std::mem::replace(&mut count.domain, new);
        if old != new {
            let pods = count.pods;
            self.adjust_domain(old, -pods, -1);
            self.adjust_domain(new, pods, 1);
        }
    }

    /// Adds `pods` and `nodes`, which may be negative, to a domain's counts. Does nothing for `NO_DOMAIN`.
    fn adjust_domain(&mut self, domain: u32, pods: i64, nodes: isize) {
        let Some(id) = usize::try_from(domain).ok().filter(|_| domain != NO_DOMAIN) else { return };
        if self.domains.len() <= id {
            self.domains.resize(id + 1, DomainCount::default());
        }

        let domain = &mut self.domains[id];
        if domain.nodes > 0 {
            update_histogram(&mut self.histogram, domain.pods, false);
        }

        domain.pods += pods;
        domain.nodes = domain.nodes.saturating_add_signed(nodes);
        if domain.nodes > 0 {
            update_histogram(&mut self.histogram, domain.pods, true);
        }
        self.pods_in_domains += pods;
    }

    /// Copies the counts that a batch needs: those of the domains of `nodes`.
    pub fn counts(&self, nodes: &[usize], topology: &Topology) -> Counts {
        let domains: Vec<u32> = nodes.iter().map(|id| topology.domain(*id, &self.topology_key)).collect();
        let domain_count = |domain: u32| {
            let found = usize::try_from(domain).ok().and_then(|id| self.domains.get(id)).copied().unwrap_or_default();
            (domain, found)
        };

        let is_spread = matches!(self.counted, CountedPods::Spread(..));
        let is_included = |(id, domain): (&usize, &u32)| {
            let count = self.by_node.get(*id).copied().unwrap_or(EMPTY);
            if is_spread { count.domain != NO_DOMAIN } else { *domain != NO_DOMAIN }
        };
        Counts {
            counted: self.counted.clone(),
            key: self.topology_key.clone(),
            by_domain: domains
                .iter()
                .filter(|domain| **domain != NO_DOMAIN)
                .map(|domain| domain_count(*domain))
                .collect(),
            is_included: nodes.iter().zip(&domains).map(is_included).collect(),
            domains,
            total: self.pods_in_domains,
            histogram: if is_spread { self.histogram.clone() } else { BTreeMap::new() },
        }
    }
}

/// Updates the histogram for one domain that has `pods` pods: adds the domain if `is_added`, and removes it otherwise.
fn update_histogram(histogram: &mut BTreeMap<i64, usize>, pods: i64, is_added: bool) {
    let frequency = histogram.entry(pods).or_insert(0);
    *frequency = if is_added { *frequency + 1 } else { frequency.saturating_sub(1) };
    if *frequency == 0 {
        histogram.remove(&pods);
    }
}

/// The node's name and the pod, if the entry is a pod that is bound and has not terminated.
pub fn bound_pod(entry: Option<&CachedObject>) -> Option<(&str, &Pod)> {
    let pod = entry?.object.as_pod()?;
    pod.node_name().filter(|_| !pod.is_terminal()).map(|node| (node, pod))
}

/// A batch's copy of a [`Counter`], limited to the domains of the batch's nodes. The batch adds each pod that it
/// accepts, so that later pods are checked against it. The `Counter` stays unchanged, because the transaction may fail.
///
/// In the methods, `node` is an index into the list that was passed to [`Counter::counts`].
#[derive(Debug)]
pub struct Counts {
    /// The counted pods.
    pub counted: CountedPods,
    /// The topology key.
    pub key: String,
    /// The domain of each node.
    domains: Vec<u32>,
    /// Whether pods on each node count.
    is_included: Vec<bool>,
    by_domain: HashMap<u32, DomainCount>,
    total: i64,
    /// The number of domains for each number of pods. Filled only for [`CountedPods::Spread`].
    histogram: BTreeMap<i64, usize>,
}

impl Counts {
    /// The number of counted pods in a node's domain; `None` if the node has no domain.
    pub fn of(&self, node: usize) -> Option<i64> {
        self.domains.get(node).and_then(|domain| self.by_domain.get(domain)).map(|domain| domain.pods)
    }

    /// The number of counted pods in all domains of the cluster.
    pub const fn total(&self) -> i64 {
        self.total
    }

    /// For [`CountedPods::Spread`]: the number of domains with included nodes, and the number of pods in the emptiest.
    pub fn domains(&self) -> (usize, i64) {
        (self.histogram.values().sum(), self.histogram.first_key_value().map_or(0, |(pods, _)| *pods))
    }

    /// Adds a matching pod on a node.
    pub fn place(&mut self, node: usize) {
        if self.is_included.get(node) != Some(&true) {
            return;
        }

        let Some(domain) = self.domains.get(node).and_then(|domain| self.by_domain.get_mut(domain)) else { return };
        self.total += 1;
        if domain.nodes > 0 && matches!(self.counted, CountedPods::Spread(..)) {
            update_histogram(&mut self.histogram, domain.pods, false);
            update_histogram(&mut self.histogram, domain.pods + 1, true);
        }

        domain.pods += 1;
    }
}
