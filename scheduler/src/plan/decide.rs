//! Filtering and scoring: finds the best node for an equivalence class (pods with identical scheduling requirements).
//! Inter-pod rules, such as anti-affinity, depend on the number of matching pods in a node's topology domain. [`Core`],
//! the in-memory model of the cluster, keeps these numbers in *counters*.
//!
//! A *tier* is all nodes with the same score for their labels and taints (see `static_filters`). The search tries the
//! best tier first. A *partition* groups nodes of the same size and topology domains, and sorts each group by *rank*,
//! the score for free CPU and memory. A pod's *siblings* are the other pods of its owner or Services; together they
//! form a *spread group*. A tier is searched in one of two ways:
//!
//! - `walk` checks the topology rules once per node group. It then visits the group's nodes, best first, until one
//!   passes the remaining filters and runs no sibling.
//! - `score_all` intersects bitmaps to find the nodes with enough free resources, and scores each. It is needed when a
//!   preference differs within a group, and is faster when many good nodes are full.

use std::cell::Cell;
use std::cmp::Reverse;

use minipod_proto::rules::Bounds;

use super::bit_set::{BitSet, Members};
use super::core::Core;
use super::equivalence_class::{EquivalenceClass, Rule, UnschedulableMarker};
use super::partition::{NodeGroup, Partition};
use super::siblings::{SpreadGroup, SpreadScorer, ZONE_KEY};
use super::static_filters::StaticScore;
use super::topology::{NO_DOMAIN, soft_weight};
use super::{NodeId, PodId};

/// After this many nodes of a group that do not fit, a search switches from `walk` to `score_all`. Checking this many
/// nodes costs about as much as running `score_all` on a few thousand nodes.
pub(super) const WALK_LIMIT: usize = 48;
/// The penalty for a node that lacks the topology key of a soft (`ScheduleAnyway`) spread constraint.
const NO_LABEL_PENALTY: i64 = 1 << 40;

/// The score of a node for a pod; a greater score is better. Scores are compared field by field, in declaration order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    /// Score of the node's own properties: taints to avoid and preferred labels.
    pub static_score: StaticScore,
    /// Sum of the weights of the preferred affinity and anti-affinity terms that apply: the pod's own terms, and the
    /// terms of other pods that match this pod.
    pub affinity_weight: i64,
    /// Weighted number of matching pods in the node's domains, for soft spread constraints or the default spread.
    pub spread_penalty: Reverse<i64>,
    /// The free fraction of CPU and memory after the pod is placed (profile `spread`), or its negative (profile
    /// `pack`). Extended resources do not affect the rank. They only decide whether a pod fits, as with the defaults of
    /// Kubernetes' NodeResourcesFit plugin.
    pub rank: i64,
    /// Among equal nodes the one with the lowest id wins.
    pub first: Reverse<NodeId>,
}

/// The part of a score that depends only on a node's domains: [`Score::affinity_weight`] and [`Score::spread_penalty`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DomainScore {
    affinity_weight: i64,
    spread_penalty: Reverse<i64>,
}

/// A required inter-pod rule, resolved for this search: the number of matching pods in the node's domain must be within
/// `bounds`.
struct DomainCheck<'a> {
    key: usize,
    domains: &'a [u32],
    counts: &'a [i64],
    bounds: Bounds,
}

fn count_in(counts: &[i64], domain: u32) -> i64 {
    counts.get(domain as usize).copied().unwrap_or(0)
}

impl DomainCheck<'_> {
    fn passes(&self, domain: u32) -> bool {
        self.bounds.admit((domain != NO_DOMAIN).then(|| count_in(self.counts, domain)))
    }

    fn passes_node(&self, node: NodeId) -> bool {
        self.passes(self.domains.get(node as usize).copied().unwrap_or(NO_DOMAIN))
    }
}

/// A preferred inter-pod rule, resolved for this search: each matching pod in the node's domain changes the score by
/// `weight`.
struct Preference<'a> {
    key: usize,
    domains: &'a [u32],
    counts: &'a [i64],
    weight: i64,
    soft_spread: bool,
}

