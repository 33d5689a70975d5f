//! The `address` and `listener` steps of `minictl why`: which nodes run a gateway (the built-in ingress proxy), and on
//! which ports. `notes` are the diagnostics for the object being explained.

use std::{collections::BTreeMap, net::Ipv4Addr};

use minipod_api_types::SharedObject;
use minipod_decisions::exposure;
use minipod_proto::{
    Kind, Resource,
    publishing::NODES_ANNOTATION,
    v1::{Node, NodeGateway},
};
use minipod_routing::{HTTP_PORT, publishing::is_within, route::Route};

use super::inputs::{ExplanationInputs, StepResult, Steps, listed};
use crate::note::{Note, Stage};

/// The maximum number of distinct node problems that a step lists.
const MAX_PROBLEMS: usize = 5;

/// Adds both steps. Returns the addresses from which the running gateways connect to pods.
pub(super) fn check(facts: &ExplanationInputs, ports: &[u16], notes: &[&Note], steps: &mut Steps) -> Vec<Ipv4Addr> {
    if facts.table.rows.is_empty() {
        steps.warning("address", "no node runs a gateway, because the cluster has no route");
        return Vec::new();
    }

    let chosen = chosen(facts);
    let mut running = Vec::new();
    let mut troubled: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut problems: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in chosen.iter().filter_map(|node| node.as_node()) {
        match gateway_of(node) {
            Ok(gateway) => {
                running.push(format!("{} ({})", node.name(), node.address("InternalIP").unwrap_or("no address")));
                // If a gateway lacks a port, the `listener` step reports its problem instead.
                if !gateway.problem.is_empty() && ports.iter().all(|port| gateway.ports.contains(&(*port).into())) {
                    troubled.entry(&gateway.problem).or_default().push(node.name());
                }
            }
            Err(problem) => problems.entry(problem).or_default().push(node.name()),
        }
    }

    if !running.is_empty() {
        steps.passes("address", format!("a gateway runs on {}", listed(&running)));
    } else if !chosen.is_empty() {
        steps.wrong("address", "no node runs a gateway");
    } else if facts.table.nodes.is_some() {
        steps.wrong("address", "no node has the label of the setting node-label: minictl gateway settings");
    } else {
        steps.wrong("address", "the cluster has no node");
    }

    for (problem, nodes) in problems.into_iter().take(MAX_PROBLEMS) {
        steps.warning("address", format!("no gateway on {}: {problem}", listed(nodes)));
    }
    for (problem, nodes) in troubled.into_iter().take(MAX_PROBLEMS) {
        steps.warning("address", format!("the gateway on {} has a problem: {problem}", listed(nodes)));
    }

    if !running.is_empty() {
        check_virtual_ip(facts, &chosen, steps);
        for port in ports {
            check_port(facts, *port, notes, steps);
        }
    }

    steps.notes(notes, Stage::Listener, StepResult::Warning);
    callers(facts)
}

/// Adds a step if some gateways do not offer a route to clients outside the cluster, or its host to the internet.
pub(super) fn check_publishing(facts: &ExplanationInputs, route: &Route, host: &str, steps: &mut Steps) {
    let Some(rows) = &facts.table.publishing else { return };
    if rows.values().any(|row| row.is_closed) {
        steps.wrong("address", "outside clients get 404, because the datastore was restored: minictl store reopen");
        return;
    }
    if route.guards.addresses.is_some() {
        return;
    }

    let gateways = Vec::from_iter(rows.iter().filter(|(node, _)| facts.table.is_for(node)));
    let closed = Vec::from_iter(gateways.iter().filter(|(_, row)| !row.publishes(&route.source)).map(|it| it.0));

    let text = format!(
        "outside clients get 404 on {}. The annotation {NODES_ANNOTATION} chooses the nodes: write a node selector, or \
         * for all",
        listed(&closed)
    );
    match closed.len() {
        0 => {}
        count if count == gateways.len() => steps.wrong("address", text),
        _ => steps.passes("address", text),
    }

    if !is_within(host, "localhost") && gateways.iter().any(|(_, row)| row.keeps_private(&route.source, host)) {
        let text =
            format!("{host} is a private name: clients from the internet get 404 without {NODES_ANNOTATION}='*'");
        steps.passes("address", text);
    }
}

