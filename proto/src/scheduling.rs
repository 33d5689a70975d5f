//! Matches pods with nodes: tolerations with taints, and node selectors with labels. The functions are pure, and the
//! scheduler uses them to filter nodes.
//!
//! The semantics are those of Kubernetes. A requirement that validation rejects, such as an operator with invalid
//! values, matches nothing.

use std::collections::BTreeMap;

use crate::{
    Resource,
    selector::Operator,
    v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, OwnerReference, Pod, PodSpec, Taint, Toleration},
};

/// Effect of a taint: the node gets no new pods that do not tolerate the taint.
pub const NO_SCHEDULE: &str = "NoSchedule";
/// Effect of a taint: the scheduler prefers other nodes for new pods that do not tolerate the taint.
pub const PREFER_NO_SCHEDULE: &str = "PreferNoSchedule";
/// Effect of a taint: like `NO_SCHEDULE`, and running pods that do not tolerate the taint are evicted, see
/// [`crate::node_loss`].
pub const NO_EXECUTE: &str = "NoExecute";
/// Key of a taint that represents `spec.unschedulable`: a pod that tolerates it may be placed on an unschedulable node.
pub const TAINT_UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// The only field that matchFields supports.
pub const FIELD_NODE_NAME: &str = "metadata.name";

/// The pod's ReplicaSet, ReplicationController or StatefulSet. The scheduler spreads the pods of such an owner.
pub fn replicating_owner(pod: &Pod) -> Option<&OwnerReference> {
    let owner = pod.meta().controller()?;
    matches!(owner.kind.as_str(), "ReplicaSet" | "ReplicationController" | "StatefulSet").then_some(owner)
}

/// Whether one toleration covers a taint.
pub fn covers(toleration: &Toleration, taint: &Taint) -> bool {
    if !toleration.effect.is_empty() && toleration.effect != taint.effect {
        return false;
    }

    // An empty key (with Exists) covers every key.
    if !toleration.key.is_empty() && toleration.key != taint.key {
        return false;
    }

    match toleration.operator.as_str() {
        "" | "Equal" => toleration.value == taint.value,
        "Exists" => true,
        _ => false,
    }
}

/// Whether any of the tolerations covers a taint.
pub fn tolerates(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|toleration| covers(toleration, taint))
}

/// The first taint that keeps a pod with these tolerations off a node (effects NoSchedule and NoExecute).
pub fn untolerated<'a>(taints: &'a [Taint], tolerations: &[Toleration]) -> Option<&'a Taint> {
    taints
        .iter()
        .filter(|taint| taint.effect == NO_SCHEDULE || taint.effect == NO_EXECUTE)
        .find(|taint| !tolerates(tolerations, taint))
}

/// Whether a pod with these tolerations may be placed on a node that is marked unschedulable.
pub fn tolerates_unschedulable(tolerations: &[Toleration]) -> bool {
    let taint = Taint { key: TAINT_UNSCHEDULABLE.to_owned(), effect: NO_SCHEDULE.to_owned(), ..Taint::default() };
    tolerates(tolerations, &taint)
}

/// Whether a node with these labels meets one requirement of matchExpressions.
pub fn requirement_matches(requirement: &NodeSelectorRequirement, labels: &BTreeMap<String, String>) -> bool {
    let operator = Operator::parse(&requirement.operator);
    let actual = labels.get(&requirement.key).map(String::as_str);
    operator.is_some_and(|operator| operator.met(actual, &requirement.values))
}

/// Whether a node of that name meets one requirement of matchFields. Only metadata.name with In or NotIn and exactly
/// one value is valid.
pub fn field_matches(requirement: &NodeSelectorRequirement, node: &str) -> bool {
    match (requirement.key.as_str(), requirement.operator.as_str(), requirement.values.as_slice()) {
        (FIELD_NODE_NAME, "In", [name]) => name == node,
        (FIELD_NODE_NAME, "NotIn", [name]) => name != node,
        _ => false,
    }
}

/// Whether a node meets all requirements of a term. No node meets a term without requirements.
pub fn term_matches(term: &NodeSelectorTerm, labels: &BTreeMap<String, String>, node: &str) -> bool {
    let empty = term.match_expressions.is_empty() && term.match_fields.is_empty();
    !empty
        && term.match_expressions.iter().all(|requirement| requirement_matches(requirement, labels))
        && term.match_fields.iter().all(|requirement| field_matches(requirement, node))
}

/// Whether a node meets any term of a selector. No node meets a selector without terms.
pub fn node_selector_matches(selector: &NodeSelector, labels: &BTreeMap<String, String>, node: &str) -> bool {
    selector.node_selector_terms.iter().any(|term| term_matches(term, labels, node))
}

/// The required node affinity of a pod, if it has one.
pub fn required_node_affinity(spec: &PodSpec) -> Option<&NodeSelector> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    affinity.required_during_scheduling_ignored_during_execution.as_ref()
}

/// Whether a node meets a pod's `nodeSelector` and its required node affinity.
pub fn node_matches(spec: &PodSpec, labels: &BTreeMap<String, String>, node: &str) -> bool {
    spec.node_selector.iter().all(|(key, value)| labels.get(key) == Some(value))
        && required_node_affinity(spec).is_none_or(|selector| node_selector_matches(selector, labels, node))
}

#[cfg(test)]
#[path = "scheduling_tests.rs"]
mod tests;