impl<'a> Preference<'a> {
    fn new(core: &'a Core, counter_index: usize, weight: i64) -> Preference<'a> {
        let counter = &core.topology.counters[counter_index];
        let domains = &core.topology.keys[counter.key].of_node;
        Preference { key: counter.key, domains, counts: &counter.counts, weight, soft_spread: false }
    }

    fn add(&self, domain: u32, domain_score: &mut DomainScore) {
        let DomainScore { affinity_weight, spread_penalty: Reverse(spread_penalty) } = domain_score;
        match (self.soft_spread, domain) {
            (false, NO_DOMAIN) => {}
            (true, NO_DOMAIN) => *spread_penalty += NO_LABEL_PENALTY,
            (soft_spread, _) => {
                let part = if soft_spread { spread_penalty } else { affinity_weight };
                *part = part.saturating_add(self.weight.saturating_mul(count_in(self.counts, domain)));
            }
        }
    }

    fn add_node(&self, node: NodeId, domain_score: &mut DomainScore) {
        self.add(self.domains.get(node as usize).copied().unwrap_or(NO_DOMAIN), domain_score);
    }
}

/// Resolves the required inter-pod rules of a class against the current pod counts.
fn domain_checks<'a>(core: &'a Core, class: &EquivalenceClass) -> Vec<DomainCheck<'a>> {
    let topology = &core.topology;
    let no_pod_matches = Core::affinity_counters(class).all(|counter| topology.counters[counter].total == 0);
    let first_of_its_kind = class.matches_own_affinity && no_pod_matches;

    class
        .checks
        .iter()
        .map(|check| {
            let counter = &topology.counters[check.counter];
            let bounds = match &check.rule {
                Rule::Affinity => Bounds::near(first_of_its_kind),
                Rule::AntiAffinity => Bounds::APART,
                Rule::Spread(spread) => Bounds::skew(spread, counter.domains, counter.least()),
            };
            let key = &topology.keys[counter.key];
            DomainCheck { key: counter.key, domains: &key.of_node, counts: &counter.counts, bounds }
        })
        .collect()
}

/// Resolves the preferred affinity terms and soft spread constraints of a class against the current pod counts.
fn domain_preferences<'a>(core: &'a Core, class: &EquivalenceClass) -> Vec<Preference<'a>> {
    let counters = &core.topology.counters;
    let mut preferences = Vec::new();

    // An affinity term without matching pods changes no score, so it is skipped.
    for &(counter, weight) in &class.preferred_affinity {
        if counters[counter].nonzero != 0 {
            preferences.push(Preference::new(core, counter, weight));
        }
    }

    // A soft spread constraint is never skipped, because nodes without its label get a penalty.
    for &counter in &class.soft_spreads {
        let weight = soft_weight(counters[counter].domains);
        preferences.push(Preference { soft_spread: true, ..Preference::new(core, counter, weight) });
    }

    preferences
}

/// One node search for a class, against the current cluster state.
pub(super) struct Search<'a> {
    core: &'a Core,
    class: &'a EquivalenceClass,
    partition: &'a Partition,
    checks: Vec<DomainCheck<'a>>,
    preferences: Vec<Preference<'a>>,
    /// Nodes to skip, because they are reserved for long-waiting pods.
    reserved_nodes: Option<&'a BitSet>,
    /// Penalizes nodes and zones with siblings of the pod, if the default topology spread applies.
    spread_scorer: Option<SpreadScorer<'a>>,
    /// Whether `partition` comes from a spread index, which also groups nodes by their number of siblings.
    has_spread_index: bool,
    /// Whether `walk` reached its limit and fell back to `score_all`.
    walk_abandoned: Cell<bool>,
}

/// A node with its score within a tier. The fields are compared in order, as in [`Score`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    domain_score: DomainScore,
    rank: i64,
    node: Reverse<NodeId>,
}

