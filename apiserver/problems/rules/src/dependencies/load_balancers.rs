//! The problem rule for LoadBalancer Services that get no address.

use minipod_api_types::{Service, ServiceType};
use minipod_proto::publishing::NOT_PUBLISHED;
use minipod_proto::{Kind, v1::Node};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

/// The condition that says why a Service does not get its ports or its address.
const PORT_CONFLICT: &str = "PortConflict";

pub(super) fn find(evaluation: &mut Evaluation) {
    let mut services = evaluation.view.exposed_services();
    services.retain(|object| {
        object.meta().deletion_timestamp.is_none() && object.content::<Service>().is_some_and(lacks_address)
    });
    if services.is_empty() {
        return;
    }

    let nodes = evaluation.view.list(Kind::Node, "");
    let has_ready_node = nodes.iter().any(|object| object.as_node().is_some_and(Node::is_ready));
    for stored in &services {
        let Some(service) = stored.content::<Service>() else { continue };
        let problem = describe(ProblemObject::of(Kind::Service, stored.meta()), service);
        if has_ready_node {
            evaluation.report(evaluation.estimated_start(stored.meta().creation_timestamp), problem);
        } else {
            evaluation.hide(problem.id);
        }
    }
}

fn lacks_address(service: &Service) -> bool {
    service.spec.r#type == ServiceType::LoadBalancer && service.status.load_balancer.ingress.is_empty()
}

fn describe(object: ProblemObject, service: &Service) -> Problem {
    let mut conditions = service.status.conditions.iter().filter(|condition| condition.status == "True");
    let explanation = conditions.find(|condition| [PORT_CONFLICT, NOT_PUBLISHED].contains(&condition.r#type.as_str()));
    let (reason, why) = match (&service.spec.load_balancer_class, explanation) {
        (Some(class), _) => ("NoController", format!("the controller of the class {class} has assigned none")),
        (None, Some(condition)) => (condition.r#type.as_str(), condition.message.clone()),
        (None, None) => ("NoController", "neither minipod nor another controller has assigned one".to_owned()),
    };

    let cause = format!("it has no external address: {why}");
    let command = object.command("why");
    Problem { reason: reason.to_owned(), ..Problem::new(ProblemKind::LoadBalancerPending, object, &cause, command) }
}
