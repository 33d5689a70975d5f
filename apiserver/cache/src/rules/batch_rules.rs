//! Checks affinity, anti-affinity and topology spread constraints for a *batch*: the pods that one transaction binds,
//! each to the node that a scheduler has proposed.
//!
//! Each rule becomes a limit on the number of matching pods in the node's *domain*, the nodes that share a label's
//! value. For example, anti-affinity to `app=db` by zone means: the node's zone must have 0 pods with `app=db`.

use std::{collections::HashMap, sync::Arc};

use minipod_proto::{
    Resource,
    rules::{Bounds, Spread, Term, Who},
    selector::LabelSelector,
    v1::Pod,
};

use super::{
    PodRules,
    counter::{CountedPods, Counts},
    counter_cache::{ClusterView, CounterCache, CounterQuery},
};
use crate::entry::CachedObject;

/// A pod of the batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchPod<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// The pod's own rules, if it has any.
    pub pod_rules: Option<&'a PodRules>,
}

/// The kind of rule that limits the count in a node's domain.
#[derive(Debug, Clone)]
enum Rule {
    Affinity,
    /// `own`: the rule is in this pod's spec. Otherwise another pod has the rule, and it matches this pod.
    AntiAffinity {
        own: bool,
    },
    Spread(Spread),
}

/// The conditions for one pod.
#[derive(Debug, Default)]
struct Conditions {
    /// Each condition, with the index of the counter (matching pods per domain) that it applies to.
    checks: Vec<(usize, Rule)>,
    /// Whether the pod matches all terms of its own affinity.
    matches_own_affinity: bool,
    /// Indexes of the counters that count the pod once it is placed.
    counted_by: Vec<usize>,
}

/// The rule state for one batch. Each placed pod is taken into account for the pods after it.
pub struct BatchRules {
    /// The position of each proposed node in `nodes`, by name.
    positions: HashMap<String, usize>,
    nodes: Vec<Option<Arc<CachedObject>>>,
    counters: Vec<Counts>,
    all_conditions: Vec<Conditions>,
}

impl BatchRules {
    /// Prepares to check these pods against any of these nodes.
    pub fn new(
        batch_pods: &[BatchPod],
        nodes: &[&str],
        cluster_view: ClusterView,
        counter_cache: &mut CounterCache,
    ) -> BatchRules {
        let mut builder = BatchRulesBuilder {
            query: counter_cache.query(nodes, cluster_view),
            counters: Vec::new(),
            ids: HashMap::new(),
        };
        let mut all_conditions: Vec<Conditions> =
            batch_pods.iter().map(|batch_pod| builder.add_own_rules(batch_pod)).collect();

        // The anti-affinity of bound pods also applies to the pods of the batch, so add counters for those terms (`who`
        // is a term's pod selector). `add_own_rules` has already added the counters for the batch's own rules.
        let concerns =
            |term: &&Term| batch_pods.iter().any(|batch_pod| builder.query.selects_pod(&term.who, batch_pod.pod));
        let terms: Vec<Term> = builder.query.anti_affinity_terms().filter(concerns).cloned().collect();
        for term in &terms {
            builder.anti_affinity_counter(term);
        }
        for (batch_pod, conditions) in batch_pods.iter().zip(&mut all_conditions) {
            builder.link_matching_counters(batch_pod, conditions);
        }

        builder.build(nodes, all_conditions)
    }

    /// Checks whether the pod at `position` in the batch may be bound to a node.
    ///
    /// # Errors
    /// A user-facing description of the rule that the pod would violate.
    pub fn admits(&self, position: usize, node: &str) -> Result<(), String> {
        let Some(conditions) = self.all_conditions.get(position) else { return Ok(()) };
        let affinities = conditions.checks.iter().filter(|(_, rule)| matches!(rule, Rule::Affinity));
        let no_pod_matches =
            affinities.into_iter().all(|(id, _)| self.counters.get(*id).is_none_or(|counter| counter.total() == 0));

        // Pods with affinity to each other could never start unless the first one may be placed in an empty domain.
        let is_first = conditions.matches_own_affinity && no_pod_matches;
        let node_index = self.positions.get(node).copied();
        for (id, rule) in &conditions.checks {
            let Some(counter) = self.counters.get(*id) else { continue };
            let bounds = match rule {
                Rule::Affinity => Bounds::near(is_first),
                Rule::AntiAffinity { .. } => Bounds::APART,
                Rule::Spread(spread) => {
                    let (domains, emptiest) = counter.domains();
                    Bounds::skew(spread, domains, emptiest)
                }
            };

            let count = node_index.and_then(|node_index| counter.of(node_index));
            if !bounds.admit(count) {
                let domain = node_index.and_then(|node_index| self.domain(node_index, &counter.key));
                return Err(refusal_message(counter, rule, domain.zip(count), bounds.most));
            }
        }

        Ok(())
    }

    fn domain(&self, node_index: usize, key: &str) -> Option<&str> {
        let node = self.nodes.get(node_index)?.as_ref()?.object.as_node()?;
        node.meta().labels.get(key).map(String::as_str)
    }

    /// Counts the pod at `position` on a node, for the checks of later pods.
    pub fn place(&mut self, position: usize, node: &str) {
        let (Some(conditions), Some(place)) = (self.all_conditions.get(position), self.positions.get(node)) else {
            return;
        };
        for id in &conditions.counted_by {
            if let Some(counter) = self.counters.get_mut(*id) {
                counter.place(*place);
            }
        }
    }
}

