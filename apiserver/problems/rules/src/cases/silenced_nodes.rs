//! Reports the workloads that are down because of a node whose problem is silenced. A node's problem normally stands
//! for them, but this one sends no alert.

use std::collections::BTreeSet;

use minipod_decisions::route_fault::FaultEvidence;

use super::Case;
use crate::{
    ProblemKind, evaluation::Evaluation, findings::Finding, nodes::SuspectNodes, problem::one_line, routes::object_of,
};

/// The finding that a workload is down, if another problem hides it. Pods that are starting or crashing on a working
/// node are judged by themselves.
pub(super) fn hidden_outage(case: &Case) -> Option<Finding> {
    let has_live_pod = case.symptoms.iter().any(|found| found.wait().is_none_or(|wait| !wait.has_failed));
    if !case.is_explained || has_live_pod {
        return None;
    }

    let kinds = [ProblemKind::NoReadyPod, ProblemKind::CannotWake];
    case.findings.iter().find(|finding| kinds.contains(&finding.problem.id.kind)).cloned()
}

/// Call this after the nodes' problems are reported.
pub(super) fn report(hidden_outages: Vec<Finding>, nodes: &SuspectNodes, evaluation: &mut Evaluation) {
    let silenced_nodes = nodes.tolerated_by_workload(evaluation);

    // These alert as `RouteFailing`.
    let unready_routes = evaluation.facts.routes.iter().filter(|fault| fault.evidence == FaultEvidence::NoReadyPod);
    let with_site = BTreeSet::from_iter(unready_routes.flat_map(|fault| &fault.workloads).map(object_of));

    for Finding { mut problem, since, .. } in hidden_outages {
        if let Some(node) = silenced_nodes.get(&problem.id.object)
            && !with_site.contains(&problem.id.object)
        {
            problem.cause = one_line(&format!("{}; the {node} is out of service", problem.cause));
            problem.relate([node.clone()]);
            evaluation.report(since, problem);
        }
    }
}