impl<'a> Search<'a> {
    pub(super) fn new(core: &'a Core, class: &'a EquivalenceClass, reserved_nodes: Option<&'a BitSet>) -> Search<'a> {
        let partition = &core.partitions[class.partition_choice.partition];
        Search {
            core,
            class,
            partition,
            checks: domain_checks(core, class),
            preferences: domain_preferences(core, class),
            reserved_nodes,
            spread_scorer: None,
            has_spread_index: false,
            walk_abandoned: Cell::new(false),
        }
    }

    /// Applies the default topology spread, if the pod has a spread group. `spread_index` identifies the group's index.
    fn with_spread_group(mut self, spread_group: Option<&SpreadGroup>, spread_index: Option<usize>) -> Search<'a> {
        let core = self.core;
        self.spread_scorer = spread_group.map(|spread_group| SpreadScorer::new(core, spread_group));
        if let Some(spread_index) = spread_index {
            self.partition = core.spread_indexes.partition(spread_index);
            self.has_spread_index = true;
        }
        self
    }

    /// Adds the part of the sibling penalty that `score_group` cannot determine per group. This never improves the
    /// candidate.
    fn with_siblings(&self, mut candidate: Candidate, node: NodeId) -> Candidate {
        let Some(spread_scorer) = &self.spread_scorer else { return candidate };
        let on_node = if self.has_spread_index { 0 } else { spread_scorer.on_node(node) };
        let in_zone = if self.partition.keys.contains(&ZONE_KEY) { 0 } else { spread_scorer.in_zone_of(node) };

        let Reverse(spread_penalty) = &mut candidate.domain_score.spread_penalty;
        *spread_penalty += on_node + in_zone;
        candidate
    }

    /// The best node for the class; `None` if it fits on none.
    pub(super) fn best(&self) -> Option<NodeId> {
        let tiers = &self.core.static_filter.all[self.class.static_filter].tiers;
        let by_group = self.preferences.iter().all(|preference| self.partition.keys.contains(&preference.key));
        tiers.iter().find_map(|(_, tier)| if by_group { self.walk(tier) } else { self.score_all(tier) })
    }

    /// The part of the score that all nodes of a group share; `None` if they fail a check.
    fn score_group(&self, group: &NodeGroup) -> Option<DomainScore> {
        let domains = &group.domains;
        let keys = &self.partition.keys;
        let domain =
            |key: usize| keys.iter().position(|other| *other == key).and_then(|index| domains.get(index)).copied();
        let all_pass = self.checks.iter().all(|check| domain(check.key).is_none_or(|domain| check.passes(domain)));
        if !all_pass {
            return None;
        }

        let by_siblings = match &self.spread_scorer {
            Some(scorer) => {
                scorer.node_weight * group.siblings + domain(ZONE_KEY).map_or(0, |zone| scorer.in_zone(zone))
            }
            None => 0,
        };
        let mut domain_score = DomainScore { affinity_weight: 0, spread_penalty: Reverse(by_siblings) };
        for preference in &self.preferences {
            if let Some(domain) = domain(preference.key) {
                preference.add(domain, &mut domain_score);
            }
        }

        Some(domain_score)
    }

    /// Checks everything that can differ between the nodes of a group: reservations, free resources, ports, and the
    /// rules about topology keys that the partition does not use.
    fn passes_node_checks(&self, node: NodeId) -> bool {
        let nodes = &self.core.nodes;
        self.reserved_nodes.is_none_or(|reserved_nodes| !reserved_nodes.contains(node))
            && nodes.fits(node, &self.class.requests)
            && nodes.port_conflict(node, &self.class.requirements.ports).is_none()
            && self
                .checks
                .iter()
                .filter(|check| !self.partition.keys.contains(&check.key))
                .all(|check| check.passes_node(node))
    }