/// Describes the rule that the pod would violate. `found` holds the node's domain and the count in that domain; it is
/// `None` if the node has no domain. `most` is the highest count that the rule allows.
fn refusal_message(counter: &Counts, rule: &Rule, found: Option<(&str, i64)>, most: i64) -> String {
    let key = &counter.key;
    let Some((domain, count)) = found else {
        return format!("it has no label {key}, which a rule of the pod needs");
    };

    let selected_pods = || match &counter.counted {
        CountedPods::Matching(all) => {
            let texts = all.iter().filter_map(|who| who.labels.as_ref()).map(LabelSelector::to_string);
            let texts = texts.filter(|text| !text.is_empty()).collect::<Vec<_>>().join(" and ");
            if texts.is_empty() { "a pod".to_owned() } else { format!("a pod with {texts}") }
        }
        CountedPods::Spread(who, _) | CountedPods::WithAntiAffinity(who) => {
            who.labels.as_ref().map_or_else(String::new, LabelSelector::to_string)
        }
    };

    match rule {
        Rule::Affinity => format!("the pod's affinity wants {} in {key}={domain}", selected_pods()),
        Rule::AntiAffinity { own: true } => {
            format!("the pod's anti-affinity keeps away from {key}={domain}, where {} is", selected_pods())
        }
        Rule::AntiAffinity { own: false } => format!("the anti-affinity of a pod in {key}={domain} keeps it away"),
        Rule::Spread(spread) => format!(
            "{key}={domain} has {count} of the pods to be spread, and may have {} before another one comes (maxSkew {})",
            most.max(0),
            spread.max_skew
        ),
    }
}

/// Builds a [`BatchRules`].
struct BatchRulesBuilder<'a> {
    query: CounterQuery<'a>,
    counters: Vec<Counts>,
    ids: HashMap<(CountedPods, String), usize>,
}

impl BatchRulesBuilder<'_> {
    /// The index of a counter in `counters`. Adds the counter if it is new.
    fn counter(&mut self, counted: CountedPods, key: &str) -> usize {
        let counter_key = (counted, key.to_owned());
        if let Some(id) = self.ids.get(&counter_key) {
            return *id;
        }
        let id = self.counters.len();
        self.counters.push(self.query.counts(&counter_key.0, key));
        self.ids.insert(counter_key, id);
        id
    }

    fn anti_affinity_counter(&mut self, term: &Term) -> usize {
        self.counter(CountedPods::WithAntiAffinity(term.who.clone()), &term.topology_key)
    }

    /// Creates the counters that a pod's own rules need, and the pod's conditions on them.
    fn add_own_rules(&mut self, batch_pod: &BatchPod) -> Conditions {
        let mut conditions = Conditions::default();
        let Some(pod_rules) = batch_pod.pod_rules else { return conditions };
        let rules = &pod_rules.rules;
        let all: Vec<Who> = rules.affinity.iter().map(|term| term.who.clone()).collect();
        conditions.matches_own_affinity = all.iter().all(|who| self.query.selects_pod(who, batch_pod.pod));
        for spread in &rules.spread {
            let inclusion = spread.inclusion(&rules.spread, &pod_rules.placement);
            let id = self.counter(CountedPods::Spread(spread.who.clone(), Box::new(inclusion)), &spread.topology_key);
            conditions.checks.push((id, Rule::Spread(spread.clone())));
        }

        for term in &rules.affinity {
            // As in Kubernetes, a pod counts towards a term only if it matches all terms.
            let id = self.counter(CountedPods::Matching(all.clone()), &term.topology_key);
            conditions.checks.push((id, Rule::Affinity));
        }

        for term in &rules.anti_affinity {
            let id = self.counter(CountedPods::Matching(vec![term.who.clone()]), &term.topology_key);
            conditions.checks.push((id, Rule::AntiAffinity { own: true }));
            conditions.counted_by.push(self.anti_affinity_counter(term));
        }

        conditions.counted_by.sort_unstable();
        conditions.counted_by.dedup();
        conditions
    }

    /// Finds the counters whose selector matches a pod. A `WithAntiAffinity` counter becomes a check of the pod. The
    /// other counters count the pod once it is placed.
    fn link_matching_counters(&self, batch_pod: &BatchPod, conditions: &mut Conditions) {
        for (id, counter) in self.counters.iter().enumerate() {
            if !self.query.counts_pod(&counter.counted, batch_pod.pod) {
                continue;
            }
            match &counter.counted {
                CountedPods::Matching(_) | CountedPods::Spread(..) => conditions.counted_by.push(id),
                CountedPods::WithAntiAffinity(_) => conditions.checks.push((id, Rule::AntiAffinity { own: false })),
            }
        }
    }

    fn build(self, nodes: &[&str], all_conditions: Vec<Conditions>) -> BatchRules {
        let positions = nodes.iter().enumerate().map(|(position, node)| ((*node).to_owned(), position)).collect();
        BatchRules { positions, nodes: self.query.nodes(), counters: self.counters, all_conditions }
    }
}

#[cfg(test)]
#[path = "batch_rules_tests.rs"]
mod tests;
