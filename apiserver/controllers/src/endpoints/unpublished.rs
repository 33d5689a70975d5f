//! The condition of a Service that asks for ports on the nodes, while no node [publishes](minipod_proto::publishing)
//! it.

use minipod_proto::{
    publishing::{self, ADDRESS_ANNOTATION, ALL_NODES, NODES_ANNOTATION, POLICY_LABEL, POLICY_REQUESTED, Publication},
    v1::{Node, ObjectMeta},
};

use crate::{
    Conditions, ControllerPlan,
    exposure::{ExposedAt, Exposure},
};

/// The type of the condition, and the reason of the event.
const NOT_PUBLISHED: &str = "NotPublished";

/// Sets or removes the condition. Plans an event when its message changes.
pub(super) fn set_condition(
    conditions: &mut Conditions,
    service: &ObjectMeta,
    exposure: &Exposure,
    nodes: &[&Node],
    plan: &mut ControllerPlan,
) {
    let has_restricted_node_ports = exposure.is_restricted() && !exposure.node_ports.is_empty();
    let wants_nodes = exposure.places.contains(&ExposedAt::Nodes) || has_restricted_node_ports;
    if !wants_nodes || nodes.is_empty() || nodes.iter().any(|node| exposure.is_on(node)) {
        conditions.remove(NOT_PUBLISHED);
        return;
    }

    let (reason, cause) = explain(service, nodes);
    let message = format!("no node publishes the Service: {cause}");
    if conditions.message(NOT_PUBLISHED) != message {
        plan.warning = Some((NOT_PUBLISHED, message.clone()));
    }
    conditions.set(NOT_PUBLISHED, "True", reason, &message);
}

/// The condition's reason, and the cause in words.
fn explain(service: &ObjectMeta, nodes: &[&Node]) -> (&'static str, String) {
    let Ok(publication) = Publication::of(service) else {
        return ("InvalidAnnotation", format!("its annotation {NODES_ANNOTATION} or {ADDRESS_ANNOTATION} is invalid"));
    };
    if nodes.iter().any(|node| publication.is_on(node)) {
        return ("AgentTooOld", "the agents of its nodes are too old to restrict it; upgrade them".to_owned());
    }

    let is_selected = nodes.iter().any(|node| publication.selects(&publishing::labels(node)));
    match (&publication.nodes, publication.address) {
        (Some(selector), _) if !is_selected => {
            ("NoNodeSelected", format!("no node matches {selector} ({NODES_ANNOTATION})"))
        }
        (selector, Some(address)) => {
            let which = if selector.is_some() { "selected node" } else { "node" };
            ("AddressNotOnNode", format!("no {which} has the address {address} ({ADDRESS_ANNOTATION})"))
        }
        _ => (
            "NotRequested",
            format!(
                "all nodes have the label {POLICY_LABEL}={POLICY_REQUESTED}; choose its nodes with the annotation \
                 {NODES_ANNOTATION}, such as '{ALL_NODES}' for all"
            ),
        ),
    }
}