    /// Finds the best node in a tier by visiting each group's nodes in rank order.
    fn walk(&self, tier: &BitSet) -> Option<NodeId> {
        let nodes = &self.core.nodes;
        let class = self.class;
        let mut best: Option<Candidate> = None;
        for group in &self.partition.groups {
            let Some((top, top_complement)) = group.nodes.last() else { continue };
            let Some(domain_score) = self.score_group(group) else { continue };
            let change = nodes.rank_change(group.shape, class.requirements.weight);

            // The id counts too: in a cluster of equal nodes, the best nodes of all zones have the same rank.
            let ceiling = Candidate { domain_score, rank: top.saturating_add(change), node: Reverse(!top_complement) };
            if best.is_some_and(|best| ceiling < best) {
                continue;
            }

            let bound = nodes.rank_bound(group.shape, &class.requests);
            let mut failed = 0;
            for (rank, complement) in group.nodes.range(..=(bound, u32::MAX)).rev() {
                // The group stores `!id`, so that this reverse iteration yields the lowest id first among equal ranks.
                let node = !complement;
                let candidate = Candidate { domain_score, rank: rank.saturating_add(change), node: Reverse(node) };
                if best.is_some_and(|best| candidate < best) {
                    break;
                }

                if tier.contains(node) && self.passes_node_checks(node) {
                    let exact = self.with_siblings(candidate, node);
                    best = best.max(Some(exact));
                    if exact == candidate {
                        break;
                    }
                }

                failed += 1;
                if failed > self.core.walk_limit {
                    self.walk_abandoned.set(true);
                    return self.score_all(tier);
                }
            }
        }

        best.map(|Candidate { node: Reverse(node), .. }| node)
    }

    /// Finds the best node of a tier by scoring every node that has enough free resources.
    fn score_all(&self, tier: &BitSet) -> Option<NodeId> {
        let nodes = &self.core.nodes;
        let class = self.class;
        let group_scores: Vec<Option<(DomainScore, i64)>> = self
            .partition
            .groups
            .iter()
            .map(|group| Some((self.score_group(group)?, nodes.rank_change(group.shape, class.requirements.weight))))
            .collect();

        let rows: Vec<&BitSet> = class
            .requests
            .iter()
            .filter_map(|(resource, amount)| {
                nodes.columns.get(*resource).and_then(|column| column.levels.at_least(*amount))
            })
            .collect();
        let node_preferences: Vec<&Preference> =
            self.preferences.iter().filter(|preference| !self.partition.keys.contains(&preference.key)).collect();
        let mut best: Option<Candidate> = None;

        for (index, word) in tier.words().iter().enumerate() {
            let may_fit = rows.iter().fold(*word, |word, row| word & row.word(index));
            for node in (Members { word: may_fit, base: index as u32 * 64 }) {
                let group = self.partition.group(node).and_then(|group| group_scores.get(group as usize)).copied();
                let Some((mut domain_score, change)) = group.flatten() else { continue };
                for preference in &node_preferences {
                    preference.add_node(node, &mut domain_score);
                }
                let candidate = Candidate {
                    domain_score,
                    rank: nodes.rank[node as usize].saturating_add(change),
                    node: Reverse(node),
                };
                if best.is_none_or(|best| candidate > best) && self.passes_node_checks(node) {
                    best = best.max(Some(self.with_siblings(candidate, node)));
                }
            }
        }

        best.map(|Candidate { node: Reverse(node), .. }| node)
    }

    /// A node's score; `None` if the node is infeasible.
    pub(super) fn score(&self, node: NodeId) -> Option<Score> {
        let static_score = self.core.static_filter.all[self.class.static_filter].score(node)?;
        let all_pass = self.checks.iter().all(|check| check.passes_node(node));
        if !all_pass || !self.passes_node_checks(node) {
            return None;
        }

        let by_siblings = self
            .spread_scorer
            .as_ref()
            .map_or(0, |spread_scorer| spread_scorer.on_node(node) + spread_scorer.in_zone_of(node));
        let mut domain_score = DomainScore { affinity_weight: 0, spread_penalty: Reverse(by_siblings) };
        for preference in &self.preferences {
            preference.add_node(node, &mut domain_score);
        }

        let nodes = &self.core.nodes;
        let change = nodes.rank_change(nodes.shape[node as usize], self.class.requirements.weight);
        Some(Score {
            static_score,
            affinity_weight: domain_score.affinity_weight,
            spread_penalty: domain_score.spread_penalty,
            rank: nodes.rank[node as usize].saturating_add(change),
            first: Reverse(node),
        })
    }

