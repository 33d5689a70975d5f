//! The scheduler's *static* filters, which do not depend on other pods. They check a node's readiness, labels and
//! taints against a pod's [`Placement`]: its node selector, node affinity and tolerations. Pods with equal placements
//! share one set of bitmaps of the allowed nodes.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use minipod_proto::scheduling::{self, PREFER_NO_SCHEDULE};

use super::NodeId;
use super::bit_set::BitSet;
use super::requirements::{NodeInfo, Placement, Requirements, VolumeConflicts};

/// Score of a node's own properties; a greater score is better. `preference` only breaks ties in `untolerated`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct StaticScore {
    /// Number of PreferNoSchedule taints that the pod does not tolerate. Fewer are better.
    pub untolerated: Reverse<u32>,
    /// Sum of the weights of the preferred node affinity terms that match.
    pub preference: i64,
}

/// The property of a node that keeps a pod from running there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StaticReason {
    /// The node is not ready (for example, its agent has stopped reporting), or is being deleted.
    NotReady,
    /// The node is cordoned (`spec.unschedulable`).
    Unschedulable,
    /// The pod does not tolerate this taint, given as `key=value:effect`.
    Taint(String),
    /// The node does not match the node selector or the required node affinity.
    Selector,
}

/// Checks whether pods with this placement may run on the node, and returns the node's score.
///
/// # Errors
/// The first filter that the node fails.
pub fn evaluate(placement: &Placement, node: &NodeInfo) -> Result<StaticScore, StaticReason> {
    let spec = &placement.spec;
    if !node.ready {
        return Err(StaticReason::NotReady);
    }
    if node.unschedulable && !scheduling::tolerates_unschedulable(&spec.tolerations) {
        return Err(StaticReason::Unschedulable);
    }
    if let Some(taint) = scheduling::untolerated(&node.taints, &spec.tolerations) {
        let value = if taint.value.is_empty() { String::new() } else { format!("={}", taint.value) };
        return Err(StaticReason::Taint(format!("{}{value}:{}", taint.key, taint.effect)));
    }
    if !scheduling::node_matches(spec, &node.labels, &node.name) {
        return Err(StaticReason::Selector);
    }

    let soft = node.taints.iter().filter(|taint| taint.effect == PREFER_NO_SCHEDULE);
    let untolerated = soft.filter(|taint| !scheduling::tolerates(&spec.tolerations, taint)).count();
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let preferred = affinity.into_iter().flat_map(|all| &all.preferred_during_scheduling_ignored_during_execution);
    let matching = preferred.filter(|term| {
        let wanted = term.preference.as_ref();
        wanted.is_some_and(|wanted| scheduling::term_matches(wanted, &node.labels, &node.name))
    });
    let preference = matching.map(|term| i64::from(term.weight)).sum();
    Ok(StaticScore { untolerated: Reverse(untolerated as u32), preference })
}

/// The nodes that one placement allows, with their scores. It also excludes nodes that cannot provide the pod's volumes
/// (`refusals`), and nodes whose gateway (the built-in ingress proxy) listens on one of the pod's host ports 80 or 443
/// (`web_ports`).
pub struct AllowedNodes {
    placement: Placement,
    refusals: Option<Arc<VolumeConflicts>>,
    web_ports: Vec<i32>,
    /// The allowed nodes grouped by score, best first.
    pub tiers: Vec<(StaticScore, BitSet)>,
}

impl AllowedNodes {
    fn update_node(&mut self, node: NodeId, info: Option<&NodeInfo>) {
        let info = info.filter(|info| self.refusals.as_ref().is_none_or(|all| !all.contains_key(&*info.name)));
        let info = info.filter(|info| !self.web_ports.iter().any(|port| info.gateway_ports.contains(port)));
        let verdict = info.and_then(|info| evaluate(&self.placement, info).ok());
        for (score, bits) in &mut self.tiers {
            bits.set(node, verdict == Some(*score));
        }

        let Some(score) = verdict else { return };
        if let Err(index) = self.tiers.binary_search_by(|(other, _)| score.cmp(other)) {
            let mut bits = BitSet::default();
            bits.set(node, true);
            self.tiers.insert(index, (score, bits));
        }
    }

    /// The score of a node; `None` if the placement does not allow it.
    pub fn score(&self, node: NodeId) -> Option<StaticScore> {
        self.tiers.iter().find(|(_, bits)| bits.contains(node)).map(|(score, _)| *score)
    }
}

/// The fields of [`AllowedNodes`] that come from the pods.
type Key = (Placement, Option<Arc<VolumeConflicts>>, Vec<i32>);

/// The filter results for every distinct placement.
#[derive(Default)]
pub struct StaticFilters {
    ids: HashMap<Key, usize>,
    /// The allowed nodes of each placement, by the placement's index.
    pub all: Vec<AllowedNodes>,
}

impl StaticFilters {
    /// Returns the index of a placement, and adds the placement if it is new.
    pub fn intern(&mut self, requirements: &Requirements, nodes: &[Option<NodeInfo>]) -> usize {
        let key: Key =
            (requirements.placement.clone(), requirements.volume_conflicts.clone(), requirements.web_ports().collect());
        if let Some(index) = self.ids.get(&key) {
            return *index;
        }

        let (placement, refusals, web_ports) = key.clone();
        let mut allowed = AllowedNodes { placement, refusals, web_ports, tiers: Vec::new() };
        for (node, info) in nodes.iter().enumerate().filter(|(_, info)| info.is_some()) {
            allowed.update_node(node as NodeId, info.as_ref());
        }

        self.all.push(allowed);
        self.ids.insert(key, self.all.len() - 1);
        self.all.len() - 1
    }

    /// Adds, updates or removes (`None`) a node.
    pub fn place_node(&mut self, node: NodeId, info: Option<&NodeInfo>) {
        for allowed in &mut self.all {
            allowed.update_node(node, info);
        }
    }
}
