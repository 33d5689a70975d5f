//! Finds the best node for a *class*: pods with equal needs. Rules between pods, such as anti-affinity, depend on the
//! number of matching pods in a node's topology *domain*, for example in its zone.
//!
//! A *tier* has all nodes with the same score for their labels and taints (see `statics`). A search goes through the
//! tiers, the best first. The class's *partition* divides the nodes into *groups*. The nodes of a group have the same
//! size and are in the same domains (see `order`). There are two methods to search a tier:
//!
//! - `walk` checks the rules about domains once for each group. Then it goes through the group's nodes, from the best
//!   one down, until a node passes the other checks and has no sibling of the pod (see `siblings`).
//! - `score_all` combines bitmaps to find the nodes with enough free resources, and scores each of them. It is needed
//!   when a preference differs between the nodes of a group. It is also faster when many good nodes are full.

use std::cell::Cell;
use std::cmp::Reverse;

use minipod_proto::rules::Bounds;

use super::bits::{Bits, Members};
use super::class::{Class, NoFit, Rule};
use super::core::Core;
use super::order::{Group, Partition};
use super::siblings::{Crowd, Family, ZONE_KEY};
use super::statics::StaticScore;
use super::topology::{NO_DOMAIN, soft_weight};
use super::{NodeId, PodId};

/// After this many nodes of a group that do not fit, a search switches from `walk` to `score_all`. Checking this many
/// nodes costs about as much as running `score_all` on a few thousand nodes.
pub(super) const WALK_LIMIT: usize = 48;
/// Penalty of a node that has no label with the topology key of a soft spread constraint.
const NO_LABEL_PENALTY: i64 = 1 << 40;

/// The score of a node for a pod; a greater score is better. Scores are compared field by field, from the top.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    /// Score of the node's own properties: taints to avoid and preferred labels.
    pub fixed: StaticScore,
    /// Sum of the weights of the preferred affinity and anti-affinity terms that apply: the pod's own terms, and the
    /// terms of other pods that match this pod.
    pub pull: i64,
    /// Weighted number of matching pods in the node's domains, for soft spread constraints or the default spread.
    pub crowding: Reverse<i64>,
    /// Free share of CPU and memory after the pod is placed (profile `spread`), or its negative (profile `pack`).
    /// Extended resources do not affect the rank. They only decide whether a pod fits, as with the defaults of
    /// Kubernetes' plugin NodeResourcesFit.
    pub rank: i64,
    /// Among equal nodes the one with the lowest id wins.
    pub first: Reverse<NodeId>,
}

/// The part of a score that depends only on a node's domains: [`Score::pull`] and [`Score::crowding`].
type DomainScore = (i64, Reverse<i64>);

/// A check of the class with its limits for this search: the number of matching pods in the node's domain must be
/// within `bounds`.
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

/// A preference of the class for this search: each matching pod in the node's domain changes the score by `weight`.
struct Preference<'a> {
    key: usize,
    domains: &'a [u32],
    counts: &'a [i64],
    weight: i64,
    soft_spread: bool,
}

impl Preference<'_> {
    fn add(&self, domain: u32, domain_score: &mut DomainScore) {
        let (pull, Reverse(crowding)) = domain_score;
        match (self.soft_spread, domain) {
            (false, NO_DOMAIN) => {}
            (true, NO_DOMAIN) => *crowding += NO_LABEL_PENALTY,
            (soft_spread, _) => {
                let part = if soft_spread { crowding } else { pull };
                *part = part.saturating_add(self.weight.saturating_mul(count_in(self.counts, domain)));
            }
        }
    }

    fn add_node(&self, node: NodeId, domain_score: &mut DomainScore) {
        self.add(self.domains.get(node as usize).copied().unwrap_or(NO_DOMAIN), domain_score);
    }
}

