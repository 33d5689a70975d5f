//! The problem rule for a node whose pods need more than it has to offer. Its agent reports that in a condition.

use minipod_proto::{Kind, Resource, conditions::OVERCOMMITTED, v1::Node};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation, nodes::is_lost};

const REMEDY: &str = "give the machine or container more resources, lower the pods' requests, or move pods away";

pub(crate) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    for node in nodes {
        let Some(condition) = node.condition(OVERCOMMITTED).filter(|condition| condition.status == "True") else {
            continue;
        };
        let cause = format!(
            "the node is overcommitted: {}; they keep running, but pods that replace them may not fit",
            condition.message
        );

        let object = ProblemObject::of(Kind::Node, node.meta());
        let command = object.command("describe");
        let mut problem = Problem::new(ProblemKind::NodeOvercommitted, object, &cause, command);
        REMEDY.clone_into(&mut problem.remedy);

        if is_lost(evaluation.view, node.name()) {
            evaluation.hide(problem.id);
        } else {
            evaluation.report(condition.last_transition_time, problem);
        }
    }
}
