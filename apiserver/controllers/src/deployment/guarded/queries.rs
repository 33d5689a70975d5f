//! Repeats a rollout's request to a node after a transient error, without storing anything.

use minipod_decisions::node_queries::{NodeQuery, NodeQueryErrorKind, NodeQueryResult, NodeRequest};
use minipod_proto::v1::Time;

use crate::{ControllerPlan, PlanContext};

/// The time between two attempts.
pub(super) const INTERVAL_S: i64 = 2;

/// When a request is sent.
#[derive(Clone, Copy)]
pub(super) struct QuerySchedule {
    /// When the first attempt became due. Responses from a schedule with another start do not count.
    pub start: Time,
    /// The maximum number of attempts.
    pub attempts: i64,
}

/// The state of a request.
pub(super) enum QueryState<'a> {
    /// The first attempt has no outcome yet.
    Sent,
    /// An attempt has failed, and another one follows or is running.
    Retrying,
    Finished(&'a NodeQueryResult),
}

impl QuerySchedule {
    /// Adds the due attempts to the plan. Failed ones stay in it, because their errors are the only record of them.
    pub fn query<'a>(
        self,
        node: &str,
        request: &NodeRequest,
        context: &PlanContext<'a>,
        plan: &mut ControllerPlan,
    ) -> QueryState<'a> {
        let mut state = QueryState::Sent;
        for index in 0..self.attempts {
            if index > 0 && !context.is_due_or_requeue(self.start.plus_seconds(index * INTERVAL_S), plan) {
                break;
            }

            let attempt = self.start.unix_ms().saturating_mul(self.attempts).saturating_add(index);
            let query = NodeQuery { node: node.to_owned(), request: request.clone(), attempt };
            let Some(outcome) = context.query_node(query, plan) else { break };
            let is_transient = outcome.as_ref().is_err_and(|error| {
                matches!(error.kind, NodeQueryErrorKind::NodeUnreachable | NodeQueryErrorKind::Unavailable)
            });
            if !is_transient || index + 1 == self.attempts {
                return QueryState::Finished(outcome);
            }
            state = QueryState::Retrying;
        }

        state
    }
}