/// A search for one class at one moment.
pub(super) struct Search<'a> {
    core: &'a Core,
    class: &'a Class,
    partition: &'a Partition,
    checks: Vec<DomainCheck<'a>>,
    preferences: Vec<Preference<'a>>,
    /// Nodes that this search must skip: a *hold* keeps them free for pods that have waited long.
    held_nodes: Option<&'a Bits>,
    /// The pod's siblings, if the default spread applies.
    crowd: Option<Crowd<'a>>,
    /// Whether `partition` is the order of the pod's family, whose groups have the number of siblings on their nodes.
    has_family_order: bool,
    /// Whether `walk` has given up.
    has_given_up: Cell<bool>,
}

/// The score of the best candidate so far: domain score, rank and node id, compared in this order as in [`Score`].
type Best = (DomainScore, i64, Reverse<NodeId>);

impl<'a> Search<'a> {
    pub(super) fn new(core: &'a Core, class: &'a Class, held_nodes: Option<&'a Bits>) -> Search<'a> {
        let topology = &core.topology;
        let no_pod_matches = Core::affinity_counters(class).all(|counter| topology.counters[counter].total == 0);
        let first_of_its_kind = class.matches_own_affinity && no_pod_matches;
        let checks = class.checks.iter().map(|check| {
            let counter = &topology.counters[check.counter];
            let bounds = match &check.rule {
                Rule::Affinity => Bounds::near(first_of_its_kind),
                Rule::AntiAffinity => Bounds::APART,
                Rule::Spread(spread) => Bounds::skew(spread, counter.domains, counter.least()),
            };
            let key = &topology.keys[counter.key];
            DomainCheck { key: counter.key, domains: &key.of_node, counts: &counter.counts, bounds }
        });

        let affinities = class.preferred_affinity.iter().map(|(counter, weight)| (*counter, *weight, false));
        let soft =
            class.soft_spreads.iter().map(|counter| (*counter, soft_weight(topology.counters[*counter].domains), true));
        let preferences = affinities.chain(soft).filter_map(|(counter, weight, soft_spread)| {
            let counter = &topology.counters[counter];
            let key = &topology.keys[counter.key];

            // An affinity preference without matching pods changes no score, so it is skipped. A soft spread constraint
            // is never skipped, because nodes without its label get a penalty.
            let idle = !soft_spread && counter.nonzero == 0;
            (!idle).then(|| Preference {
                key: counter.key,
                domains: &key.of_node,
                counts: &counter.counts,
                weight,
                soft_spread,
            })
        });

        let partition = &core.partitions[class.route.partition];
        Search {
            core,
            class,
            partition,
            checks: checks.collect(),
            preferences: preferences.collect(),
            held_nodes,
            crowd: None,
            has_family_order: false,
            has_given_up: Cell::new(false),
        }
    }

    /// Lets the search keep away from a family, if there is one. `order` is the index of the family's order.
    fn apart_from(mut self, family: Option<&Family>, order: Option<usize>) -> Search<'a> {
        let core = self.core;
        self.crowd = family.map(|family| Crowd::new(core, family));
        if let Some(order) = order {
            self.partition = core.family_orders.partition(order);
            self.has_family_order = true;
        }
        self
    }

    /// The candidate with the crowding by siblings that `score_group` does not know. That never makes it better.
    fn with_siblings(&self, mut candidate: Best, node: NodeId) -> Best {
        let Some(crowd) = &self.crowd else { return candidate };
        let on_node = if self.has_family_order { 0 } else { crowd.on_node(node) };
        let in_zone = if self.partition.keys.contains(&ZONE_KEY) { 0 } else { crowd.in_zone_of(node) };
        let ((_, Reverse(crowding)), ..) = &mut candidate;
        *crowding += on_node + in_zone;
        candidate
    }

    /// The best node for the class; `None` if it fits on none.
    pub(super) fn best(&self) -> Option<NodeId> {
        let tiers = &self.core.statics.all[self.class.statics].tiers;
        let by_group = self.preferences.iter().all(|preference| self.partition.keys.contains(&preference.key));
        tiers.iter().find_map(|(_, tier)| if by_group { self.walk(tier) } else { self.score_all(tier) })
    }

