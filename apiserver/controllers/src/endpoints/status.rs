//! Writes a Service's status: the addresses of a LoadBalancer, any port conflicts, and whether no node publishes it.
//!
//! The controller itself detects two Services that expose the same port in the same way. Nodes report all other
//! conflicts in their `status.refusedPorts`.

use std::net::Ipv4Addr;

use minipod_api_types::{IpMode, LoadBalancerIngress};
use minipod_proto::{
    Kind, Resource, refused_ports,
    v1::{Node, RefusedPort, Time},
};
use serde_json::{Value as Json, json};

use super::{StoredService, unpublished};
use crate::{
    Conditions, ControllerPlan, MetadataChange, PlanContext, PlannedWrite, SharedObject,
    exposure::{self, ExposedAt, Exposure, Port},
    owner::{hash_for_name, is_same_but_for_zeros},
};

/// Maximum number of nodes in the status of a LoadBalancer.
const LISTED_NODES: usize = 100;
/// The annotation with a hash of the addresses that this controller has listed. It lets the controller distinguish its
/// own list from another controller's, even after the nodes are gone.
const LISTED: &str = "minipod.dev/listed-nodes";
/// The type of the condition, and the reason of the event.
const CONFLICT: &str = "PortConflict";
/// Maximum number of conflicts that the condition lists.
const NAMED: usize = 3;
/// How long nodes have to report a port conflict before a LoadBalancer first lists them.
const CONFLICT_REPORT_WAIT_MS: i64 = 1_000;

/// The address at which a node serves LoadBalancers; `None` if the node is not ready or has no IPv4 address. Services
/// do not answer over IPv6.
pub(super) fn public_address(node: &Node) -> Option<Ipv4Addr> {
    if !node.is_ready() {
        return None;
    }
    ["ExternalIP", "InternalIP"].into_iter().find_map(|kind| node.address(kind)?.parse().ok())
}

/// The addresses at which a Service is reachable, and its port conflicts.
#[derive(Default)]
struct Outcome {
    /// The addresses for the status of a LoadBalancer.
    addresses: Vec<Ipv4Addr>,
    /// A message for each port that the Service cannot use on any node.
    lost: Vec<String>,
    /// A message for each port that it cannot use on some nodes.
    gaps: Vec<String>,
}

pub(super) fn write(service: &StoredService, context: &PlanContext, plan: &mut ControllerPlan) {
    let mut exposure = Exposure::in_cluster(&service.object, service.spec(), context.view);
    let is_on = exposure::is_balancer_on(context.view);
    let is_classless_balancer = exposure.places.contains(&ExposedAt::Nodes);
    exposure.places.retain(|place| is_on || *place != ExposedAt::Nodes);
    if !exposure.places.is_empty() {
        exposure = exposure.with_pool(&exposure::pool(context.view));
    }
    let virtual_ip = exposure.virtual_ip;
    let is_exposed = !exposure.places.is_empty() || virtual_ip.is_some() || !exposure.node_ports.is_empty();
    let held: Vec<SharedObject> = if is_exposed { context.view.list(Kind::Node, "") } else { Vec::new() };
    let nodes: Vec<&Node> = held.iter().filter_map(|node| node.as_node()).collect();
    let mut outcome = evaluate_ports(&exposure, &exposure::competing_services(context.view, &exposure), &nodes);
    let unpublished = unpublished::cause(service, &exposure, &nodes, context.view);
    if unpublished.is_some() {
        outcome.addresses.clear();
    }
    match virtual_ip {
        Some(address) if is_outside(&address.to_string(), &nodes) => {
            outcome.lost.push(format!("an address: {address} of the pool lies in no network of the nodes"));
        }
        address => outcome.addresses.extend(address),
    }
    outcome.lost.append(&mut exposure.denied);

    let mut status = Json::Object(service.status_json().as_object().cloned().unwrap_or_default());
    let mut listed = service.meta().annotations.get(LISTED).cloned();
    let stored = &service.status().load_balancer.ingress;
    let may_list = match is_classless_balancer {
        true => stored.is_empty() || listed == Some(hash(stored)),
        // The Service is either not a LoadBalancer (no class), or belongs to another controller (it has a class).
        false => service.spec().load_balancer_class.is_none(),
    };
    if may_list {
        let entry =
            |ip: Ipv4Addr| LoadBalancerIngress { ip: ip.to_string(), ip_mode: IpMode::VIP, ..Default::default() };
        let mut ingress: Vec<_> = outcome.addresses.iter().copied().map(entry).collect();
        if stored.is_empty()
            && !ingress.is_empty()
            && let Some(end) = conflict_report_deadline(&exposure, context)
        {
            ingress.clear();
            plan.wake_at(end);
        }

        listed = (!ingress.is_empty()).then(|| hash(&ingress));
        status["loadBalancer"] = json!({"ingress": ingress});
    }

    let mut conditions = Conditions::of(service.status_json(), context.now, None);
    unpublished::set_condition(&mut conditions, unpublished, plan);
    set_conflict_condition(&mut conditions, &outcome, plan);
    status["conditions"] = conditions.into_json();
    if !is_same_but_for_zeros(service.status_json(), &status)
        || listed.as_ref() != service.meta().annotations.get(LISTED)
    {
        let mut object = service.edited_copy(|json| json["status"] = status);
        if let Some(meta) = object.meta_mut() {
            MetadataChange::Annotate(LISTED, listed).apply(meta);
        }
        plan.writes.push(PlannedWrite::Status(object));
    }
}

/// The virtual IPs that are in none of the node's networks.
pub(super) fn outside(node: &Node) -> Option<&[String]> {
    node.status().moving_addresses.as_ref().map(|state| state.outside.as_slice())
}

