//! The problem rule for a node's own daemons: its DNS server, its gateway, and the daemon for virtual IPs. The agent
//! reports only the failures that it could not repair.

use minipod_proto::{
    Kind, Resource,
    v1::{
        DaemonFailure, Node,
        daemon_failure::{Daemon, Reason},
    },
};

use crate::{Problem, ProblemKind, ProblemObject, Severity, evaluation::Evaluation};

pub(crate) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    let has_working_gateway = nodes.iter().any(|node| has_working_gateway(node));
    for node in nodes {
        let Some(problem) = problem_of(node, has_working_gateway) else { continue };
        if !node.is_ready() {
            evaluation.hide(problem.id);
        } else if !evaluation.may_recover(&problem.id) {
            let since = failures_of(node).iter().filter_map(|failure| failure.since).min_by_key(|time| time.unix_ms());
            evaluation.report(since, problem);
        }
    }
}

fn failures_of(node: &Node) -> &[DaemonFailure] {
    node.status().warnings.as_ref().map(|warnings| warnings.daemons.as_slice()).unwrap_or_default()
}

fn has_working_gateway(node: &Node) -> bool {
    node.is_ready()
        && node.status().gateway.as_ref().is_some_and(|gateway| !gateway.ports.is_empty())
        && failures_of(node).iter().all(|failure| failure.daemon() != Daemon::Gateway)
}

fn is_port_conflict(failure: &DaemonFailure) -> bool {
    matches!(failure.reason(), Reason::PortInUse | Reason::HostPortConflict)
}

fn problem_of(node: &Node, has_working_gateway: bool) -> Option<Problem> {
    let failures = failures_of(node);
    let worst = failures.iter().min_by_key(|failure| is_port_conflict(failure))?;
    let causes: Vec<String> = failures.iter().map(cause).collect();
    let object = ProblemObject::of(Kind::Node, node.meta());
    let command = object.command("describe");
    let (reason, remedy) = reason_and_remedy(worst.reason());

    let mut problem = Problem::new(ProblemKind::NodeServiceDown, object, &causes.join("; "), command);
    problem.reason = reason.to_owned();
    problem.remedy = remedy.to_owned();
    // Ingresses do not list a node with a port conflict, so visitors use the other nodes.
    if is_port_conflict(worst) && has_working_gateway {
        problem.severity = Severity::Warning;
    }
    Some(problem)
}

fn cause(failure: &DaemonFailure) -> String {
    let daemon = match failure.daemon() {
        Daemon::Dns => "the node's DNS server",
        Daemon::Gateway => "the node's gateway",
        Daemon::VirtualIp => "the node's virtual IP daemon",
        Daemon::Unspecified => "a daemon of the node",
    };
    let ports = Vec::from_iter(failure.ports.iter().map(|port| format!("port {port}"))).join(" and ");

    match failure.reason() {
        Reason::Unresponsive => format!("{daemon} does not respond"),
        Reason::StartFailed => format!("{daemon} is not running: {}", failure.error),
        Reason::PortInUse => format!("another process listens on {ports}, so visitors do not reach {daemon} there"),
        Reason::HostPortConflict => format!("a pod has {ports} as hostPort, so visitors do not reach {daemon} there"),
        Reason::Unspecified => format!("{daemon} does not work"),
    }
}

fn reason_and_remedy(reason: Reason) -> (&'static str, &'static str) {
    const READ_LOG: &str = "read the agent's log on the node: journalctl -u minipod-nodeagent";

    match reason {
        Reason::Unresponsive => ("Unresponsive", "check the node's load, memory, disks and firewall, or reboot it"),
        Reason::StartFailed => ("StartFailed", READ_LOG),
        Reason::PortInUse => (
            "PortInUse",
            "stop that process (ss -ltnp on the node shows it), or exclude the node with the gateway setting \
             node-label",
        ),
        Reason::HostPortConflict => {
            ("HostPortConflict", "remove the pod's hostPort, or exclude the node with the gateway setting node-label")
        }
        Reason::Unspecified => (ProblemKind::NodeServiceDown.name(), READ_LOG),
    }
}