    /// The best node among `nodes_to_try`; `None` if the class fits on none of them.
    fn best_of(&self, nodes_to_try: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        nodes_to_try.filter_map(|node| self.score(node)).max().map(|score| score.first.0)
    }
}

impl Core {
    /// Finds the best node for a pod. `None` if the pod fits nowhere ([`Core::explain`] says why), has a node already,
    /// or has a scheduling gate.
    pub fn decide(&mut self, pod: PodId) -> Option<NodeId> {
        let entry = self.entry(pod).filter(|entry| entry.node.is_none() && entry.info.gates.is_empty())?;
        let class_id = entry.class;
        let spread_group = self.spread_group_of(pod);
        self.refresh_partition_choice(class_id);

        let class = &self.classes.all[class_id as usize];
        let keys = &self.partitions[class.partition_choice.partition].keys;
        let spread_index =
            spread_group.as_ref().and_then(|spread_group| self.spread_indexes.find(spread_group, class, keys));
        let reserved_nodes = self.nodes_reserved_for_others(pod);

        // A reserved node may be allowed for one pod of a class and forbidden for another. So while nodes are reserved,
        // the class's cached `no_fit` marker is neither used nor set.
        let uses_marker = self.reservation.is_none();
        let versions = self.versions(class);
        let marker = class.no_fit.filter(|marker| uses_marker && marker.versions == versions);

        let search = Search::new(self, class, reserved_nodes).with_spread_group(spread_group.as_ref(), spread_index);
        let node = match marker.and_then(|marker| self.log.since(marker.at)) {
            // The class was unschedulable last time, and only these nodes have improved since.
            Some(improved) => search.best_of(improved),
            None => search.best(),
        };

        let no_fit = (node.is_none() && uses_marker).then(|| UnschedulableMarker { at: self.log.end(), versions });
        let wants_spread_index = search.walk_abandoned.get() && spread_index.is_none() && node.is_some();
        self.classes.all[class_id as usize].no_fit = no_fit;

        if wants_spread_index && let Some(spread_group) = spread_group {
            self.record_full_scan(spread_group, class_id);
        }

        node
    }

    /// A node's score for a pod; `None` if the node is infeasible.
    pub fn score(&mut self, pod: PodId, node: NodeId) -> Option<Score> {
        let class = self.entry(pod)?.class;
        let spread_group = self.spread_group_of(pod);
        self.refresh_partition_choice(class);
        Search::new(self, self.class(class), self.nodes_reserved_for_others(pod))
            .with_spread_group(spread_group.as_ref(), None)
            .score(node)
    }

    /// Whether the node itself admits the pod: it is ready, and its labels and taints allow the pod.
    pub fn is_allowed(&self, pod: PodId, node: NodeId) -> bool {
        let class = self.entry(pod).map(|entry| self.class(entry.class));
        class.is_some_and(|class| self.static_filter.all[class.static_filter].score(node).is_some())
    }

    /// Whether inter-pod rules constrain this pod: its own, or other pods' anti-affinity against it.
    pub fn has_pod_rules(&self, pod: PodId) -> bool {
        self.entry(pod).is_some_and(|entry| !self.class(entry.class).checks.is_empty())
    }

    /// The reserved nodes that this pod may not use; `None` if there are none.
    pub(super) fn nodes_reserved_for_others(&self, pod: PodId) -> Option<&BitSet> {
        let reservation = self.reservation.as_ref()?;
        let entry = self.entry(pod)?;
        let may_use = reservation.is_for(&entry.info) || entry.info.requirements.priority > reservation.priority;
        (!may_use).then_some(&reservation.nodes)
    }
}
