//! Counts pods per topology domain, for the scheduler's affinity, anti-affinity and spread constraints.
//!
//! A *topology key* is a node label, such as `zone`. A *domain* is all nodes with the same value of that label. A
//! [`Counter`] holds a pod count for each domain of one key.
//!
//! Anti-affinity works in both directions, so one *term* (a pod selector, `Who`, with a topology key) needs two
//! counters. Take the term "not in a zone with `app=db`". The first counter counts the pods with `app=db`, and keeps
//! pods that have the term out of their zones. The second counter counts the pods that have the term, and keeps new
//! `app=db` pods out of their zones.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::NodeId;
use super::bit_set::BitSet;
use super::requirements::{Inclusion, NodeInfo, Who};

/// The domain of a node that does not have the label.
pub const NO_DOMAIN: u32 = u32::MAX;
/// The label whose domains are single nodes.
const HOSTNAME: &str = "kubernetes.io/hostname";
/// A key with more domains than this has high cardinality, and so does `HOSTNAME`. Rules on such keys are checked per
/// node, rather than once per group of similar nodes.
const MAX_PARTITION_DOMAINS: usize = 512;

/// Weight of one pod for a soft spread constraint: `ln(domains + 2)`, in thousandths. The more domains there are, the
/// more a pod counts.
pub fn soft_weight(domains: usize) -> i64 {
    // Rounded, because logarithms differ between platforms in their last digits.
    (((domains + 2) as f64).ln() * 1000.0).round() as i64
}

/// A topology key that terms use.
#[derive(Default)]
pub struct TopologyKey {
    /// Name of the label.
    pub name: String,
    /// Domain of each node, as an index into `values`.
    pub of_node: Vec<u32>,
    domains: HashMap<String, u32>,
    /// The label's value in each domain.
    values: Vec<String>,
    /// Whether the key has too many domains to group nodes by it.
    pub is_high_cardinality: bool,
}

impl TopologyKey {
    /// Domain of a node.
    pub fn domain(&self, node: NodeId) -> u32 {
        self.of_node.get(node as usize).copied().unwrap_or(NO_DOMAIN)
    }

    /// The number of distinct values seen for the label.
    pub fn domain_count(&self) -> usize {
        self.values.len()
    }

    /// Updates the node's domain.
    fn update_node(&mut self, node: NodeId, info: Option<&NodeInfo>) {
        if self.of_node.len() <= node as usize {
            self.of_node.resize(node as usize + 1, NO_DOMAIN);
        }

        let domain = match info.and_then(|info| info.labels.get(&self.name)) {
            None => NO_DOMAIN,
            Some(value) => {
                let next = self.values.len() as u32;
                let domain = *self.domains.entry(value.clone()).or_insert(next);
                if domain == next {
                    self.values.push(value.clone());
                }
                domain
            }
        };
        self.of_node[node as usize] = domain;
        self.is_high_cardinality |= self.domains.len() > MAX_PARTITION_DOMAINS;
    }

    /// The label's value in a domain, for messages that say why a pod is unschedulable.
    pub fn value(&self, domain: u32) -> &str {
        self.values.get(domain as usize).map_or("", String::as_str)
    }
}

/// The pods that a counter counts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CountedPods {
    /// Pods that all of these selectors match.
    Matching(Vec<Who>),
    /// For a spread constraint: matching pods that are not being deleted. The number is an index into
    /// `Topology::inclusions`, the sets of nodes whose pods count.
    Spread(Who, usize),
    /// Pods whose own spec has a required anti-affinity term with this selector.
    WithAntiAffinity(Who),
    /// Pods whose own spec has a preferred term, or a required affinity term, with this selector. Each contributes its
    /// term's weight, which is 1 for a required term.
    WithAffinity(Who),
}

/// Whether a spread constraint counts a node.
fn includes(inclusion: &Inclusion, node: &NodeInfo) -> bool {
    inclusion.admits(&node.name, &node.labels, &node.taints)
}

