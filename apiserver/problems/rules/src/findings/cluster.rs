//! The bad states in the status of an APIService, an alert target or a namespace.

use minipod_decisions::owner::StoredDocument;
use minipod_proto::{
    alerts::AlarmTarget,
    v1::{Namespace, Object},
};

use super::Finding;
use crate::{ProblemKind, ProblemObject, conditions::condition, problem::minictl};

pub(super) fn of_api_service(stored: &StoredDocument, subject: ProblemObject) -> Option<Finding> {
    let available = condition(stored, "Available", "False")?;
    let cause = format!("its server does not respond: {}", available.message);
    Some(Finding::new(ProblemKind::APIServiceDown, subject, &cause, available.last_transition_time))
}

pub(super) fn of_alarm_target(object: &Object, subject: ProblemObject) -> Option<Finding> {
    let status = AlarmTarget::read(object)?.status;
    let cause = format!("it takes no messages: {}", status.failure);
    let since = status.failing_since?;
    let mut finding = Finding::new(ProblemKind::AlarmTargetFailing, subject, &cause, Some(since));
    finding.problem.command = minictl(&["alerts", "test", &object.meta().name], "");
    Some(finding)
}

pub(super) fn of_namespace(namespace: &Namespace, subject: ProblemObject) -> Option<Finding> {
    let deleted = namespace.metadata.as_ref()?.deletion_timestamp?;
    let conditions = namespace.status.iter().flat_map(|status| &status.conditions);
    let remaining: Vec<&str> =
        conditions.filter(|left| left.status == "True").map(|left| left.message.as_str()).collect();
    let cause = format!("its deletion does not end: {}", remaining.join("; "));
    Some(Finding::new(ProblemKind::NamespaceStuck, subject, &cause, Some(deleted)))
}
