//! The problem rule for a port whose clients a node's firewall refuses. The node reports such ports, and this rule finds
//! what is published there.

use std::collections::BTreeMap;

use minipod_api_types::{ClusterView, Service, ServiceType};
use minipod_proto::{
    Kind, Resource,
    publishing::NODES_ANNOTATION,
    v1::{BlockedPort, Node},
};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation, nodes::is_lost, problem::MAX_REMEDY_CHARS};

pub(crate) fn find(evaluation: &mut Evaluation) {
    let nodes = evaluation.view.list(Kind::Node, "");
    let mut by_owner: BTreeMap<ProblemObject, Vec<(&Node, &BlockedPort)>> = BTreeMap::new();
    for node in nodes.iter().filter_map(|object| object.as_node()) {
        for port in node.status().warnings.iter().flat_map(|warnings| &warnings.blocked_ports) {
            if !is_lost(evaluation.view, node.name())
                && let Some(owner) = owner_of(port, node, evaluation.view)
            {
                by_owner.entry(owner).or_default().push((node, port));
            }
        }
    }

    for (owner, blocked) in by_owner {
        let (node, port) = blocked[0];
        let mut problem = describe(owner, node, port, blocked.len() - 1);
        problem.count = u32::try_from(blocked.len()).unwrap_or(u32::MAX);
        evaluation.report(port.since, problem);
    }
}

/// The Service that has the port, or the node for a `hostPort` and the gateway. `None` if nothing needs the port.
fn owner_of(port: &BlockedPort, node: &Node, view: &dyn ClusterView) -> Option<ProblemObject> {
    let services = view.services_with_port(port.port.try_into().ok()?);
    let users = services.iter().filter(|object| object.content().is_some_and(|service| needs(service, port)));
    // Services with different addresses can have the same port.
    let service = users.min_by_key(|object| !object.content().is_some_and(|service| has_address(service, port)));
    if !port.is_host_port
        && let Some(service) = service
    {
        return Some(ProblemObject::of(Kind::Service, service.meta()));
    }

    let mut gateway_ports = node.status().gateway.iter().flat_map(|gateway| &gateway.ports);
    let is_of_gateway = port.protocol == "TCP" && gateway_ports.any(|number| *number == port.port);
    (port.is_host_port || is_of_gateway).then(|| ProblemObject::of(Kind::Node, node.meta()))
}

/// Whether a Service's clients call this port. Those of the built-in load balancer do not call its node ports.
fn needs(service: &Service, blocked: &BlockedPort) -> bool {
    let spec = &service.spec;
    let uses_node_ports = spec.r#type == ServiceType::NodePort || spec.load_balancer_class.is_some();
    let has_address = has_address(service, blocked);
    // The status lists only one address of each node.
    let is_on_nodes = spec.r#type == ServiceType::LoadBalancer && !service.status.load_balancer.ingress.is_empty();

    let number = i64::from(blocked.port);
    spec.ports.iter().filter(|port| port.protocol.as_str() == blocked.protocol).any(|port| {
        (port.port == number && (has_address || is_on_nodes)) || (port.node_port == number && uses_node_ports)
    })
}

fn has_address(service: &Service, blocked: &BlockedPort) -> bool {
    let assigned = service.status.load_balancer.ingress.iter().map(|entry| &entry.ip);
    assigned.chain(&service.spec.external_ips).any(|address| *address == blocked.address)
}

fn describe(owner: ProblemObject, node: &Node, port: &BlockedPort, others: usize) -> Problem {
    let firewall = if port.firewall.is_empty() { "a firewall" } else { &port.firewall };
    let more = if others == 0 { String::new() } else { format!(", and {others} more") };
    let cause = format!(
        "{firewall} on node {} has refused the latest clients of port {}/{} at {}{more}",
        node.name(),
        port.port,
        port.protocol.to_ascii_lowercase(),
        port.address
    );

    // Port scanners are clients too, so opening the port is not always right.
    let is_fix_usable = !port.fix.is_empty() && port.fix.len() < MAX_REMEDY_CHARS / 2;
    let fix = if is_fix_usable { port.fix.replace(char::is_control, " ") } else { "allow the port".to_owned() };
    let remedy = format!(
        "if they should get in, {fix} on that node; otherwise stop publishing it there, as with {NODES_ANNOTATION}"
    );

    let command = owner.command("why");
    Problem { remedy, ..Problem::new(ProblemKind::PortBlocked, owner, &cause, command) }
}
