//! The problem rules for what the nodes' probes find in the pod network. [`NetworkDiagnosis`] decides who is to blame.

use minipod_diagnosis::network::{NetworkDiagnosis, NetworkFault, failure_of};
use minipod_proto::{
    Kind, Resource,
    v1::{Node, Time},
};

use crate::{
    Problem, ProblemId, ProblemKind, ProblemObject,
    evaluation::Evaluation,
    problem::{MAX_REMEDY_CHARS, minictl},
};

/// A path whose probes fail at both ends is a problem after this time. Both agents are running then, so there is no
/// need to wait until one of the nodes turns out to be lost.
const CONFIRMED_PATH_LASTS_S: i64 = 30;

/// Reports each node on which something blocks the traffic of pods. `diagnosis` omits the `unsettled` nodes, which are
/// not ready or have only just become so. Only their own evidence counts.
pub(crate) fn report_blocked_nodes(diagnosis: &NetworkDiagnosis, unsettled: &[&Node], evaluation: &mut Evaluation) {
    let mut faults = diagnosis.blocked_nodes();
    for &node in unsettled.iter().filter(|node| failure_of(node).is_some()) {
        if node.is_ready() {
            faults.extend(NetworkDiagnosis::new([node]).blocked_nodes());
        } else {
            let object = ProblemObject::of(Kind::Node, node.meta());
            evaluation.hide(ProblemId { object, kind: ProblemKind::PodTrafficBlocked });
        }
    }

    for fault in faults {
        let object = ProblemObject::of(Kind::Node, fault.nodes[0].meta());
        let command = object.command("why");
        let mut problem = Problem::new(ProblemKind::PodTrafficBlocked, object, &fault.cause(), command);
        problem.remedy = remedy(&fault);
        if !evaluation.may_recover(&problem.id) {
            evaluation.report(fault.since, problem);
        }
    }
}

/// The problem of the whole pod network.
pub(crate) fn network_problem(cause: &str, nodes: &[&Node]) -> Problem {
    let object = ProblemObject::of_cluster("Network", "");
    let mut problem = Problem::new(ProblemKind::PodNetworkBroken, object, cause, minictl(&["network", "status"], ""));
    problem.count = nodes.len() as u32;
    problem.relate(nodes.iter().map(|node| ProblemObject::of(Kind::Node, node.meta())));
    problem
}

/// Reports broken paths. `since` is the start of the nodes' `NetworkUnavailable` conditions, if they have any.
pub(crate) fn report_paths(paths: &NetworkFault, since: Option<Time>, problem: Problem, evaluation: &mut Evaluation) {
    let problem = Problem { remedy: remedy(paths), ..problem };
    let since = since.or(paths.since);
    if paths.since.is_some_and(|confirmed| evaluation.has_passed(confirmed.unix_ms(), CONFIRMED_PATH_LASTS_S)) {
        evaluation.list(since, problem);
    } else {
        evaluation.report(since, problem);
    }
}

/// A command must not be truncated.
fn remedy(fault: &NetworkFault) -> String {
    if fault.remedy.len() < MAX_REMEDY_CHARS {
        fault.remedy.replace(char::is_control, " ")
    } else {
        "run the commands that minictl network status shows".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_complete_or_absent() {
        for (length, is_shown) in [(MAX_REMEDY_CHARS - 1, true), (MAX_REMEDY_CHARS, false)] {
            let commands = "x".repeat(length);
            let fault = NetworkFault {
                nodes: Vec::new(),
                effect: String::new(),
                suspects: String::new(),
                remedy: commands.clone(),
                since: None,
            };
            let shown = Problem { remedy: remedy(&fault), ..network_problem("", &[]) }.to_message().remedy;
            assert_eq!((shown == commands, shown.contains('x')), (is_shown, is_shown), "{shown}");
        }
    }
}