    /// The part of the score that all nodes of a group share; `None` if they fail a check.
    fn score_group(&self, group: &Group) -> Option<DomainScore> {
        let domains = &group.domains;
        let keys = &self.partition.keys;
        let domain =
            |key: usize| keys.iter().position(|other| *other == key).and_then(|index| domains.get(index)).copied();
        let all_pass = self.checks.iter().all(|check| domain(check.key).is_none_or(|domain| check.passes(domain)));
        if !all_pass {
            return None;
        }

        let by_siblings = |crowd: &Crowd<'_>| {
            crowd.node_weight * group.siblings + domain(ZONE_KEY).map_or(0, |zone| crowd.in_zone(zone))
        };
        let mut domain_score = (0, Reverse(self.crowd.as_ref().map_or(0, by_siblings)));
        for preference in &self.preferences {
            if let Some(domain) = domain(preference.key) {
                preference.add(domain, &mut domain_score);
            }
        }

        Some(domain_score)
    }

    /// Checks everything that can differ between the nodes of a group: holds, free resources, ports, and the rules
    /// about topology keys that the partition does not use.
    fn passes_node_checks(&self, node: NodeId) -> bool {
        let nodes = &self.core.nodes;
        self.held_nodes.is_none_or(|held_nodes| !held_nodes.contains(node))
            && nodes.fits(node, &self.class.requests)
            && nodes.port_conflict(node, &self.class.needs.ports).is_none()
            && self
                .checks
                .iter()
                .filter(|check| !self.partition.keys.contains(&check.key))
                .all(|check| check.passes_node(node))
    }

    /// Finds the best node of a tier by going through each group from its best node down.
    fn walk(&self, tier: &Bits) -> Option<NodeId> {
        let nodes = &self.core.nodes;
        let class = self.class;
        let mut best: Option<Best> = None;
        for group in &self.partition.groups {
            let Some((top, top_complement)) = group.nodes.last() else { continue };
            let Some(domain_score) = self.score_group(group) else { continue };
            let change = nodes.rank_change(group.shape, class.needs.weight);

            // The id counts too: in a cluster of equal nodes, the best nodes of all zones have the same rank.
            let ceiling = (domain_score, top.saturating_add(change), Reverse(!top_complement));
            if best.is_some_and(|best| ceiling < best) {
                continue;
            }

            let bound = nodes.rank_bound(group.shape, &class.requests);
            let mut failed = 0;
            for (rank, complement) in group.nodes.range(..=(bound, u32::MAX)).rev() {
                // The group stores `!id`, so that this reverse iteration meets the lowest id first among equal ranks.
                let node = !complement;
                let candidate = (domain_score, rank.saturating_add(change), Reverse(node));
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
                    self.has_given_up.set(true);
                    return self.score_all(tier);
                }
            }
        }

        best.map(|(_, _, Reverse(node))| node)
    }

    /// Finds the best node of a tier by scoring every node that has enough free resources.
    fn score_all(&self, tier: &Bits) -> Option<NodeId> {
        let nodes = &self.core.nodes;
        let class = self.class;
        let group_scores: Vec<Option<(DomainScore, i64)>> = self
            .partition
            .groups
            .iter()
            .map(|group| Some((self.score_group(group)?, nodes.rank_change(group.shape, class.needs.weight))))
            .collect();

        let levels = class.requests.iter().filter_map(|(resource, amount)| {
            nodes.columns.get(*resource).and_then(|column| column.levels.at_least(*amount))
        });
        let rows: Vec<&Bits> = levels.collect();
        let node_preferences: Vec<&Preference> =
            self.preferences.iter().filter(|preference| !self.partition.keys.contains(&preference.key)).collect();
        let mut best: Option<Best> = None;

        for (index, word) in tier.words().iter().enumerate() {
            let open = rows.iter().fold(*word, |word, row| word & row.word(index));
            for node in (Members { word: open, base: index as u32 * 64 }) {
                let group = self.partition.group(node).and_then(|group| group_scores.get(group as usize)).copied();
                let Some((mut domain_score, change)) = group.flatten() else { continue };
                for preference in &node_preferences {
                    preference.add_node(node, &mut domain_score);
                }
                let candidate = (domain_score, nodes.rank[node as usize].saturating_add(change), Reverse(node));
                if best.is_none_or(|best| candidate > best) && self.passes_node_checks(node) {
                    best = best.max(Some(self.with_siblings(candidate, node)));
                }
            }
        }

        best.map(|(_, _, Reverse(node))| node)
    }

    /// The score of a node; `None` if the pod may not go there.
    pub(super) fn score(&self, node: NodeId) -> Option<Score> {
        let fixed = self.core.statics.all[self.class.statics].score(node)?;
        let all_pass = self.checks.iter().all(|check| check.passes_node(node));
        if !all_pass || !self.passes_node_checks(node) {
            return None;
        }

        let by_siblings = self.crowd.as_ref().map_or(0, |crowd| crowd.on_node(node) + crowd.in_zone_of(node));
        let mut domain_score = (0, Reverse(by_siblings));
        for preference in &self.preferences {
            preference.add_node(node, &mut domain_score);
        }

        let nodes = &self.core.nodes;
        let change = nodes.rank_change(nodes.shape[node as usize], self.class.needs.weight);
        Some(Score {
            fixed,
            pull: domain_score.0,
            crowding: domain_score.1,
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
        let family = self.family_of(pod);
        self.refresh_route(class_id);
        let class = &self.classes.all[class_id as usize];
        let keys = &self.partitions[class.route.partition].keys;
        let order = family.as_ref().and_then(|family| self.family_orders.find(family, class, keys));
        let held_nodes = self.nodes_held_from(pod);

        // A held node may be allowed for one pod of a class and forbidden for another. So during a hold, the class's
        // cached `no_fit` is neither used nor set.
        let no_fit = class.no_fit.filter(|_| self.hold.is_none());
        let search = Search::new(self, class, held_nodes).apart_from(family.as_ref(), order);
        let versions = self.versions(class);
        let no_fit = no_fit.filter(|no_fit| no_fit.versions == versions);
        let node = match no_fit.and_then(|no_fit| self.log.since(no_fit.at)) {
            // The class fitted nowhere before, and only these nodes have improved since.
            Some(improved) => search.best_of(improved),
            None => search.best(),
        };
        let no_fit = (node.is_none() && self.hold.is_none()).then(|| NoFit { at: self.log.end(), versions });
        let wants_order = search.has_given_up.get() && order.is_none() && node.is_some();
        self.classes.all[class_id as usize].no_fit = no_fit;
        if let Some(family) = family.filter(|_| wants_order) {
            self.note_scan(family, class_id);
        }

        node
    }

    /// The score of a node for a pod; `None` if the pod may not go there.
    pub fn score(&mut self, pod: PodId, node: NodeId) -> Option<Score> {
        let class = self.entry(pod)?.class;
        let family = self.family_of(pod);
        self.refresh_route(class);
        Search::new(self, self.class(class), self.nodes_held_from(pod)).apart_from(family.as_ref(), None).score(node)
    }

    /// Whether the node itself admits the pod: it is ready, and its labels and taints allow the pod.
    pub fn is_allowed(&self, pod: PodId, node: NodeId) -> bool {
        let class = self.entry(pod).map(|entry| self.class(entry.class));
        class.is_some_and(|class| self.statics.all[class.statics].score(node).is_some())
    }

    /// Whether rules between pods limit where this pod may go: its own, or the anti-affinity of other pods against it.
    pub fn has_pod_rules(&self, pod: PodId) -> bool {
        self.entry(pod).is_some_and(|entry| !self.class(entry.class).checks.is_empty())
    }

    /// The nodes that are held for other pods and that this pod may not use; `None` if there are none.
    pub(super) fn nodes_held_from(&self, pod: PodId) -> Option<&Bits> {
        let hold = self.hold.as_ref()?;
        let entry = self.entry(pod)?;
        let may_use = hold.is_for(&entry.info) || entry.info.needs.priority > hold.priority;
        (!may_use).then_some(&hold.nodes)
    }
}