/// The number of pods in each domain of a topology key.
pub struct Counter {
    /// Which pods the counter counts.
    pub counted: CountedPods,
    /// Index of the counter's topology key in `Topology::keys`.
    pub key: usize,
    /// The count of each domain.
    pub counts: Vec<i64>,
    /// Sum of the counts of all domains.
    pub total: i64,
    /// The number of domains with a non-zero count.
    pub nonzero: usize,
    /// Incremented on every change.
    pub version: u64,
    /// For each domain, the number of nodes that the spread constraint includes (spread only).
    included: Vec<u32>,
    /// A histogram of the domains with included nodes: the number of domains per pod count (spread only). Its first
    /// entry is the lowest count.
    domains_by_count: BTreeMap<i64, u32>,
    /// Number of domains with included nodes (spread only).
    pub domains: usize,
}

impl Counter {
    fn new(counted: CountedPods, key: usize) -> Counter {
        Counter {
            counted,
            key,
            counts: Vec::new(),
            total: 0,
            nonzero: 0,
            version: 0,
            included: Vec::new(),
            domains_by_count: BTreeMap::new(),
            domains: 0,
        }
    }

    /// The count of one domain.
    pub fn count(&self, domain: u32) -> i64 {
        self.counts.get(domain as usize).copied().unwrap_or(0)
    }

    /// The lowest count among the domains with included nodes (spread only).
    pub fn least(&self) -> i64 {
        self.domains_by_count.first_key_value().map_or(0, |(count, _)| *count)
    }

    /// Changes the count of a domain.
    pub fn add(&mut self, domain: u32, change: i64) {
        if domain == NO_DOMAIN || change == 0 {
            return;
        }

        let index = domain as usize;
        if self.counts.len() <= index {
            self.counts.resize(index + 1, 0);
        }

        let old = self.counts[index];
        self.counts[index] += change;
        self.nonzero = self.nonzero + usize::from(old == 0) - usize::from(old + change == 0);
        self.total += change;
        self.version += 1;
        if self.included.get(index).is_some_and(|nodes| *nodes > 0) {
            self.update_histogram(old, -1);
            self.update_histogram(old + change, 1);
        }
    }

    /// Records that a node which the spread constraint includes joins the domain (`is_added`) or leaves it.
    fn include(&mut self, domain: u32, is_added: bool) {
        let index = domain as usize;
        if self.included.len() <= index {
            self.included.resize(index + 1, 0);
        }

        let before = self.included[index];
        let after = if is_added { before + 1 } else { before.saturating_sub(1) };
        self.included[index] = after;
        self.version += 1;
        let count = self.count(domain);

        if before == 0 && after > 0 {
            self.domains += 1;
            self.update_histogram(count, 1);
        } else if before > 0 && after == 0 {
            self.domains -= 1;
            self.update_histogram(count, -1);
        }
    }

    /// Updates `domains_by_count` when a domain gets this count (`change` 1) or loses it (-1).
    fn update_histogram(&mut self, count: i64, change: i32) {
        let domains = self.domains_by_count.entry(count).or_insert(0);
        *domains = domains.saturating_add_signed(change);
        if *domains == 0 {
            self.domains_by_count.remove(&count);
        }
    }
}

/// All keys and counters.
#[derive(Default)]
pub struct Topology {
    /// The keys, by index.
    pub keys: Vec<TopologyKey>,
    key_ids: HashMap<String, usize>,
    /// The counters, by index.
    pub counters: Vec<Counter>,
    counter_ids: HashMap<(CountedPods, usize), usize>,
    inclusions: Vec<(Inclusion, BitSet)>,
    inclusion_ids: HashMap<Inclusion, usize>,
    /// Labels of all namespaces, by name.
    pub namespaces: BTreeMap<String, BTreeMap<String, String>>,
}