/// Adds a step if the gateway has a virtual IP.
fn check_virtual_ip(facts: &ExplanationInputs, nodes: &[SharedObject], steps: &mut Steps) {
    let Some(address) = exposure::pool(facts.view).gateway.map(|address| address.to_string()) else { return };
    let holds_it =
        |node: &&Node| node.status().moving_addresses.as_ref().is_some_and(|moving| moving.held.contains(&address));
    let ready = nodes.iter().filter_map(|node| node.as_node()).filter(|node| node.is_ready());
    match ready.filter(holds_it).map(|node| node.name()).collect::<Vec<_>>()[..] {
        [] => steps.wrong("address", format!("no node holds the gateway's address {address}: minictl address list")),
        [holder] => steps.passes("address", format!("{holder} holds the gateway's address {address}")),
        _ => steps.warning("address", format!("several nodes hold the address {address}: minictl address list")),
    }
}

/// Adds the step `listener` for one port.
pub(super) fn check_port(facts: &ExplanationInputs, port: u16, notes: &[&Note], steps: &mut Steps) {
    let is_given = if port == HTTP_PORT { facts.table.has_http } else { facts.table.has_https };
    if !is_given {
        steps.wrong("listener", format!("the gateways do not listen at port {port}, because an older Service has it"));
        steps.notes(notes, Stage::Listener, StepResult::Warning);
        return;
    }

    let chosen = chosen(facts);
    let mut listening = 0;
    let mut problems: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in chosen.iter().filter_map(|node| node.as_node()) {
        match gateway_of(node) {
            Ok(gateway) if gateway.ports.contains(&port.into()) => listening += 1,
            Ok(gateway) if gateway.problem.is_empty() => problems.entry("not yet").or_default().push(node.name()),
            Ok(gateway) => problems.entry(&gateway.problem).or_default().push(node.name()),
            Err(_) => {}
        }
    }

    if listening > 0 {
        let subject = if listening == 1 { "1 gateway listens".into() } else { format!("{listening} gateways listen") };
        steps.passes("listener", format!("{subject} at port {port}"));
    }

    check_firewalls(&chosen, port, steps);

    let verdict = if listening > 0 { StepResult::Warning } else { StepResult::Fails };
    for (problem, nodes) in problems.into_iter().take(MAX_PROBLEMS) {
        steps.add("listener", verdict, format!("no gateway listens at port {port} of {}: {problem}", listed(nodes)));
    }
}

/// Adds a step for each node whose firewall has refused the latest clients of a port.
fn check_firewalls(nodes: &[SharedObject], port: u16, steps: &mut Steps) {
    let mut texts = Vec::new();
    for node in nodes.iter().filter_map(|node| node.as_node()) {
        let mut all = node.status().warnings.iter().flat_map(|warnings| &warnings.blocked_ports);
        if let Some(blocked) = all.find(|blocked| blocked.protocol == "TCP" && blocked.port == i32::from(port)) {
            let fix = if blocked.fix.is_empty() { "allow it" } else { &blocked.fix };
            texts.push(format!("the firewall of {} refuses clients at port {port}: {fix} there", node.name()));
        }
    }

    let verdict = if texts.len() == nodes.len() { StepResult::Fails } else { StepResult::Warning };
    for text in texts.into_iter().take(MAX_PROBLEMS) {
        steps.add("listener", verdict, text);
    }
}

/// The addresses from which the running gateways connect to pods.
pub(super) fn callers(facts: &ExplanationInputs) -> Vec<Ipv4Addr> {
    chosen(facts).iter().filter_map(|node| gateway_of(node.as_node()?).ok()?.address.parse().ok()).collect()
}

/// The nodes that should run a gateway.
fn chosen(facts: &ExplanationInputs) -> Vec<SharedObject> {
    let mut nodes = facts.view.list(Kind::Node, "");
    nodes.retain(|node| facts.table.is_for(&node.meta().name));
    nodes
}

/// The node's running gateway, or why there is none.
fn gateway_of(node: &Node) -> Result<&NodeGateway, &str> {
    if !node.is_ready() {
        return Err("the node is not ready");
    }
    match node.status().gateway.as_deref() {
        Some(gateway) if !gateway.address.is_empty() => Ok(gateway),
        Some(gateway) if !gateway.problem.is_empty() => Err(&gateway.problem),
        _ if node.has_agent() => Err("it has not started yet"),
        _ => Err("the node has no agent"),
    }
}
