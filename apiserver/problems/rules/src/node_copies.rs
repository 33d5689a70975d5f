//! The problem rule for a second machine that runs as a node, such as the clone of a VM. The API server that rejects
//! the machine reports it in the node's status.

use minipod_proto::{Kind, Resource, v1::Node};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

const REMEDY: &str = "turn off whichever machine is the copy, or make the copy a node of its own: minictl join TOKEN \
    --name NEW-NAME";

pub(crate) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    for node in nodes {
        let Some(copy) = &node.status().duplicate_machine else { continue };
        let place = if copy.address.is_empty() { String::new() } else { format!(" at {}", copy.address) };
        let cause = format!("a second machine{place} runs with this node's name or key, and the API server rejects it");

        let object = ProblemObject::of(Kind::Node, node.meta());
        let command = object.command("why");
        let mut problem = Problem::new(ProblemKind::NodeDuplicated, object, &cause, command);
        REMEDY.clone_into(&mut problem.remedy);
        evaluation.report(copy.since, problem);
    }
}
