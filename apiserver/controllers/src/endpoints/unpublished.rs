//! The condition of a Service that asks for ports on the nodes, while no node [publishes](minipod_proto::publishing)
//! it.

use std::collections::BTreeSet;

use minipod_api_types::{EndpointSlice, TrafficPolicy};
use minipod_apiserver_network_rules::services;
use minipod_decisions::restrictions::mistakes_in;
use minipod_proto::{
    Resource,
    publishing::{
        self, ADDRESS_ANNOTATION, ALL_NODES, NODES_ANNOTATION, NOT_PUBLISHED, POLICY_LABEL, POLICY_REQUESTED,
        Publication,
    },
    v1::{Node, ObjectMeta},
};

use super::StoredService;
use crate::{
    ClusterView, Conditions, ControllerPlan, SharedObject,
    exposure::{ExposedAt, Exposure},
};

/// Sets or removes the condition. Plans an event, whose reason is the condition's type, when its message changes.
pub(super) fn set_condition(
    conditions: &mut Conditions,
    cause: Option<(&'static str, String)>,
    plan: &mut ControllerPlan,
) {
    let Some((reason, cause)) = cause else { return conditions.remove(NOT_PUBLISHED) };
    let message = format!("no node publishes the Service: {cause}");
    if conditions.message(NOT_PUBLISHED) != message {
        plan.warning = Some((NOT_PUBLISHED, message.clone()));
    }
    conditions.set(NOT_PUBLISHED, "True", reason, &message);
}

/// The condition's reason, and the cause in words. `None` if the Service is published, or does not ask for it.
pub(super) fn cause(
    service: &StoredService,
    exposure: &Exposure,
    nodes: &[&Node],
    view: &dyn ClusterView,
) -> Option<(&'static str, String)> {
    let has_restricted_node_ports = exposure.is_restricted() && !exposure.node_ports.is_empty();
    if nodes.is_empty() || !(exposure.places.contains(&ExposedAt::Nodes) || has_restricted_node_ports) {
        return None;
    }

    let publishing: BTreeSet<&str> = nodes.iter().filter(|node| exposure.is_on(node)).map(|node| node.name()).collect();
    if publishing.is_empty() {
        return Some(explain(service.meta(), exposure, nodes));
    }

    // Nodes ignore the policy at 127.0.0.1, where the client's address is lost anyway.
    let is_loopback = exposure.published_address().is_some_and(|address| address.is_loopback());
    let is_local = service.spec().external_traffic_policy == TrafficPolicy::Local && !is_loopback;
    if is_local && publishing.len() < nodes.len() && has_endpoints_only_outside(&exposure.key, &publishing, view) {
        let cause = "its externalTrafficPolicy is Local, and its ready pods run only on nodes that do not publish it; \
                     run a pod on a node that does, or use the policy Cluster";
        return Some(("NoLocalEndpoints", cause.to_owned()));
    }
    None
}

/// Whether the Service has ready endpoints, and none on these nodes.
fn has_endpoints_only_outside(key: &str, nodes: &BTreeSet<&str>, view: &dyn ClusterView) -> bool {
    let slices = services::slices_of(key, view);
    let endpoints = slices.iter().filter_map(SharedObject::content::<EndpointSlice>).flat_map(|slice| &slice.endpoints);
    let mut ready = endpoints.filter(|endpoint| endpoint.is_ready()).peekable();
    ready.peek().is_some() && ready.all(|endpoint| !nodes.contains(endpoint.node_name()))
}

/// Why none of these nodes opens the Service's ports.
fn explain(service: &ObjectMeta, exposure: &Exposure, nodes: &[&Node]) -> (&'static str, String) {
    let Some(publication) = &exposure.publication else {
        let cause = match mistakes_in(service).pop() {
            Some(mistake) => mistake,
            None if Publication::of(service).is_ok() => "its loadBalancerIP is no IPv4 address of a node".to_owned(),
            None => format!("its annotation {NODES_ANNOTATION} or {ADDRESS_ANNOTATION} is invalid"),
        };
        return ("InvalidAnnotation", cause);
    };

    let is_selected = nodes.iter().any(|node| publication.selects(&publishing::labels(node)));
    match (&publication.nodes, publication.address) {
        (Some(selector), _) if !is_selected => {
            ("NoNodeSelected", format!("no node matches {selector} ({NODES_ANNOTATION})"))
        }
        (selector, Some(address)) => {
            let which = if selector.is_some() { "selected node" } else { "node" };
            let is_annotated = service.annotations.contains_key(ADDRESS_ANNOTATION);
            let source = if is_annotated { ADDRESS_ANNOTATION } else { "loadBalancerIP" };
            ("AddressNotOnNode", format!("no {which} has the address {address} ({source})"))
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