impl Topology {
    /// Returns the index of a key, and adds the key if it is new.
    pub fn key(&mut self, name: &str, nodes: &[Option<NodeInfo>]) -> usize {
        if let Some(index) = self.key_ids.get(name) {
            return *index;
        }

        let mut key =
            TopologyKey { name: name.to_owned(), is_high_cardinality: name == HOSTNAME, ..TopologyKey::default() };
        for (node, info) in nodes.iter().enumerate() {
            key.update_node(node as NodeId, info.as_ref());
        }

        self.keys.push(key);
        self.key_ids.insert(name.to_owned(), self.keys.len() - 1);
        self.keys.len() - 1
    }

    /// Returns the index of a counter, and whether this call has added the counter. A new counter already knows its
    /// nodes, but the caller must count the pods for it.
    pub fn counter(&mut self, counted: CountedPods, key: usize, nodes: &[Option<NodeInfo>]) -> (usize, bool) {
        let id = (counted, key);
        if let Some(index) = self.counter_ids.get(&id) {
            return (*index, false);
        }

        let mut counter = Counter::new(id.0.clone(), key);
        if let CountedPods::Spread(_, inclusion) = &counter.counted {
            let members = self.inclusions.get(*inclusion).map(|(_, bits)| bits.clone()).unwrap_or_default();
            for node in members.iter().filter(|node| nodes.get(*node as usize).is_some_and(Option::is_some)) {
                let domain = self.keys[key].domain(node);
                if domain != NO_DOMAIN {
                    counter.include(domain, true);
                }
            }
        }

        self.counters.push(counter);
        self.counter_ids.insert(id, self.counters.len() - 1);
        (self.counters.len() - 1, true)
    }

    /// Returns the index of an inclusion (the nodes that a spread constraint counts), and adds the inclusion if it is
    /// new.
    pub fn inclusion(&mut self, inclusion: Inclusion, nodes: &[Option<NodeInfo>]) -> usize {
        if let Some(index) = self.inclusion_ids.get(&inclusion) {
            return *index;
        }

        let mut bits = BitSet::default();
        for (node, info) in nodes.iter().enumerate() {
            bits.set(node as NodeId, info.as_ref().is_some_and(|info| includes(&inclusion, info)));
        }

        self.inclusions.push((inclusion.clone(), bits));
        self.inclusion_ids.insert(inclusion, self.inclusions.len() - 1);
        self.inclusions.len() - 1
    }

    /// The domain in which a counter counts the pods of a node; [`NO_DOMAIN`] if it does not count them.
    pub fn domain(&self, counter: usize, node: NodeId) -> u32 {
        let counter = &self.counters[counter];
        if let CountedPods::Spread(_, inclusion) = &counter.counted
            && !self.inclusions[*inclusion].1.contains(node)
        {
            return NO_DOMAIN;
        }
        self.keys[counter.key].domain(node)
    }

    /// Adds, updates or removes (`None`) a node. The caller must first subtract the node's pods from the counters.
    pub fn place_node(&mut self, node: NodeId, info: Option<&NodeInfo>) {
        self.include_node(node, false);
        for key in &mut self.keys {
            key.update_node(node, info);
        }
        for (inclusion, bits) in &mut self.inclusions {
            bits.set(node, info.is_some_and(|info| includes(inclusion, info)));
        }
        self.include_node(node, true);
    }

    fn include_node(&mut self, node: NodeId, is_added: bool) {
        for index in 0..self.counters.len() {
            if matches!(self.counters[index].counted, CountedPods::Spread(..)) {
                let domain = self.domain(index, node);
                if domain != NO_DOMAIN {
                    self.counters[index].include(domain, is_added);
                }
            }
        }
    }

    /// Sets or removes the labels of a namespace. Returns `true` if that changed anything.
    pub fn set_namespace(&mut self, name: &Arc<str>, labels: Option<BTreeMap<String, String>>) -> bool {
        match labels {
            Some(labels) => self.namespaces.insert(name.to_string(), labels.clone()) != Some(labels),
            None => self.namespaces.remove(&**name).is_some(),
        }
    }
}