/// Whether the nodes have reported that none of them can own a virtual IP.
fn is_outside(address: &str, nodes: &[&Node]) -> bool {
    let mut reports = nodes.iter().filter_map(|node| outside(node)).peekable();
    reports.peek().is_some() && reports.all(|outside| outside.iter().any(|it| it == address))
}

fn hash(ingress: &[LoadBalancerIngress]) -> String {
    let names: Vec<&str> = ingress.iter().flat_map(|it| [it.ip.as_str(), it.hostname.as_str()]).collect();
    hash_for_name(&names.join(","), 10)
}

/// The time until which nodes may still report a conflict for a LoadBalancer's newest port; `None` if that time has
/// passed.
fn conflict_report_deadline(exposure: &Exposure, context: &PlanContext) -> Option<Time> {
    let asked_ms =
        exposure.ports.iter().map(|port| exposure.since_ms(port)).max()?.max(exposure.since_ms(&ExposedAt::Nodes));
    // The clock of another API server may be ahead.
    let is_recent = asked_ms.abs_diff(context.now.unix_ms()) < CONFLICT_REPORT_WAIT_MS.unsigned_abs();
    is_recent.then(|| Time::from_unix_ms(asked_ms + CONFLICT_REPORT_WAIT_MS))
}

/// The rival that has asked for this port first, if it was earlier than `exposure`.
fn first_rival<'a>(
    exposure: &Exposure,
    rivals: impl Iterator<Item = &'a Exposure>,
    place: ExposedAt,
    port: &Port,
) -> Option<&'a Exposure> {
    let earlier = rivals.filter(|rival| rival.precedes(exposure, place, port));
    earlier.reduce(|a, b| if b.precedes(a, place, port) { b } else { a })
}

/// A message for each port of a LoadBalancer that an earlier one has on this node. The node itself reports a conflict
/// between a LoadBalancer at one address and another at all addresses.
fn conflicts_on(node: &Node, exposure: &Exposure, rivals: &[Exposure]) -> Vec<String> {
    let is_here = |rival: &&Exposure| rival.published_address() == exposure.published_address() && rival.is_on(node);
    let mut conflicts = Vec::new();
    for port in &exposure.ports {
        if let Some(first) = first_rival(exposure, rivals.iter().filter(is_here), ExposedAt::Nodes, port) {
            conflicts.push(format!("{port} at node {}: service {} has asked for it first", node.name(), first.key));
        }
    }
    conflicts
}

fn evaluate_ports(exposure: &Exposure, rivals: &[Exposure], nodes: &[&Node]) -> Outcome {
    let mut outcome = Outcome::default();
    let mut is_balancer = exposure.places.contains(&ExposedAt::Nodes);
    for &place in &exposure.places {
        let is_everywhere = |rival: &&Exposure| place != ExposedAt::Nodes || rival.publication == exposure.publication;
        for port in &exposure.ports {
            let Some(first) = first_rival(exposure, rivals.iter().filter(is_everywhere), place, port) else { continue };
            let at = if place == ExposedAt::Nodes { "the nodes".to_owned() } else { place.to_string() };
            outcome.lost.push(format!("{port} at {at}: service {} has asked for it first", first.key));
            is_balancer &= place != ExposedAt::Nodes;
        }
    }

    let mut of_balancer = Vec::new();
    for node in nodes.iter().filter(|node| node.is_ready()) {
        let Some(address) = exposure.published_address().or_else(|| public_address(node)) else { continue };
        let is_published = is_balancer && exposure.is_on(node);
        let conflicts = if is_published { conflicts_on(node, exposure, rivals) } else { Vec::new() };
        let mut answers = is_published && conflicts.is_empty();
        of_balancer.extend(conflicts);

        for refused in node.status().refused_ports.iter().filter(|it| it.service == exposure.key) {
            let RefusedPort { port, cause, .. } = refused;
            let is_at_node = refused.address.is_empty() || refused.address.parse() == Ok(address);
            let on_node = || format!("{port} at node {}: {cause}", node.name());
            match refused.request.as_str() {
                refused_ports::EXTERNAL_IP => {
                    let text = format!("{port} at {}: {cause}", refused.address);
                    if !outcome.lost.contains(&text) {
                        outcome.lost.push(text);
                    }
                }
                refused_ports::LOAD_BALANCER if is_at_node && is_published => {
                    answers = false;
                    of_balancer.push(on_node());
                }
                refused_ports::NODE_PORT if is_at_node => outcome.gaps.push(on_node()),
                _ => {}
            }
        }

        if answers && outcome.addresses.len() < LISTED_NODES && !outcome.addresses.contains(&address) {
            outcome.addresses.push(address);
        }
    }

    if outcome.addresses.is_empty() {
        outcome.lost.extend(of_balancer);
    } else {
        outcome.gaps.extend(of_balancer);
    }
    outcome
}

/// Plans an event when the conflicts have changed.
fn set_conflict_condition(conditions: &mut Conditions, outcome: &Outcome, plan: &mut ControllerPlan) {
    let all: Vec<&str> = outcome.lost.iter().chain(&outcome.gaps).map(String::as_str).collect();
    if all.is_empty() {
        conditions.remove(CONFLICT);
        return;
    }

    let mut message = format!("the Service does not get {}", all[..all.len().min(NAMED)].join("; "));
    if all.len() > NAMED {
        message += "; and more";
    }

    let reason = if outcome.lost.is_empty() { "PortTakenOnSomeNodes" } else { "PortTaken" };
    if conditions.message(CONFLICT) != message {
        plan.warning = Some((CONFLICT, message.clone()));
    }

    conditions.set(CONFLICT, "True", reason, &message);
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
