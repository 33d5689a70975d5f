//! Ends an observation period of a guarded rollout. A node whose agent has stalled reports no crash, so the period
//! counts only once each node has acknowledged, after its end, that the statuses of its pods are up to date.

use std::collections::BTreeMap;

use minipod_decisions::node_queries::NodeRequest;
use minipod_proto::{
    Resource,
    v1::{Pod, Time},
};

use super::queries::{INTERVAL_S, QuerySchedule, QueryState};
use crate::{ControllerPlan, PlanContext};

/// How long a ready node may take to acknowledge.
pub(super) const ACKNOWLEDGEMENT_TIMEOUT_S: i64 = 60;
/// A shorter wait is not reported, because that costs a write.
const LATE_AFTER_S: i64 = 2;

/// The nodes' responses so far.
pub(super) enum Acknowledgement {
    Complete,
    Pending,
    /// This node takes unusually long.
    Late(String),
    /// This node has not responded within [`ACKNOWLEDGEMENT_TIMEOUT_S`].
    TimedOut(String),
}

/// Queries the nodes of these pods. `end` is the end of the observation period, and must have passed.
pub(super) fn request<'p>(
    pods: impl Iterator<Item = &'p Pod>,
    end: Time,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Acknowledgement {
    let mut uids_by_node: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for pod in pods {
        if let Some(node) = pod.node_name() {
            uids_by_node.entry(node).or_default().push(pod.uid().to_owned());
        }
    }

    let schedule = QuerySchedule { start: end, attempts: ACKNOWLEDGEMENT_TIMEOUT_S / INTERVAL_S };
    let deadline = end.plus_seconds(ACKNOWLEDGEMENT_TIMEOUT_S);
    let mut awaited = Vec::new();
    for (node, mut uids) in uids_by_node {
        uids.sort_unstable();
        match schedule.query(node, &NodeRequest::ConfirmPods(uids), context, plan) {
            QueryState::Finished(Ok(_)) => {}
            // Each node gets one whole attempt, even if this API server became the leader after the deadline.
            QueryState::Sent => awaited.push(node),
            _ if context.is_due_or_requeue(deadline, plan) => return Acknowledgement::TimedOut(node.to_owned()),
            _ => awaited.push(node),
        }
    }

    match awaited.first() {
        None => Acknowledgement::Complete,
        Some(node) if context.is_due_or_requeue(end.plus_seconds(LATE_AFTER_S), plan) => {
            Acknowledgement::Late((*node).to_owned())
        }
        Some(_) => Acknowledgement::Pending,
    }
}
