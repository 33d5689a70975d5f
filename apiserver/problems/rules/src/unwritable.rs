//! The problem rule for a node that is alive, but cannot write to a disk.

use minipod_proto::{Resource, unwritable, v1::Node};

use crate::{
    ProblemKind,
    evaluation::Evaluation,
    nodes::{Impact, id_of},
};

/// `impact` and `claims` count the node's pods and PVCs.
pub(crate) fn report(node: &Node, impact: &Impact, claims: usize, evaluation: &mut Evaluation) {
    let id = id_of(node, ProblemKind::DiskUnwritable);
    let disks = unwritable::disks(node);
    let Some(worst) = unwritable::of_node(node).or(disks.first()) else { return };

    let mut problem = if worst.affects_node() {
        impact.problem(id, &format!("the node {worst}. It takes no new pods"), claims, evaluation.view)
    } else {
        let causes: Vec<String> = disks.iter().map(ToString::to_string).collect();
        Impact::default().problem(id, &format!("the node {}", causes.join("; ")), 0, evaluation.view)
    };
    problem.remedy = worst.remedy(node.name());

    evaluation.report(worst.since, problem);
}
